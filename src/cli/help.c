/* Groups and examples of all commands. */
#include "cli/help.h"

#include <string.h>
#include <strings.h>

#include "cli/command.h"
#include "cli/verbs.h"

/* A line that ends with a colon is a heading. Every other line is an example, and its first word
 * puts that command under the heading. Keep the examples of one command together. */
static const char *const lines[] = {
    "Server:",
    "serve --data /srv/tallyman --listen 127.0.0.1:8080",
    "setup --public-url https://tally.example",
    "setup --public-url https://tally.example --proxy nginx --dry-run",
    "console",
    "status",
    "status shop",
    "wait",
    "wait shop --timeout 60",
    "sinks show",
    "sinks pause --reason 'ClickHouse maintenance'",
    "sinks resume",
    "sinks adopt",
    "sinks wait",
    "clickhouse readers >tallyman.xml",
    "clickhouse ddl --cluster main",
    "clickhouse copy --clickhouse-url https://clickhouse.example:8443 --final",
    "version --json",

    "Projects and access:",
    "project create shop",
    "project create films --directory /srv/archive/films",
    "project set films --retention 30d",
    "project list",
    "project show shop",
    "project delete shop",
    "limit show shop",
    "limit set shop --events-per-minute 60000 --stored-size 50GB",
    "event-retention show shop",
    "event-retention preview shop --days 365",
    "event-retention set shop --days 365",
    "event-retention clear shop",
    "key create shop --name dashboard --scopes query:read",
    "key create shop --kind capture --token phc_YourPostHogProjectKey",
    "key create --instance --name auditor --scopes history:read",
    "key create --instance --name prometheus --scopes metrics:read",
    "key list shop",
    "key revoke shop 3",
    "grant add shop analyst --subject user-17 --scopes query:read",
    "grant list",
    "grant remove 4",
    "mcp --data /srv/tallyman",
    "mcp --write --url https://tallyman.example.com --token-file agent.key",

    "Analytics queries:",
    "query shop \"select count() from events\"",
    "query shop \"select JSONExtractString(properties, 'plan') from events\"",
    "query shop --format spreadsheet - <report.sql >report.csv",
    "schema shop",
    "catalog shop --days 7",
    "analyze traffic shop --days 7 --timezone Europe/Berlin",
    "analyze trend shop --event signup --interval week --breakdown plan",
    "analyze funnel shop --steps '$pageview,signup,purchase'",
    "analyze retention shop --event signup --return-event purchase",
    "saved-query save shop revenue \"$(cat report.sql)\"",
    "saved-query list shop",
    "saved-query show shop revenue",
    "saved-query delete shop revenue",
    "saved-report save shop signups trend --request '{\"event\":\"signup\"}'",
    "saved-report list shop",
    "saved-report run shop signups --format spreadsheet >signups.csv",
    "saved-report delete shop signups",
    "column list shop",
    "column add shop plan",
    "column remove shop plan",
    "query-table show",
    "query-table rebuild",
    "query-table verify",

    "Analytics events:",
    "import shop posthog-export/",
    "import list shop",
    "import undo shop 3",
    "rejected list shop",
    "rejected retry shop 7 --content @event.json",
    "rejected delete shop 7",
    "rejected clear shop",
    "quarantine list shop",
    "quarantine retry shop --all",
    "event show shop \"$UUID\"",
    "event correct shop \"$UUID\" --expected-revision 0 --event @event.json",
    "event delete shop \"$UUID\" --expected-revision 0",
    "event erase shop --distinct-id user-42",
    "mutation list shop --state rejected",
    "mutation retry shop 17",
    "mutation cancel shop 17",
    "person find shop user-42",
    "person search shop ann@example.com",
    "person list shop --filters '{\"plan\":\"pro\"}'",
    "person update shop \"$PERSON\" --set '{\"plan\":\"pro\"}'",
    "person merge shop --from \"$OTHER\" --into \"$PERSON\"",
    "person detach shop user-42",
    "person delete shop \"$PERSON\"",
    "person erase shop user-42 user-43",
    "person erasures shop",
    "person erasure shop 3",
    "person build shop",
    "person rebuild shop",
    "person refusals shop",
    "person status shop",

    "History:",
    "append --source crm --prefix export-1 customers.ndjson",
    "replay --source crm --last 10",
    "follow --source crm --stream customers",
    "streams --source crm",
    "head --json >head.json",
    "head --vkey >vkey.txt",
    "head --checkpoint --since monday.txt >tuesday.txt",
    "proof \"$EVENT_ID\" >proof.json",
    "check proof.json --vkey vkey.txt",
    "check tuesday.txt --vkey vkey.txt --since monday.txt",
    "retire crm",
    "erase --source crm --stream customers --record-key cus_1",
    "seal",
    "reindex --data /srv/tallyman",
    "cluster adopt --store postgres://tallyman@db1,db2,db3/tallyman --instance main",
    "cluster leave --config /etc/tallyman/tallyman.json",

    "Files:",
    "put films reel-1.mov reel-2.mov",
    "put films reel-3.mov --meta user=42",
    "resume",
    "receipt \"$ID\"",
    "receipt \"$ID\" --signed >receipt.txt",
    "artifact \"$ID\" --wait 60",
    "artifact delete \"$ID\"",
    "deliveries films --state retry_wait",
    "packages films",
    "park list",
    "park retry --all",
    "release \"$ID\"",
    "release withdraw \"$ID\"",
    "ledger show films",
    "ledger parts films",
    "deliver --data /srv/tallyman",
    "adopt --data /srv/canner",

    "Pipelines:",
    "pipeline keygen /etc/tallyman/pipeline.key",
    "pipeline create shop --name crm --url-file url.txt --batch-max 100",
    "pipeline list shop",
    "pipeline show shop \"$ID\"",
    "pipeline update shop \"$ID\" --url-file url.txt",
    "pipeline test shop \"$ID\"",
    "pipeline pause shop \"$ID\"",
    "pipeline resume shop \"$ID\"",
    "pipeline rotate-secret shop \"$ID\"",
    "pipeline replay shop \"$ID\" --after 1200",
    "pipeline cancel-replay shop \"$ID\"",
    "pipeline skip shop \"$ID\" 1207",
    "pipeline runs shop \"$ID\"",
    "pipeline delete shop \"$ID\"",
    "dead-letters list shop \"$ID\"",
    "dead-letters retry shop \"$ID\"",
    "dead-letters discard shop \"$ID\"",
    "relay --allow 127.0.0.1:9000",

    "Backup and integrity:",
    "backup --keep 7 /mnt/backup",
    "restore /mnt/backup --data /srv/restored --verify",
    "engine check",
    "engine recover /mnt/backup",
    "engine recover /mnt/backup --project shop --number 12",
    "engine accept-loss",
    "verify --data /srv/tallyman",
    "verify --head head.json --public-key key.pem --receipt receipts.ndjson",
};
#define LINE_COUNT (sizeof lines / sizeof *lines)

