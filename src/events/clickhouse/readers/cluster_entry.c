/* The shards' entry in ClickHouse's remote_servers. */
#include <stdio.h>

#include "events/clickhouse/readers/readers.h"
#include "events/clickhouse/script.h"

#define PORT_MS 15000

/* Without the brackets of an IPv6 address. */
static struct slice host_of(const char *url)
{
    const char *host = strstr(url, "//") + 2;

    return host[0] == '[' ? slice_of(host + 1, strcspn(host + 1, "]<>&"))
                          : slice_of(host, strcspn(host, ":/<>&"));
}

int cluster_entry_put(struct buf *out, const struct clickhouse_options *all, struct slice secret,
                      struct err *e)
{
    struct script s = {.target = all, .timeout_ms = PORT_MS, .skip_table_check = true};
    char derived[2 * SHA256_LEN + 1];

    if (!reader_cluster_secret(secret, derived)) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the cluster's secret");
    }
    buf_printf(out, "  <remote_servers>\n    <%s>\n      <secret>%s</secret>\n",
               all->shards->cluster, derived);
    explicit_bzero(derived, sizeof derived);
    FOR_EACH_SHARD (&s, !s.failed) {
        struct slice host = host_of(s.target->url);
        bool secure = strncmp(s.target->url, "https:", 6) == 0;

        int64_t port = script_count(&s, "SELECT %s AS n",
                                    secure ? "getServerPort('tcp_port_secure')" : "tcpPort()");
        buf_printf(out,
                   "      <shard><replica><host>%.*s</host><port>%u</port>%s</replica></shard>\n",
                   (int)host.len, host.ptr, (unsigned)port, secure ? "<secure>1</secure>" : "");
    }
    buf_printf(out, "    </%s>\n  </remote_servers>\n", all->shards->cluster);
    script_end(&s);
    return script_error(&s, "cannot ask for the TCP port of ", e);
}
