/* One statement is one POST. The SQL travels in the body, except for an insert, whose rows do. */
#include "events/clickhouse/statement.h"

#include "events/clickhouse/clickhouse_internal.h"
#include "events/query_table/query_table.h"
#include "json/read.h"

/* These override whatever the user's profile on an external server sets. */
#define INSERT_SETTINGS                                                     \
    "wait_end_of_query=1&async_insert=0&input_format_skip_unknown_fields=0" \
    "&input_format_allow_errors_num=0&input_format_allow_errors_ratio=0"    \
    "&input_format_parallel_parsing=0&date_time_input_format=basic"         \
    "&max_partitions_per_insert_block=0"
#define QUERY_SETTINGS                                                              \
    "wait_end_of_query=1&default_format=JSONEachRow&date_time_output_format=simple" \
    "&output_format_json_quote_64bit_integers=0&output_format_json_validate_utf8=0" \
    "&output_format_json_escape_forward_slashes=0&use_query_cache=0"                \
    "&result_overflow_mode=throw&read_overflow_mode=throw&timeout_overflow_mode=throw"

static const struct sink_result out_of_memory = {.verdict = SINK_RETRY, .text = "out of memory"};

/* False if an exception follows the first rows, or if something other than ClickHouse responded. */
static bool holds_only_rows(struct slice body)
{
    struct slice row;

    while (statement_next_row(&body, &row)) {
        if (!slice_starts(row, SLICE("{\"")) || row.ptr[row.len - 1] != '}' ||
            slice_starts(row, SLICE("{\"exception\":"))) {
            return false;
        }
    }
    return body.len == 0;
}

bool statement_execute(struct clickhouse *c, const struct statement *s, struct sink_result *result)
{
    struct buf query = {0}, body = {0};
    bool insert = s->rows.len != 0;

    buf_put_cstr(&query, insert ? INSERT_SETTINGS : QUERY_SETTINGS);
    if (insert) {
        clickhouse_put_query(c, &query, buf_slice(s->sql));
    } else {
        database_rename(&body, buf_slice(s->sql), c->database);
    }
    buf_put_char(&query, '\0');
    if (query.failed || body.failed || s->sql->failed) {
        *result = out_of_memory;
    } else if (insert && slice_starts(buf_slice(s->sql), SLICE("INSERT INTO " TABLE_NAME " "))) {
        const struct events_insert mutations = {.query = query.ptr,
                                                .rows = s->rows,
                                                .count = s->row_count,
                                                .mutations = true,
                                                .cancel = s->cancel};
        query_table_insert(c, &mutations, result);
    } else if (!c->replicated || clickhouse_sync_replica(c, buf_slice(s->sql), s->cancel, result)) {
        clickhouse_execute(c, query.ptr, insert ? s->rows : buf_slice(&body), s->row_count,
                           s->cancel, s->output, result);
    }
    if (c->replicated) {
        c->session[0] = '\0';
    }
    buf_free(&query);
    buf_free(&body);
    if (result->verdict == SINK_DELIVERED && s->output != NULL && !s->verbatim &&
        !holds_only_rows(buf_slice(s->output))) {
        *result = (struct sink_result){.verdict = SINK_UNKNOWN, .text = "the result is incomplete"};
    }
    return result->verdict == SINK_DELIVERED;
}

bool statement_run(const struct clickhouse_options *target, const struct statement *s,
                   struct sink_result *result)
{
    struct clickhouse *c = s->connection != NULL ? *s->connection : NULL;
    bool checked = c != NULL || target->embedded || s->unchecked;
    struct err e = {0};

    if (c == NULL && clickhouse_new(target, &c, &e) != 0) {
        *result = out_of_memory;
        return false;
    }
    c->timeout_ms = s->timeout_ms;
    c->response_bytes_max = s->output_bytes_max;
    if (checked || clickhouse_recheck_table(c, s->cancel, result)) {
        (void)statement_execute(c, s, result);
    }
    /* Dropping the connection makes the next statement check the table again. */
    bool keep = s->connection != NULL && !result->prepare;
    if (s->connection != NULL) {
        *s->connection = keep ? c : NULL;
    }
    if (!keep) {
        clickhouse_free(c);
    }
    return result->verdict == SINK_DELIVERED;
}

void statement_put_string(struct buf *sql, struct slice text)
{
    buf_put_char(sql, '\'');
    for (size_t i = 0; i < text.len; i++) {
        unsigned char c = (unsigned char)text.ptr[i];

        if (c < ' ' || c > '~' || c == '\'' || c == '\\') {
            buf_printf(sql, "\\x%02x", c);
        } else {
            buf_put_char(sql, (char)c);
        }
    }
    buf_put_char(sql, '\'');
}

void statement_put_strings(struct buf *sql, const struct slice *texts, size_t count)
{
    buf_put_char(sql, '(');
    for (size_t i = 0; i < count; i++) {
        buf_put_cstr(sql, i == 0 ? "" : ",");
        statement_put_string(sql, texts[i]);
    }
    buf_put_char(sql, ')');
}

void statement_put_uuid(struct buf *sql, const struct uuid *uuid)
{
    char text[UUID_TEXT_LEN];

    uuid_text(text, uuid);
    statement_put_string(sql, slice_of(text, sizeof text));
}

bool statement_next_row(struct slice *rest, struct slice *row)
{
    const char *end = rest->len == 0 ? NULL : memchr(rest->ptr, '\n', rest->len);

    if (end == NULL) {
        return false;
    }
    *row = slice_of(rest->ptr, (size_t)(end - rest->ptr));
    *rest = slice_from(*rest, row->len + 1);
    return true;
}

int64_t statement_number(struct slice row, const char *column)
{
    struct slice value;
    uint64_t number = 0;

    if (row.len == 0 || !json_member(row, slice_cstr(column), &value) ||
        !json_u64(value, &number) || number >= INT64_MAX) {
        return 0;
    }
    return (int64_t)number;
}