/* What `tallyman --help` shows on a terminal. scripts/tidy limits the number of commands. */
static const struct {
    const char *heading, *commands;
} core[] = {
    {"Server", "serve setup console status backup restore verify"},
    {"Projects", "project key limit pipeline"},
    {"Analytics", "query analyze import rejected person"},
    {"History", "append replay follow"},
    {"Files", "put artifact"},
};

/* Summaries for the short overview, of the commands that have only subcommands. */
static const char *const parents[][2] = {
    {"sinks", "Pause and resume deliveries, or adopt a ClickHouse table"},
    {"project", "Create, change and delete projects"},
    {"limit", "Limit a project's event rate or stored size"},
    {"event-retention", "Set how long a project keeps its events"},
    {"key", "Create, list and revoke keys"},
    {"grant", "Manage the rights of OAuth users"},
    {"analyze", "Show a traffic, trend, funnel or retention report"},
    {"saved-query", "Manage saved SQL queries"},
    {"saved-report", "Save reports and run them by name"},
    {"column", "Manage the property columns that speed up queries"},
    {"query-table", "Verify or rebuild the property columns and sessions"},
    {"quarantine", "List and retry the events that ClickHouse rejected"},
    {"event", "Show, correct and delete events"},
    {"mutation", "List, retry and cancel corrections and deletions"},
    {"person", "Find, change and merge persons, or erase a user"},
    {"ledger", "Show the archived records of delivered files"},
    {"dead-letters", "List, retry and discard the items that a webhook set aside"},
};

/* Words that users try as commands, and the help that they are looking for. */
static const char *const hints[][2] = {
    {"file", "files"},
    {"upload", "put"},
    {"webhook", "pipeline"},
    {"export", "pipeline, query or replay"},
};

static bool same_first_word(const char *a, const char *b)
{
    size_t length = strcspn(a, " ");

    return length == strcspn(b, " ") && memcmp(a, b, length) == 0;
}

/* A NULL `example` selects the commands that have none. */
static bool is_selected(const char *command, const char *example)
{
    for (size_t i = 0; example == NULL && i < LINE_COUNT; i++) {
        if (same_first_word(command, lines[i])) {
            return false;
        }
    }
    return example == NULL || same_first_word(command, example);
}

static void print_summary(const char *command, const char *summary, const char *example, bool brief)
{
    if (command != NULL && is_selected(command, example) && !(brief && strchr(command, ' '))) {
        output_printf("  %-*s %s\n", brief ? 15 : 25, command, summary);
    }
}

