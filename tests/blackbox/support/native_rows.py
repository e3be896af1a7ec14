"""Decodes the sink's blocks in ClickHouse's Native format."""
import io
import uuid


def native_rows(body):
    """The rows of one block as dictionaries. Times stay integers."""
    stream = io.BytesIO(body)

    def integer(size=8):
        return int.from_bytes(stream.read(size), "little")

    def length():
        byte = integer(1)
        return byte if byte < 128 else byte - 128 + (length() << 7)

    def text():
        return stream.read(length()).decode(errors="replace")

    def column(kind):
        if kind.startswith("LowCardinality"):
            stream.read(16)  # the version and the flags
            keys = [text() for _ in range(integer())]
            return [keys[integer(4)] for _ in range(integer())]
        if kind.startswith("Nullable"):
            return [None if null else value for null, value in zip(stream.read(count), column("UInt64"))]
        read = {"String": text, "UInt8": lambda: integer(1),
                "UUID": lambda: str(uuid.UUID(int=integer() << 64 | integer()))}.get(kind, integer)
        return [read() for _ in range(count)]

    width, count = length(), length()
    columns = {text(): column(text()) for _ in range(width)}
    assert not stream.read(), "the body has more than one block"
    return [dict(zip(columns, values)) for values in zip(*columns.values())]
