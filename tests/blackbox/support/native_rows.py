"""Decodes the sink's blocks in ClickHouse's Native format."""
import datetime
import io
import uuid

EPOCH = datetime.datetime(1970, 1, 1)


def native_rows(body):
    """The rows of one block as dictionaries, with the values that JSONEachRow would have."""
    stream = io.BytesIO(body)

    def integer(size=8, signed=False):
        return int.from_bytes(stream.read(size), "little", signed=signed)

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
            return [None if null else value for null, value in zip(stream.read(count), column(kind[9:]))]
        if kind.startswith("DateTime64"):
            unit = "milliseconds" if kind.startswith("DateTime64(3") else "microseconds"
            return [(EPOCH + datetime.timedelta(**{unit: integer(signed=True)})).isoformat(" ", unit)
                    for _ in range(count)]
        read = {"String": text, "UInt8": lambda: integer(1),
                "UUID": lambda: str(uuid.UUID(int=integer() << 64 | integer()))}.get(kind, integer)
        return [read() for _ in range(count)]

    width, count = length(), length()
    columns = {text(): column(text()) for _ in range(width)}
    assert not stream.read(), "the body has more than one block"
    return [dict(zip(columns, values)) for values in zip(*columns.values())]
