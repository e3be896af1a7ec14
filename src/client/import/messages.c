/* Two messages have the same cause if they differ only in their numbers and quoted values. */
#include "client/import/messages.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "term/output.h"

#define SHOWN_MAX 10
#define FORMAT    "%s%s:%" PRIu64 ": %s"

static struct import_cause *find_cause(struct import_messages *m, const char *text)
{
    char key[sizeof m->cause[0].key] = {0};

    for (size_t len = 0; *text != '\0' && len + 1 < sizeof key; text++) {
        if (*text == '"') {
            text = strrchr(text, '"');
        } else if (*text < '0' || *text > '9') {
            key[len++] = *text;
        }
    }
    for (size_t i = 0; i < m->count; i++) {
        if (strcmp(m->cause[i].key, key) == 0) {
            return &m->cause[i];
        }
    }
    if (m->count == IMPORT_CAUSES_MAX) {
        return NULL;
    }
    memcpy(m->cause[m->count].key, key, sizeof key);
    return &m->cause[m->count++];
}

static void add(struct import_messages *m, const char *prefix, const char *file, uint64_t line,
                const char *text)
{
    struct import_cause *cause = find_cause(m, text);

    if (cause == NULL || ++cause->count <= SHOWN_MAX) {
        output_error(IMPORT_VERB, FORMAT, prefix, file, line, text);
    } else {
        (void)snprintf(cause->last, sizeof cause->last, FORMAT, prefix, file, line, text);
    }
}

void import_messages_invalid(struct import_messages *m, const char *file, uint64_t line,
                             const char *reason)
{
    if (!m->is_silent) {
        add(m, "", file, line, reason);
    }
}

void import_messages_warn(struct import_messages *m, const char *file, uint64_t line,
                          const char *text)
{
    add(m, "warning: ", file, line, text);
}

void import_messages_doubt(struct import_messages *m, const char *file, uint64_t line,
                           const char *fmt, ...)
{
    const char *prefix = m->is_confirmed ? "warning: " : "";
    char text[768];
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    m->doubts += !m->is_confirmed;
    if (file != NULL) {
        add(m, prefix, file, line, text);
    } else {
        output_error(IMPORT_VERB, "%s%s", prefix, text);
    }
}

void import_messages_end(const struct import_messages *m)
{
    for (const struct import_cause *c = m->cause; c < m->cause + m->count; c++) {
        if (c->count > SHOWN_MAX) {
            output_error(IMPORT_VERB, "%s (the last of %" PRIu64 " such messages)", c->last,
                         c->count);
        }
    }
}
