/* Preloaded into a server. For each statement that SQLite runs inside a transaction on the event
 * loop, it appends "STEPS SQL" and a NUL to the file STEPS_FILE, unless the statement is trivial.
 * The steps are those of SQLite's virtual machine, with triggers. */
#include <dlfcn.h>
#include <fcntl.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define TRIVIAL_STEPS 300

static int output = -1;

/* Before the server enters its sandbox. */
__attribute__((constructor)) static void open_output(void)
{
    const char *path = getenv("STEPS_FILE");

    if (path != NULL) {
        output = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    }
}

static int on_statement_end(unsigned kind, void *db, void *statement, void *duration)
{
    int steps = sqlite3_stmt_status(statement, SQLITE_STMTSTATUS_VM_STEP, 1);

    (void)kind;
    (void)duration;
    if (steps > TRIVIAL_STEPS && gettid() == getpid() &&
        sqlite3_txn_state(db, "main") == SQLITE_TXN_WRITE) {
        (void)dprintf(output, "%d %s%c", steps, sqlite3_sql(statement), '\0');
    }
    return 0;
}

/* The store removes SQLite's own hook when it starts, and sets its own before it serves. */
void *sqlite3_wal_hook(sqlite3 *db, int (*hook)(void *, sqlite3 *, const char *, int), void *ctx)
{
    __typeof__(sqlite3_wal_hook) *real = dlsym(RTLD_NEXT, "sqlite3_wal_hook");

    (void)sqlite3_trace_v2(db, hook != NULL ? SQLITE_TRACE_PROFILE : 0, on_statement_end, db);
    return real(db, hook, ctx);
}
