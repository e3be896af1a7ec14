"""These modules import each other by their short names, also when a benchmark or a script imports them by this path."""
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).parent))
