/* The parser behind args.h. One pass over argv; `--help` anywhere before `--` wins over mistakes
 * elsewhere, because who asks for help has usually just made one. */
#include "term/args.h"

#include <string.h>

#include "base/ensure.h"
#include "base/text.h"
#include "base/units.h"
#include "term/output.h"
#include "term/suggest.h"

bool args_u64(const char *text, uint64_t *out)
{
    return text_number(slice_cstr(text), SIZE_MAX, out);
}

bool args_ask_for_help(int argc, char **argv)
{
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++) {
        if (strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-h") == 0) {
            return true;
        }
    }
    return false;
}

static size_t find_option(const struct arg_verb *verb, const char *name, size_t len)
{
    for (size_t i = 0; i < verb->option_count; i++) {
        const char *have = verb->options[i].name;
        if (strlen(have) == len && memcmp(have, name, len) == 0) {
            return i;
        }
    }
    return verb->option_count;
}

static int store_value(const struct arg_option *o, const char *value, struct err *e)
{
    switch (o->type) {
    case ARG_SWITCH:
        *(bool *)o->target = true;
        break;
    case ARG_TEXT:
        *(const char **)o->target = value;
        break;
    case ARG_TEXTS: {
        struct arg_texts *texts = o->target;
        if (texts->count == ARGS_TEXTS_MAX) {
            return err_set(e, ERR_USAGE, "--%s is given too often", o->name);
        }
        texts->item[texts->count++] = value;
        break;
    }
    case ARG_SECONDS_MAYBE:
        if (value == NULL) {
            break;
        }
        __attribute__((fallthrough));
    case ARG_SECONDS:
    case ARG_U64: {
        uint64_t v = 0;
        if (o->type != ARG_U64) {
            if (!units_parse_duration(slice_cstr(value), 1000, &v)) {
                return err_set(
                    e, ERR_USAGE,
                    "--%s: \"%.40s\" is not a whole number of seconds or a duration such as 5m",
                    o->name, value);
            }
            v = (v + 999) / 1000;
        } else if (!args_u64(value, &v)) {
            return err_set(e, ERR_USAGE, "--%s: \"%.40s\" is not a whole number", o->name, value);
        }
        if (v < o->min || v > o->max) {
            return err_set(e, ERR_USAGE, "--%s: must be from %llu to %llu", o->name,
                           (unsigned long long)o->min, (unsigned long long)o->max);
        }
        *(uint64_t *)o->target = v;
        break;
    }
    }
    if (o->given != NULL) {
        *o->given = true;
    }
    return 0;
}

/* What may stand behind an ARG_SECONDS_MAYBE and belong to it. */
static bool is_short_duration(const char *text)
{
    uint64_t ms;
    return strlen(text) <= 9 && units_parse_duration(slice_cstr(text), 1000, &ms);
}

/* An unset shell variable leaves `--source --dry-run`, which must not pass for a real import. */
static int refuse_option_as_value(const struct arg_verb *verb, const struct arg_option *o,
                                  const char *value, struct err *e)
{
    if (strncmp(value, "--", 2) != 0) {
        return 0;
    }
    const char *name = value + 2;
    size_t len = strcspn(name, "=");
    size_t i = find_option(verb, name, len);
    if (i == verb->option_count) {
        return 0;
    }
    const char *other = verb->options[i].name;
    return err_set(e, ERR_USAGE,
                   "--%s needs a value (%s), but --%s is an option; to use it as the value, write "
                   "--%s=--%s%s",
                   o->name, o->value, other, o->name, other, name[len] == '=' ? "=..." : "");
}

