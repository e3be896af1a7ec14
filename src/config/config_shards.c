/* The settings clickhouse_url, clickhouse_shards and clickhouse_cluster. */
#include <stdlib.h>

#include "config/config_internal.h"
#include "events/clickhouse/shards.h"

#define URL_BYTES_MAX 1000

/* A URL holds no secret, because logs and errors show it. */
static int check_url(const char *url, const char *setting, const char *origin, struct err *e)
{
    if (strncmp(url, "http://", 7) != 0 && strncmp(url, "https://", 8) != 0) {
        return err_set(e, ERR_USAGE, "%s (from %s) must begin with http:// or https://", setting,
                       origin);
    }
    if (strpbrk(url, "@?# \t") != NULL || strlen(url) > URL_BYTES_MAX) {
        return err_set(e, ERR_USAGE,
                       "%s (from %s) must be http://HOST:PORT, without a user, a secret or a query",
                       setting, origin);
    }
    return 0;
}

static char *trim(char *text)
{
    size_t len;

    text += strspn(text, " \t");
    for (len = strlen(text); len > 0 && strchr(" \t", text[len - 1]) != NULL; len--) {
    }
    text[len] = '\0';
    return text;
}

static struct slice without_slash(const char *url)
{
    size_t len = strlen(url);

    return slice_of(url, len - (url[len - 1] == '/'));
}

static int add_shard(struct config *c, const char *url, const char *origin, struct err *e)
{
    if (c->shard_count == SHARDS_MAX) {
        return err_set(e, ERR_USAGE, "clickhouse_shards (from %s) lists more than %u shards",
                       origin, SHARDS_MAX);
    }
    if (url[0] == '\0') {
        return err_set(e, ERR_USAGE, "clickhouse_shards (from %s) has an empty entry", origin);
    }
    if (check_url(url, "each URL in clickhouse_shards", origin, e) != 0) {
        return e->code;
    }
    for (unsigned i = 0; i < c->shard_count; i++) {
        if (slice_eq(without_slash(url), without_slash(c->shard_urls[i]))) {
            return err_set(e, ERR_USAGE, "clickhouse_shards (from %s) lists %.100s twice", origin,
                           url);
        }
    }
    c->shard_urls[c->shard_count++] = url;
    return 0;
}

static int split_shards(struct config *c, const char *origin, struct err *e)
{
    char *rest = c->shard_text = strdup(c->clickhouse_shards);
    int r = rest != NULL ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for the settings");

    while (r == 0 && rest != NULL) {
        r = add_shard(c, trim(strsep(&rest, ",")), origin, e);
    }
    if (r != 0) {
        return r;
    }
    if (c->clickhouse_url[0] != '\0' && strcmp(c->clickhouse_url, c->shard_urls[0]) != 0) {
        return err_set(e, ERR_USAGE,
                       "clickhouse_shards (from %s) must begin with clickhouse_url (%.100s), "
                       "which has the earlier events",
                       origin, c->clickhouse_url);
    }
    char *first = strdup(c->shard_urls[0]);
    if (first == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the settings");
    }
    free(c->clickhouse_url);
    c->clickhouse_url = first;
    return 0;
}

static int check_cluster(const struct config *c, const char *origin, struct err *e)
{
    const char *name = c->clickhouse_cluster;

    if (name[0] == '\0') {
        return c->shard_count <= 1 ? 0
                                   : err_set(e, ERR_USAGE,
                                             "clickhouse_shards needs clickhouse_cluster, a name "
                                             "for them in ClickHouse's remote_servers");
    }
    if (c->clickhouse_shards[0] == '\0') {
        return err_set(e, ERR_USAGE, "clickhouse_cluster needs clickhouse_shards");
    }
    if (!shards_name_is_valid(name)) {
        return err_set(e, ERR_USAGE, "clickhouse_cluster (from %s) " CLUSTER_RULE, origin);
    }
    return 0;
}

int config_list_shards(struct config *c, const char *const *origins, struct err *e)
{
    const char *url = c->clickhouse_url;
    int r = 0;

    if (url[0] != '\0') {
        r = check_url(url, "clickhouse_url", origins[c->origin[CONFIG_CLICKHOUSE_URL]], e);
    }
    if (r == 0 && c->clickhouse_shards[0] != '\0') {
        r = split_shards(c, origins[c->origin[CONFIG_CLICKHOUSE_SHARDS]], e);
    } else if (r == 0 && strstr(url, ",http") != NULL) {
        r = err_set(e, ERR_USAGE, "clickhouse_url takes one URL; several go in clickhouse_shards");
    } else if (url[0] != '\0') {
        c->shard_urls[c->shard_count++] = url;
    }
    return r != 0 ? r : check_cluster(c, origins[c->origin[CONFIG_CLICKHOUSE_CLUSTER]], e);
}
