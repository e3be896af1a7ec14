/* Only the server knows its settings and the size of its tables, so it reports its reserve. */
#include "backup/server_reserve.h"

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

void server_reserve_request(const char *data, const struct client_target *server)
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
        return;
    }
    if (client_do(client, &request, &response, &ignored) == 0) {
        server_reserve_from_status(data, buf_slice(&response.body));
    }
    client_answer_free(&response);
    client_close(client);
}