/* argv[*at] begins with "--". Leaves *at on the last argument it used. */
static int take_option(const struct arg_verb *verb, int argc, char **argv, int *at, bool *seen,
                       struct err *e)
{
    const char *name = argv[*at] + 2;
    const char *equals = strchr(name, '=');
    size_t len = equals != NULL ? (size_t)(equals - name) : strlen(name);
    int shown = len > 60 ? 60 : (int)len;
    size_t i = find_option(verb, name, len);
    if (i == verb->option_count) {
        struct suggestion nearest = {.typed = slice_of(name, len)};
        for (size_t j = 0; j < verb->option_count; j++) {
            suggest_consider(&nearest, slice_cstr(verb->options[j].name));
        }
        if (nearest.name[0] != '\0') {
            return err_set(e, ERR_USAGE, "unknown option --%.*s; did you mean --%s?", shown, name,
                           nearest.name);
        }
        return err_set(e, ERR_USAGE, "unknown option --%.*s (see tallyman %s --help)", shown, name,
                       verb->name);
    }
    const struct arg_option *o = &verb->options[i];
    if (seen[i] && o->type != ARG_TEXTS) {
        return err_set(e, ERR_USAGE, "--%s is given twice", o->name);
    }
    seen[i] = true;
    const char *value = NULL;
    if (o->type == ARG_SWITCH) {
        if (equals != NULL) {
            return err_set(e, ERR_USAGE, "--%s takes no value", o->name);
        }
    } else if (equals != NULL) {
        value = equals + 1;
    } else if (o->type == ARG_SECONDS_MAYBE) {
        if (*at + 1 < argc && is_short_duration(argv[*at + 1])) {
            *at += 1;
            value = argv[*at];
        }
    } else if (*at + 1 < argc) {
        *at += 1;
        value = argv[*at];
        if (refuse_option_as_value(verb, o, value, e) != 0) {
            return ERR_USAGE;
        }
    } else {
        return err_set(e, ERR_USAGE, "--%s needs a value (%s)", o->name, o->value);
    }
    return store_value(o, value, e);
}

static args_config_fn *config_reader;

void args_enable_config(args_config_fn *reader)
{
    config_reader = reader;
}

struct extended_verb {
    struct arg_verb verb;
    struct arg_option options[ARGS_OPTIONS_MAX + 1];
    const char *config;
};

/* Returns the verb, or a copy in *x that also takes --config. */
static const struct arg_verb *with_config(const struct arg_verb *verb, struct extended_verb *x)
{
    size_t count = verb->option_count;

    ensure(count <= ARGS_OPTIONS_MAX);
    *x = (struct extended_verb){.verb = *verb};
    if (config_reader == NULL || find_option(verb, "data", 4) == count ||
        find_option(verb, "config", 6) != count) {
        return verb;
    }
    memcpy(x->options, verb->options, count * sizeof *x->options);
    x->options[x->verb.option_count++] =
        (struct arg_option){"config", ARG_TEXT, &x->config, "FILE",
                            .help = "take the data directory from the server's settings file"};
    x->verb.options = x->options;
    return &x->verb;
}

/* --data and --url take precedence over the file. */
static int apply_config(const struct extended_verb *x, const bool *seen, struct err *e)
{
    static char directory[4096];
    size_t data = find_option(&x->verb, "data", 4), url = find_option(&x->verb, "url", 3);

    if (x->config == NULL || seen[data] || (url < x->verb.option_count && seen[url])) {
        return 0;
    }
    int r = config_reader(x->config, directory, sizeof directory, e);
    return r != 0 ? r : store_value(&x->options[data], directory, e);
}

/* No option's name contains white space, so such an argument is SQL that starts with a comment. */
static bool is_sql_comment(const char *arg)
{
    return strncmp(arg, "--", 2) == 0 && strcspn(arg, " \t\n") < strcspn(arg, "=") &&
           (arg[2] == ' ' || strchr(arg, '\n') != NULL);
}

