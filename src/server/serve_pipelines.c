/* The relay starts with the first pipeline, so a server without any has no process that may connect
 * to arbitrary hosts. */
#include "server/serve_pipelines.h"

#include <stdlib.h>

#include "os/os.h"
#include "store/db.h"

/* A project's deletion removes its pipelines before their objects. */
#define NEEDS_RELAY                                                                           \
    "SELECT 1 FROM pipelines UNION ALL SELECT 1 FROM deleted_exports JOIN project_deletions " \
    "USING (project)"

static int make_command(const struct config *c, struct relay_command *out, struct err *e)
{
    // clang-format off
    const char *const argv[] = {"tallyman", "relay", "--allow", c->pipeline_allow,
                                "--outbound-proxy", c->outbound_proxy,
                                "--outbound-proxy-bypass", c->outbound_proxy_bypass,
                                c->sandbox ? NULL : "--no-sandbox", NULL};
    // clang-format on
    int r = os_program(out->program, sizeof out->program);

    _Static_assert(sizeof argv == sizeof out->argv, "the vector fits");
    memcpy(out->argv, argv, sizeof argv);
    return r != 0 ? err_os(e, r, "find the program", "/proc/self/exe") : 0;
}

int serve_pipelines_add_command(const struct config *c, struct spawner *s, struct err *e)
{
    struct relay_command command;
    int r = make_command(c, &command, e);

    return r != 0 ? r : spawner_add(s, command.program, command.argv, e);
}

/* The relay gets its control socket instead of the usual pipe. Both close with the server. */
static int spawn_relay(void *ctx, const char *path, char *const *argv, int pipe)
{
    struct serve_pipelines *p = ctx;
    int ends[2];
    int r = os_socket_pair(ends);

    (void)pipe;
    if (r == 0) {
        r = p->spawner != NULL ? spawner_spawn(p->spawner, path, argv, ends[1])
                               : os_spawn(path, argv, ends[1]);
        (void)os_close(ends[1]);
        pipelines_set_relay(&p->all, ends[0]);
    }
    return r;
}

static bool is_inside(const char *file, const char *directory)
{
    char *inner = realpath(file, NULL), *outer = realpath(directory, NULL);
    bool inside = inner != NULL && outer != NULL &&
                  slice_starts(slice_cstr(inner), slice_cstr(outer)) && inner[strlen(outer)] == '/';

    free(inner);
    free(outer);
    return inside;
}

int serve_pipelines_init(struct serve_pipelines *p, const struct config *c, struct spawner *spawner,
                         struct manage *m, struct err *e)
{
    p->all = (struct pipelines){.data = c->data,
                                .key_file = c->pipeline_key_file,
                                .held_bytes_max = c->webhook_held_bytes_max,
                                .journal = m->journal,
                                .relay_lock = PTHREAD_MUTEX_INITIALIZER,
                                .relay = -1};
    p->spawner = spawner;
    m->pipelines = &p->all;
    child_init(&p->relay, p->command.program, p->command.argv);
    child_set_spawn(&p->relay, spawn_relay, p);
    if (is_inside(c->pipeline_key_file, c->data)) {
        return err_set(e, ERR_USAGE, "pipeline_key_file must be outside the data directory");
    }
    int r = guard_parse(c->pipeline_allow, &p->all.guard, e);
    return r != 0 ? r : make_command(c, &p->command, e);
}

void serve_pipelines_tick(struct serve_pipelines *p, const struct manage *m,
                          struct http_server *server)
{
    int64_t any;

    if (p->all.store == NULL) {
        p->all.store = m->store;
        p->all.server = server;
        p->all.clickhouse = m->clickhouse;
        p->all.sink = m->sink;
    }
    if (p->relay.starts > 0 ||
        (db_number(store_db(m->store), NEEDS_RELAY, 0, &any, &(struct err){0}) == 0 && any != 0)) {
        child_tick(&p->relay);
    }
    pipelines_tick(&p->all);
}

void serve_pipelines_stop(struct serve_pipelines *p)
{
    if (p->all.store != NULL) {
        pipelines_stop(&p->all);
        pipelines_set_relay(&p->all, -1);
        child_end(&p->relay);
    }
}
