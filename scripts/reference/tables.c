/* Prints the tables of commands, settings, errors and metrics for the reference generator, as
 * tab-separated rows that start with the table's name. */
#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "base/metrics.h"
#include "cli/verbs.h"
#include "config/config_keys.h"

#define COMMAND(name, ...)     printf("command\t%s\n", #name);
#define SUBCOMMAND(name, help) printf("command\t%s\n", name);
#define GROUP(symbol, heading) printf("group\t%s\t%s\n", #symbol, heading);
#define SETTING(symbol, key, group, type, fallback, min, max, flag, environment, help)     \
    printf("setting\t%s\t%s\t%s\t%s\t%" PRIu64 "\t%" PRIu64 "\t%s\n", #group, #key, #type, \
           fallback, (uint64_t)(min), (uint64_t)(max), help);
#define ERROR(symbol, name, status, retry, level) \
    printf("error\t%s\t%d\t%d\n", name, status, retry);
#define METRIC(symbol, name, type, help) printf("metric\t%s\t%s\t%s\n", name, type, help);

int main(void)
{
    VERBS(COMMAND)
    LOCAL_SUBCOMMANDS(SUBCOMMAND)
    CONFIG_GROUPS(GROUP)
    CONFIG_KEYS(SETTING)
    ERR_TABLE(ERROR)
    METRICS_TABLE(METRIC)
    return 0;
}
