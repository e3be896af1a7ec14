/* code: ClickHouse's error numbers and forms, as its HTTP interface shows them. */
#ifndef ENGINE_CODE_H
#define ENGINE_CODE_H

#include "base/slice.h"

/* The numbers that Tallyman gives itself, or acts on. */
enum code {
    CODE_UNSUPPORTED_METHOD = 1,
    CODE_NO_SUCH_COLUMN = 16,
    CODE_READ_AFTER_EOF = 32,
    CODE_CANNOT_READ_ALL_DATA = 33,
    CODE_BAD_ARGUMENTS = 36,
    CODE_COMPRESSED_SIZE_TOO_LARGE = 39,
    CODE_CHECKSUM_MISMATCH = 40,
    CODE_UNKNOWN_IDENTIFIER = 47,
    CODE_NOT_IMPLEMENTED = 48,
    CODE_TYPE_MISMATCH = 53,
    CODE_UNKNOWN_TABLE = 60,
    CODE_SYNTAX_ERROR = 62,
    CODE_UNKNOWN_FORMAT = 73,
    CODE_CANNOT_READ_FILE = 74,
    CODE_CANNOT_OPEN_FILE = 76,
    CODE_UNKNOWN_DATABASE = 81,
    CODE_NO_SUCH_FILE = 107,
    CODE_UNKNOWN_SETTING = 115,
    CODE_INCORRECT_DATA = 117,
    CODE_STRING_TOO_LONG = 131,
    CODE_TIMEOUT = 159,
    CODE_READONLY = 164,
    CODE_REQUIRED_PASSWORD = 194,
    CODE_QUOTA_EXCEEDED = 201,
    CODE_TOO_MANY_QUERIES = 202,
    CODE_CANNOT_FSYNC = 204,
    CODE_SOCKET_TIMEOUT = 209,
    CODE_NETWORK_ERROR = 210,
    CODE_NO_FILE_IN_PART = 226,
    CODE_BAD_FILE_SIZE_IN_PART = 228,
    CODE_NO_SUCH_PART = 232,
    CODE_ABORTED = 236,
    CODE_MEMORY_LIMIT = 241,
    CODE_TABLE_IS_READ_ONLY = 242,
    CODE_CORRUPTED_DATA = 246,
    CODE_CANNOT_DECOMPRESS = 271,
    CODE_ALL_CONNECTIONS_FAILED = 279,
    CODE_UNFINISHED = 341,
    CODE_SUPPORT_IS_DISABLED = 344,
    CODE_ALL_REPLICAS_STALE = 369,
    CODE_SESSION_NOT_FOUND = 372,
    CODE_SESSION_IS_LOCKED = 373,
    CODE_CANCELLED = 394,
    CODE_THROW_IF = 395,
    CODE_TOO_MANY_ROWS_OR_BYTES = 396,
    CODE_UNKNOWN_CODEC = 432,
    CODE_CANNOT_SCHEDULE_TASK = 439,
    CODE_SETTING_CONSTRAINT = 452,
    CODE_ACCESS_DENIED = 497,
    CODE_NO_ACCESS_STORAGE = 514,
    CODE_AUTHENTICATION_FAILED = 516,
    CODE_NO_CLUSTER = 701,
    CODE_KEEPER_EXCEPTION = 999,
    CODE_STD_EXCEPTION = 1001,
    CODE_UNKNOWN_EXCEPTION = 1002
};

/* "BAD_ARGUMENTS" and so on; "UNKNOWN_EXCEPTION" for numbers that Tallyman never gives. */
const char *code_name(unsigned code);
/* The number in "Code: N. DB::Exception: ...", 1002 when there is none. */
unsigned code_of(struct slice error);
/* HTTP status of an error number. */
unsigned code_status(unsigned code);
/* Media type of a form of answer. */
const char *code_media_type(struct slice format);

#endif
