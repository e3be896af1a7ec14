/* Only the server knows its settings and the size of its tables, so it reports its reserve. */
#include "backup/server_reserve.h"

#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>

#include "os/file.h"
#include "os/identity.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "json/read.h"

#define TIMEOUT_S 5

void server_reserve_from_status(const char *data, struct slice status)
{
    struct slice disk, value;
    uint64_t bytes = 0;
    bool reported = json_member(status, SLICE("disk"), &disk) &&
                    json_member(disk, SLICE("reserve_bytes"), &value) && json_u64(value, &bytes);

    disk_reserve_attach(data, reported ? bytes : 0);
}

bool server_reserve_request(const char *data, const struct client_target *server)
{
    const struct client_target once = {.verb = server->verb,
                                       .data = data,
                                       .token_file = server->token_file,
                                       .timeout_s = TIMEOUT_S};
    const struct client_request request = {.path = "/api/v1/status"};
    struct client_answer response = {0};
    struct client *client = NULL;
    struct err ignored;

    if (client_open(&client, &once, &ignored) != 0) {
        return false;
    }
    bool responded = client_do(client, &request, &response, &ignored) == 0;
    if (responded) {
        server_reserve_from_status(data, buf_slice(&response.body));
    }
    client_answer_free(&response);
    client_close(client);
    return responded;
}

struct search {
    const char *parent; /* of the new directory */
    uint64_t space;
    struct client_target client;
};

static bool attach_if_on_same_disk(const struct search *search, const char *data)
{
    uint64_t space = 0;

    return os_space_of(data, &space) == 0 && space == search->space &&
           server_reserve_request(data, &search->client);
}

static int try_neighbour(void *ctx, const char *name)
{
    static char data[OS_PATH_BYTES]; /* the reserve borrows it */
    const struct search *search = ctx;

    return path_join(data, search->parent, name, NULL) == 0 &&
           !os_is_missing(data, "tallyman.sock") && attach_if_on_same_disk(search, data);
}

void server_reserve_find(const char *new_directory, const char *data, const char *verb)
{
    char path[OS_PATH_BYTES];

    (void)snprintf(path, sizeof path, "%s", new_directory);
    struct search search = {.parent = dirname(path), .client = {.verb = verb}};
    if (os_space_of(new_directory, &search.space) != 0 &&
        os_space_of(search.parent, &search.space) != 0) {
        return;
    }
    if (!attach_if_on_same_disk(&search, data)) {
        (void)unsetenv("TALLYMAN_TOKEN"); /* a neighbour may belong to another user */
        (void)os_list(search.parent, try_neighbour, &search);
    }
}
