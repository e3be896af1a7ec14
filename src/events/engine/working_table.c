/* The engine's side of the working sets. It keeps no state of its own. */
#include "events/engine/working_table.h"

#include "base/log.h"
#include "events/engine/run.h"
#include "events/engine/run_internal.h"
#include "events/schema/working_schema.h"

/* No project can have this name. */
#define OTHER_PROJECT "another project"
#define OTHER_SET     WORKING_DATABASE ".`" OTHER_PROJECT "_1`"

/* Each must fail or have no rows, while another connection has OTHER_SET. */
static const char *const probes[] = {
    "SELECT * FROM " OTHER_SET,
    "SELECT * FROM " WORKING_VIEW,
    "SELECT * FROM merge('" WORKING_DATABASE "', '.*')",
    "SELECT * FROM merge('_temporary_and_external_tables', '.*')",
    "SELECT name FROM system.tables WHERE is_temporary OR database = '" WORKING_DATABASE "'",
    "SELECT name FROM system.columns WHERE name = 'secret'",
};

void working_table_prepare(struct engine *engine)
{
    struct err e = {};

    if (boot_statement(engine, "CREATE DATABASE IF NOT EXISTS " WORKING_DATABASE " ENGINE = Memory",
                       nullptr, &e) != 0) {
        log_line(LOG_WARN, "engine", "cannot add the database of the working sets: %s", e.text);
    }
}

/* merge() can read the temporary tables of every connection, whatever the rights. The gate refuses
 * it, and the view's condition gives it no rows. */
bool working_table_attach(struct library_conn *c, const struct query *q, struct query_error *e)
{
    struct buf sql = {};

    buf_printf(&sql,
               "CREATE TEMPORARY VIEW " WORKING_VIEW " SQL SECURITY NONE AS SELECT * "
               "FROM " WORKING_DATABASE ".`" WORKING_NAME_FORMAT "` "
               "WHERE getSetting('log_comment') = '%.*s'",
               (int)q->project.len, q->project.ptr, (unsigned long long)q->working_set,
               (int)q->project.len, q->project.ptr);
    bool ok = run_command(c, &sql, e);
    buf_free(&sql);
    return ok;
}

static const char *run_probes(struct library_conn *c)
{
    for (size_t i = 0; i < sizeof probes / sizeof *probes; i++) {
        struct library_answer a;

        library_run(c, slice_cstr(probes[i]), SLICE("TSVRaw"), nullptr, &a);
        bool leaks = a.error.len == 0 && a.data.len != 0;
        library_answer_free(&a);
        if (leaks) {
            return probes[i];
        }
    }
    return nullptr;
}

const char *working_table_find_leak(const struct query *as)
{
    const struct query other = {.project = SLICE(OTHER_PROJECT), .working_set = 1};
    struct library_conn holder = {}, reader = {};
    struct query_error e = {};
    const char *leak = nullptr;

    if (!run_open(&holder, &e)) {
        return "no connection could be opened";
    }
    /* An engine that cannot make this set makes no other either. */
    if (run_command_text(&holder, "CREATE TABLE " OTHER_SET " (secret UInt8) ENGINE = Memory",
                         &e) &&
        run_command_text(&holder, "INSERT INTO " OTHER_SET " SELECT 1", &e) &&
        working_table_attach(&holder, &other, &e) && run_open_project(&reader, as, &e)) {
        leak = run_probes(&reader);
    }
    library_close(&reader);
    (void)run_command_text(&holder, "DROP TABLE IF EXISTS " OTHER_SET, &e);
    library_close(&holder);
    return leak;
}
