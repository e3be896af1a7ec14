/* Sizes the pools from the settings file and, for nginx, from its main configuration file. */
#include "cli/setup_pool.h"

#include "base/text.h"
#include "os/file.h"
#include "os/install.h"
#include "os/machine.h"

/* A quarter stays within half of connections_max even if the machine gets twice the cores. */
#define SHARE_DIVISOR    4
#define NGINX_CONF_BYTES 65536

unsigned setup_pool_size(const struct config *settings)
{
    if (settings->idle_timeout_ms < HTTP_DRAIN_IDLE_MS) {
        return 0;
    }
    return (unsigned)(settings->connections_max / SHARE_DIVISOR);
}

/* Returns 0 for "auto", or if no line sets it. */
static unsigned find_worker_processes(struct slice text)
{
    const struct slice name = SLICE("worker_processes");

    while (text.len > 0) {
        struct slice line = text_take_until(&text, '\n');

        for (line = text_take_until(&line, '#'); line.len > 0;) {
            struct slice directive = slice_trim(text_take_until(&line, ';'));
            uint64_t count = 0;

            if (slice_starts(directive, name)) {
                struct slice value = slice_trim(slice_from(directive, name.len));

                return text_take_number(&value, 6, &count) ? (unsigned)count : 0;
            }
        }
    }
    return 0;
}

/* Sites are in conf.d or sites-available, beside nginx.conf. Distributions set "auto" there, which
 * is one worker for each online CPU. */
unsigned setup_nginx_workers(const char *site_path)
{
    char directory[OS_PATH_BYTES], text[NGINX_CONF_BYTES];
    int64_t length =
        os_read_in(os_directory_of(site_path, directory), "../nginx.conf", text, sizeof text);
    unsigned workers = length > 0 ? find_worker_processes(slice_of(text, (size_t)length)) : 0;
    uint64_t cpus = machine_online_cores("");

    if (workers > 0) {
        return workers;
    }
    return cpus > 0 ? (unsigned)cpus : 1;
}