static void print_summaries(const char *example, bool brief)
{
    for (size_t i = 0; brief && i < sizeof parents / sizeof *parents; i++) {
        print_summary(parents[i][0], parents[i][1], example, brief);
    }
#define X(name, summary) print_summary(#name, summary, example, brief);
    VERBS(X)
#undef X
#define X(command, summary) print_summary(command, summary, example, brief);
    LOCAL_SUBCOMMANDS(X)
#undef X
    for (size_t i = 0; operation_at(i) != NULL; i++) {
        print_summary(operation_at(i)->command, operation_at(i)->summary, example, brief);
    }
}

static bool is_heading(const char *line)
{
    return line[strlen(line) - 1] == ':';
}

static void print_section(size_t heading, bool brief)
{
    output_printf("%s\n", lines[heading]);
    for (size_t i = heading + 1; i < LINE_COUNT && !is_heading(lines[i]); i++) {
        if (!same_first_word(lines[i], lines[i - 1])) {
            print_summaries(lines[i], brief);
        }
    }
    output_printf("\n");
}

#define COMMAND_HELP "`tallyman help COMMAND` prints a command's options and examples.\n"

#define TITLE                               \
    "usage: tallyman COMMAND [OPTIONS]\n\n" \
    "A durable ingestion server for analytics events, history and large files.\n"

static void print_all(void)
{
    output_printf(TITLE);
    print_summaries(NULL, false);
    output_printf("\n");
    for (size_t i = 0; i < LINE_COUNT; i++) {
        if (is_heading(lines[i])) {
            print_section(i, output_is_terminal(1));
        }
    }
    output_printf(COMMAND_HELP
                  "`tallyman help SECTION` prints one section, such as files or history.\n"
                  "A project is the command's first argument, or --project ID.\n"
                  "Exit codes: 0 success, 1 failure, 2 invalid usage or configuration,\n"
                  "3 integrity violation, 4 incomplete backup, restore, import or erasure.\n");
}

static void print_core(void)
{
    output_printf(TITLE);
    for (size_t i = 0; i < sizeof core / sizeof *core; i++) {
        output_printf("\n%s:\n", core[i].heading);
        for (const char *name = core[i].commands; *name != '\0'; name += strspn(name, " ")) {
            print_summaries(name, true);
            name += strcspn(name, " ");
        }
    }
    output_printf("\n" COMMAND_HELP
                  "`tallyman help all` lists every command, and the exit codes.\n");
}

void help_print_overview(void)
{
    if (output_is_terminal(1)) {
        print_core();
    } else {
        print_all();
    }
}

static bool heading_has_word(const char *heading, const char *word)
{
    while (*heading != '\0') {
        size_t length = strcspn(heading, " :");

        if (length == strlen(word) && strncasecmp(heading, word, length) == 0) {
            return true;
        }
        heading += length + 1;
    }
    return false;
}

bool help_print_sections(const char *topic)
{
    bool found = false;

    if (strcmp(topic, "all") == 0) {
        print_all();
        return true;
    }
    for (size_t i = 0; i < LINE_COUNT; i++) {
        if (is_heading(lines[i]) && heading_has_word(lines[i], topic)) {
            print_section(i, false);
            found = true;
        }
    }
    if (found) {
        output_printf(COMMAND_HELP);
    }
    return found;
}

const char *help_find_hint(const char *word)
{
    size_t length = strlen(word);

    if (length > 0 && word[length - 1] == 's') { /* a plural */
        length--;
    }
    for (size_t i = 0; i < sizeof hints / sizeof *hints; i++) {
        if (slice_eq(slice_of(word, length), slice_cstr(hints[i][0]))) {
            return hints[i][1];
        }
    }
    return NULL;
}

void help_print_subcommands(const char *command)
{
    output_printf("usage: tallyman %s SUBCOMMAND [OPTIONS]\n\n", command);
    print_summaries(command, false);
    output_printf("\n`tallyman %s SUBCOMMAND --help` prints its options.\n", command);
}

void help_print_examples(const char *command, const char *subcommand)
{
    const char *heading = "\nExamples:\n";

    for (size_t i = 0; i < LINE_COUNT; i++) {
        const char *rest = strchr(lines[i], ' ');

        if (same_first_word(lines[i], command) &&
            (subcommand == NULL || (rest != NULL && same_first_word(rest + 1, subcommand)))) {
            output_printf("%s  tallyman %s\n", heading, lines[i]);
            heading = "";
        }
    }
}

const char *help_find_example(const char *command)
{
    size_t length = strlen(command);

    for (size_t i = 0; i < LINE_COUNT; i++) {
        if (strncmp(lines[i], command, length) == 0 && lines[i][length] == ' ') {
            return lines[i];
        }
    }
    return NULL;
}