int args_parse(const struct arg_verb *verb, int argc, char **argv, struct args *out, struct err *e)
{
    struct extended_verb extended;
    verb = with_config(verb, &extended);
    ensure(verb->operands_max <= ARGS_OPERANDS_MAX);
    bool seen[ARGS_OPTIONS_MAX + 1] = {false};
    *out = (struct args){.help = args_ask_for_help(argc, argv)};
    if (out->help) {
        return 0;
    }
    bool options_end = false;
    for (int i = 1; i < argc; i++) {
        const char *a = argv[i];
        bool operand = options_end || is_sql_comment(a);
        if (!operand && strcmp(a, "--") == 0) {
            options_end = true;
        } else if (!operand && strncmp(a, "--", 2) == 0) {
            int r = take_option(verb, argc, argv, &i, seen, e);
            if (r != 0) {
                return r;
            }
        } else if (!operand && a[0] == '-' && a[1] != '\0') {
            return err_set(e, ERR_USAGE, "unknown option %.60s (see tallyman %s --help)", a,
                           verb->name);
        } else if (out->operand_count == ARGS_OPERANDS_MAX) {
            return err_set(e, ERR_USAGE, "too many arguments: this command takes at most %d; %s",
                           ARGS_OPERANDS_MAX,
                           verb->takes_folders ? "name the files' folder instead"
                                               : "split them, for example with `xargs -n 1000`");
        } else if (out->operand_count == verb->operands_max) {
            return err_set(e, ERR_USAGE, "unexpected argument \"%.60s\"", a);
        } else {
            out->operand[out->operand_count++] = a;
        }
    }
    if (out->operand_count < verb->operands_min) {
        return err_set(e, ERR_USAGE, "%s is missing", verb->operands);
    }
    return apply_config(&extended, seen, e);
}

static bool is_in_group(const struct arg_option *o, const char *group)
{
    if (o->group == NULL || group == NULL) {
        return o->group == group;
    }
    return strcmp(o->group, group) == 0;
}

/* Prints a group's options under its heading, or with NULL the ungrouped ones. Returns how many. */
static size_t print_options(const struct arg_verb *verb, const char *group, int width)
{
    size_t printed = 0;

    for (size_t i = 0; i < verb->option_count; i++) {
        const struct arg_option *o = &verb->options[i];
        int used = 2 + (int)strlen(o->name) + (o->value != NULL ? 1 + (int)strlen(o->value) : 0);

        if (!is_in_group(o, group)) {
            continue;
        }
        if (printed++ == 0 && group != NULL) {
            output_printf("\n%s:\n", group);
        }
        output_printf("  --%s%s%s%*s  %s\n", o->name, o->value != NULL ? " " : "",
                      o->value != NULL ? o->value : "", width - used, "", o->help);
    }
    return printed;
}

void args_help(const struct arg_verb *verb)
{
    struct extended_verb extended;
    verb = with_config(verb, &extended);
    output_printf("usage: tallyman %s%s%s%s\n\n", verb->name,
                  verb->option_count > 0 ? " [OPTIONS]" : "", verb->operands[0] != '\0' ? " " : "",
                  verb->operands);
    output_put(slice_cstr(verb->about));
    output_put(SLICE("\n"));
    int width = 6; /* "--help" */
    for (size_t i = 0; i < verb->option_count; i++) {
        const struct arg_option *o = &verb->options[i];
        size_t w = 2 + strlen(o->name) + (o->value != NULL ? 1 + strlen(o->value) : 0);
        width = (int)w > width ? (int)w : width;
    }
    size_t printed = print_options(verb, NULL, width);
    output_printf("  %-*s  %s\n", width, "--help", "print this help");
    for (size_t i = 0; verb->groups != NULL && verb->groups[i] != NULL; i++) {
        printed += print_options(verb, verb->groups[i], width);
    }
    ensure(printed == verb->option_count); /* no option has a group that the verb lacks */
    if (verb->more != NULL) {
        output_put(SLICE("\n"));
        output_put(slice_cstr(verb->more));
    }
}

bool args_begin(const struct arg_verb *verb, int argc, char **argv, struct args *out,
                int *exit_code)
{
    struct err e = {0};
    if (args_parse(verb, argc, argv, out, &e) != 0) {
        output_error(verb->name, "%s", e.text);
        *exit_code = EXIT_USAGE;
        return false;
    }
    if (out->help) {
        args_help(verb);
        *exit_code = output_close(verb->name, EXIT_DONE);
        return false;
    }
    return true;
}
