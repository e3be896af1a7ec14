/* args: the command line of one verb, parsed from a table of options.
 *
 * Long options only: `--name VALUE`, `--name=VALUE`, `--name` for switches and for values that may
 * be left out; `-h` is `--help`; `--`
 * ends them. Options and operands mix freely. An option given twice, an unknown one, a missing or
 * malformed value is ERR_USAGE with a text that names the option (never the value of a secret:
 * secrets are not options). One of the verb's options can be a value only after `=`. Allocates
 * nothing. */
#ifndef TERM_ARGS_H
#define TERM_ARGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

enum arg_type {
    ARG_SWITCH,       /* bool *target becomes true */
    ARG_TEXT,         /* const char **target borrows from argv */
    ARG_TEXTS,        /* struct arg_texts *target: the option may be given several times */
    ARG_U64,          /* uint64_t *target, decimal, min to max */
    ARG_SECONDS,      /* the same, or a duration with a unit */
    ARG_SECONDS_MAYBE /* the same, or no value; after a space, at most 9 characters */
};

#define ARGS_TEXTS_MAX 256

struct arg_texts {
    unsigned count;
    const char *item[ARGS_TEXTS_MAX]; /* borrows from argv */
};

struct arg_option {
    const char *name; /* without the dashes */
    enum arg_type type;
    void *target;      /* left alone when the option is not given */
    const char *value; /* what the help calls the value, NULL for switches */
    const char *help;
    uint64_t min, max; /* of numbers and seconds */
    bool *given;       /* may be NULL */
    const char *group; /* one of the verb's groups, or NULL to be listed before them */
};

/* Table rows that check the target's type. The last argument is the help, which `.given = &flag`
 * may follow. */
// clang-format off
#define ARG_TARGET(type, pointer) _Generic(pointer, type *: pointer)
#define OPTION_SWITCH(name, target, ...) \
    {name, ARG_SWITCH, ARG_TARGET(bool, target), .help = __VA_ARGS__}
#define OPTION_TEXT(name, target, value, ...) \
    {name, ARG_TEXT, ARG_TARGET(const char *, target), value, .help = __VA_ARGS__}
#define OPTION_U64(name, target, value, low, high, ...) \
    {name, ARG_U64, ARG_TARGET(uint64_t, target), value, .min = (low), .max = (high), \
     .help = __VA_ARGS__}
#define OPTION_SECONDS(name, target, value, low, high, ...) \
    {name, ARG_SECONDS, ARG_TARGET(uint64_t, target), value, .min = (low), .max = (high), \
     .help = __VA_ARGS__}
// clang-format on

/* The two fields of arg_verb that describe an array of options. */
#define ARG_OPTIONS(array) .options = (array), .option_count = sizeof(array) / sizeof *(array)

struct arg_verb {
    const char *name;     /* "append" */
    const char *operands; /* "FILE|-", "" for none */
    const char *about;    /* what it does, for the help; lines end in \n */
    const char *more;     /* printed behind the options; may be NULL */
    const struct arg_option *options;
    size_t option_count;
    unsigned operands_min, operands_max;
    bool takes_folders; /* which is the remedy for too many operands */
    const char *const
        *groups; /* headings in the help, in order and ending with NULL; may be NULL */
};

#define ARGS_OPERANDS_MAX 4096 /* a shell's FILE* */
#define ARGS_OPTIONS_MAX  128

struct args {
    bool help; /* --help was there; everything else is then unchecked and unset */
    unsigned operand_count;
    const char *operand[ARGS_OPERANDS_MAX];
};

/* Adds --config FILE to every command that has --data. `reader` finds the data directory. */
typedef int args_config_fn(const char *path, char *data, size_t size, struct err *e);
void args_enable_config(args_config_fn *reader);

/* argv[0] is the verb's name and is skipped. 0 or ERR_USAGE. */
int args_parse(const struct arg_verb *verb, int argc, char **argv, struct args *out,
               struct err *e) MUST_CHECK;
bool args_ask_for_help(int argc, char **argv);
/* Prints usage, text and option table to standard output. */
void args_help(const struct arg_verb *verb);
/* What every verb begins with: parses; on a mistake prints it and gives exit code 2, for --help
 * prints the help and gives 0. true: go on. */
bool args_begin(const struct arg_verb *verb, int argc, char **argv, struct args *out,
                int *exit_code);

/* Decimal digits only, at most UINT64_MAX, no sign and no space. */
bool args_u64(const char *text, uint64_t *out);

#endif
