/* Runs the query table's statements and takes its locks. */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "base/ensure.h"
#include "events/clickhouse/statement.h"
#include "events/query_table/query_table_internal.h"
#include "json/read.h"

#define SLOW_MS 3600000u

void script_fail(struct script *s, const char *text)
{
    if (!s->failed) {
        s->failed = true;
        s->result = (struct sink_result){.verdict = SINK_RETRY};
        (void)snprintf(s->result.text, sizeof s->result.text, "%s", text);
    }
}

static void take_value(struct script *s, struct slice output)
{
    struct slice row, member, text;

    if (!statement_next_row(&output, &row)) {
        return;
    }
    if (json_member(row, SLICE("value"), &member) && json_string_raw(member, &text) &&
        text.len < sizeof s->value) {
        (void)snprintf(s->value, sizeof s->value, "%.*s", (int)text.len, text.ptr);
    } else {
        script_fail(s, "ClickHouse returned an unexpected row");
    }
}

void script_query(struct script *s, const struct buf *sql, struct buf *output)
{
    const struct statement statement = {.sql = sql,
                                        .output = output,
                                        .timeout_ms = s->slow ? SLOW_MS : 0,
                                        .cancel = s->cancel,
                                        .connection = s->connection};

    if (!s->failed) {
        s->failed = s->target != NULL ? !statement_run(s->target, &statement, &s->result)
                                      : !statement_execute(*s->connection, &statement, &s->result);
        s->unreachable = s->failed && s->result.code == 0;
    }
}

bool script_run(struct script *s, const char *format, ...)
{
    struct buf sql = {0}, output = {0};
    va_list args;
    char *text;

    va_start(args, format);
    sql.failed = vasprintf(&text, format, args) < 0;
    va_end(args);
    if (!sql.failed) {
        buf_put_cstr(&sql, text);
        free(text);
    }
    s->value[0] = '\0';
    script_query(s, &sql, &output);
    if (!s->failed) {
        take_value(s, buf_slice(&output));
    }
    buf_free(&sql);
    buf_free(&output);
    return !s->failed;
}

uint64_t script_number(const struct script *s)
{
    return strtoull(s->value, NULL, 10);
}

const char *script_numbers(struct script *s, uint64_t *const *numbers)
{
    char *rest = s->value;

    for (; *numbers != NULL; numbers++) {
        if (*rest < '0' || *rest > '9') {
            return NULL;
        }
        **numbers = strtoull(rest, &rest, 10);
        rest += *rest == ' ';
    }
    return rest;
}

bool script_lock(struct script *s, pthread_rwlock_t *lock)
{
    while (!s->failed) {
        struct timespec until;

        (void)timespec_get(&until, TIME_UTC);
        until.tv_sec++;
        if (s->cancel != NULL && atomic_load(s->cancel)) {
            script_fail(s, "the server is stopping");
        } else if (pthread_rwlock_timedwrlock(lock, &until) == 0) {
            return true;
        }
    }
    return false;
}

void script_unlock(pthread_rwlock_t *lock)
{
    int r = pthread_rwlock_unlock(lock);
    ensure(r == 0);
}
