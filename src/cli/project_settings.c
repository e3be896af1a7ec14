/* The server validates the settings. A change of the sink or the packager resets the settings that
 * only the previous one used, unless the same command gives them. */
#include "cli/project_settings.h"

#include <string.h>

#include "net/key_file.h"
#include "os/os.h"
#include "json/write.h"

static struct slice key_of(const struct arg_texts *pairs, unsigned i)
{
    return slice_of(pairs->item[i], strcspn(pairs->item[i], "="));
}

/* Writes {"NAME":["TEXT",...],...}. False if an item is not NAME=TEXT. */
static bool put_metadata(struct buf *b, const struct arg_texts *pairs)
{
    for (unsigned i = 0; i < pairs->count; i++) {
        if (key_of(pairs, i).len == 0 || strchr(pairs->item[i], '=') == NULL) {
            return false;
        }
    }
    buf_put_char(b, '{');
    for (unsigned i = 0; i < pairs->count; i++) {
        unsigned first = 0;
        while (!slice_eq(key_of(pairs, first), key_of(pairs, i))) {
            first++;
        }
        if (first < i) {
            continue; /* it is in the list of the first one */
        }
        buf_put_cstr(b, i == 0 ? "" : ",");
        json_put_string(b, key_of(pairs, i));
        buf_put_cstr(b, ":[");
        for (unsigned j = i; j < pairs->count; j++) {
            if (slice_eq(key_of(pairs, j), key_of(pairs, i))) {
                buf_put_cstr(b, j == i ? "" : ",");
                json_put_string(b, slice_cstr(pairs->item[j] + key_of(pairs, j).len + 1));
            }
        }
        buf_put_char(b, ']');
    }
    buf_put(b, "}", sizeof "}");
    return true;
}

static bool is(struct command *c, const char *name, const char *text)
{
    return command_has(c, name) && strcmp(*command_value(c, name), text) == 0;
}

static const char *find_mistake(struct command *c)
{
    bool directory = command_has(c, "directory"), keys = command_has(c, "credentials_file");

    if (is(c, "directory", "")) {
        return "--directory: must not be empty";
    }
    if (c->op->method == HTTP_POST && !directory && !keys && command_has_members(c)) {
        return is(c, "sink", "internet_archive")
                   ? "--sink internet_archive needs --credentials-file"
                   : "--sink and the other settings need --directory or --credentials-file";
    }
    return directory && keys ? "--directory and --credentials-file belong to different sinks"
                             : NULL;
}

static const char *infer_sink(struct command *c)
{
    if (command_has(c, "directory")) {
        return "directory";
    }
    if (command_has(c, "endpoint") || command_has(c, "region") || command_has(c, "bucket") ||
        command_has(c, "path_style")) {
        return "s3";
    }
    /* An existing project that only gets new keys keeps its sink. */
    bool new_destination = c->op->method == HTTP_POST || command_has(c, "identifier");

    return new_destination && command_has(c, "credentials_file") ? "internet_archive" : NULL;
}

const char *project_settings_complete(struct command *c, const struct arg_texts *metadata,
                                      struct buf *json)
{
    if (metadata->count == 1 && metadata->item[0][0] == '\0') {
        *command_value(c, "metadata") = "";
    } else if (metadata->count > 0) {
        if (!put_metadata(json, metadata)) {
            return "--metadata: must be NAME=TEXT";
        }
        *command_value(c, "metadata") = json->ptr;
    }
    const char *mistake = find_mistake(c);

    command_default(c, "sink", infer_sink(c));
    if (is(c, "sink", "directory")) {
        command_default(c, "credentials_file", "");
        command_default(c, "metadata", "");
    } else if (command_has(c, "sink")) {
        command_default(c, "directory", "");
    }
    if (command_has(c, "packager") && !is(c, "packager", "mergewarc")) {
        command_default(c, "package_max_wait", "");
        command_default(c, "package_target", "");
        command_default(c, "package_trigger", "");
    }
    return mistake;
}

/* ---- for people ---- */

static bool artifacts_of(struct slice project, struct slice *out)
{
    return json_member(project, SLICE("artifacts"), out) && json_type_of(*out) == JSON_OBJECT;
}

void project_settings_check_keys(struct command *c, struct slice project)
{
    const char *path = *command_value(c, "credentials_file");
    struct archive_keys keys;
    struct slice artifacts;
    struct os_stat st;
    struct err e = {0};
    bool open_to_others;

    if (path == NULL || os_stat(path, &st) != 0 || !artifacts_of(project, &artifacts)) {
        return;
    }
    bool s3 = slice_eq(api_text(artifacts, "sink"), SLICE("s3"));
    int r = key_file_read(path, s3 ? &key_file_aws : &key_file_archive, &keys, &open_to_others, &e);

    if (r == ERR_USAGE || r == ERR_INVALID_ENCODING) {
        output_error(c->target.verb, "warning: %s; files will wait until this is fixed", e.text);
    }
    explicit_bzero(&keys, sizeof keys);
}

void project_settings_put_short(struct buf *out, struct slice project)
{
    struct slice artifacts, sink, inner, where;

    if (!artifacts_of(project, &artifacts) || !json_member(artifacts, SLICE("sink"), &sink) ||
        !json_string_raw(sink, &inner)) {
        return;
    }
    if (json_member(artifacts, SLICE("bucket"), &where) ||
        json_member(artifacts,
                    json_string_is(inner, SLICE("directory")) ? SLICE("directory")
                                                              : SLICE("identifier"),
                    &where)) {
        api_put_shown(out, sink);
        buf_put_cstr(out, ": ");
        api_put_shown(out, where);
    }
}

void project_settings_print(struct slice project, int width)
{
    struct slice artifacts, name, value;
    struct json_iter it;

    if (!artifacts_of(project, &artifacts)) {
        return;
    }
    it = json_iter_object(artifacts);
    while (json_next_member(&it, &name, &value)) {
        struct buf shown = {0};
        if (json_type_of(value) == JSON_NULL || slice_eq(name, SLICE("sink")) ||
            slice_eq(name, SLICE("directory"))) {
            continue; /* in the short line */
        }
        api_put_shown(&shown, value);
        output_printf("artifacts.%-*.*s %.*s\n", width - (int)sizeof "artifacts." + 1,
                      (int)name.len, name.ptr, (int)shown.len, shown.len > 0 ? shown.ptr : "");
        buf_free(&shown);
    }
}
