/* gate: an allow-list of what a project's statement is made of.
 *
 * EXPLAIN AST prints a node a line, indented by its depth:
 *
 *     SelectWithUnionQuery (children 1)
 *      ExpressionList (children 1)
 *       SelectQuery (children 2)
 *        ExpressionList (children 1)
 *         Function count (alias n) (children 1)
 *
 * The kind is the first word, names follow it. A kind that is not in the table is refused, so what
 * a newer parser may add is closed until somebody looked at it; APPLY is missing on purpose, for
 * its function's name is not printed. A name could try to print lines of its own: names with
 * control bytes or backslashes are refused by gate_text, and an added line can only add refusals.
 *
 * Functions are refused by name where the engine gives them without asking for rights and they read
 * files, call hosts, or tell of the machine. The same names are refused as identifiers where they
 * reach data, for `arrayMap(file, ...)` takes a function by its name. Table functions are the other
 * way round: only those that make numbers are let through, and `values` with plain types.
 *
 * Answers only: everything here says yes or no. */
#include "events/query/gate.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/buf.h"
#include "base/text.h"
#include "events/schema/code.h"
#include "events/schema/property_schema.h"
#include "events/schema/sql.h"

#define DEPTH_MAX 1000u /* the engine's own max_ast_depth */

static const char *const kinds[] = {
    "SelectWithUnionQuery",
    "SelectIntersectExceptQuery",
    "SelectQuery",
    "ExpressionList",
    "Literal",
    "Identifier",
    "TableIdentifier",
    "Function",
    "Subquery",
    "QueryParameter",
    "Asterisk",
    "QualifiedAsterisk",
    "ColumnsRegexpMatcher",
    "ColumnsListMatcher",
    "QualifiedColumnsRegexpMatcher",
    "QualifiedColumnsListMatcher",
    "ColumnsTransformerList",
    "ColumnsExceptTransformer",
    "ColumnsReplaceTransformer",
    "ColumnsReplaceTransformer::Replacement",
    "TablesInSelectQuery",
    "TablesInSelectQueryElement",
    "TableExpression",
    "TableJoin",
    "ArrayJoin",
    "OrderByElement",
    "InterpolateElement",
    "WithElement",
    "WindowDefinition",
    "WindowListElement",
    "SampleRatio",
};

/* Functions that reach files, hosts, models, or tables by name. */
static const char *const reaching[] = {
    "file",
    "aiclassify",
    "aigenerate",
    "aiembed",
    "aiextract",
    "aitranslate",
    "evalmlmethod",
    "catboostevaluate",
    "joinget",
    "joingetornull",
    "eval",
    "executable",
    "dictget",
    "naivebayesclassifier",
    "naivebayesclassifierwithprob",
    "naivebayesclassifierwithallprobs",
};

/* Beginnings of such functions' names. */
static const char *const reaching_families[] = {"dictget", "dicthas", "dictisin", "region"};

/* Beginnings of table functions' names that mean nothing else: where a function of values stands,
 * as in `x IN sqlite(...)`, they are refused as well. */
static const char *const tables_elsewhere[] = {
    "sqlite",      "mysql",
    "postgresql",  "mongodb",
    "redis",       "remote",
    "s3",          "hdfs",
    "jdbc",        "odbc",
    "azure",       "iceberg",
    "paimon",      "deltalake",
    "hudi",        "gcs",
    "oss",         "cosn",
    "ytsaurus",    "mergetree",
    "cluster",     "filesystem",
    "prometheus",  "arrowstream",
    "loop",        "viewifpermitted",
    "viewexplain", "filecluster",
    "python",
};

/* Functions that tell of the machine or its other users, or hold a thread. */
static const char *const telling[] = {
    "addresstoline",
    "addresstolinewithinlines",
    "addresstosymbol",
    "demangle",
    "tid",
    "logtrace",
    "getserversetting",
    "getmergetreesetting",
    "getserverport",
    "tcpport",
    "getmacro",
    "showcertificate",
    "filesystemavailable",
    "filesystemcapacity",
    "filesystemunreserved",
    "buildid",
    "serveruuid",
    "hostname",
    "displayname",
    "fqdn",
    "fullhostname",
    "getoskernelversion",
    "getclienthttpheader",
    "hascolumnintable",
    "generateserialid",
    "zookeepersessionuptime",
    "transactionid",
    "transactionlatestsnapshot",
    "transactionoldestsnapshot",
    "sleep",
    "sleepeachrow",
    "uptime",
    "globalvariable",
    "getmaxtablenamelengthfordatabase",
    "hasthreadfuzzer",
    "connectionid",
    "connection_id",
};

/* sqlstandardvalues is FROM (VALUES ...), which takes only rows and no structure. */
static const char *const table_functions[] = {
    "numbers", "numbers_mt", "generateseries",    "generate_series",
    "primes",  "values",     "sqlstandardvalues",
};

static const char *const plain_types[] = {
    "String", "Bool",     "UInt8",      "UInt16",  "UInt32",   "UInt64",  "Int8",
    "Int16",  "Int32",    "Int64",      "Float32", "Float64",  "Decimal", "Date",
    "Date32", "DateTime", "DateTime64", "UUID",    "Nullable", "Array",
};

/* The first words of ClickHouse's other statements. They only choose the error: any other word is
 * refused too, as a mistake. */
static const char *const other_statements[] = {
    "alter",      "attach",  "backup",   "begin",    "check",    "commit", "copy",     "create",
    "deallocate", "delete",  "desc",     "describe", "detach",   "drop",   "exchange", "execute",
    "exists",     "from",    "grant",    "insert",   "kill",     "move",   "optimize", "prepare",
    "rename",     "replace", "restore",  "revoke",   "rollback", "set",    "show",     "snapshot",
    "start",      "system",  "truncate", "undrop",   "update",   "use",    "watch",    NULL};

#define SYNTAX_ERROR      "Syntax error: "
#define AT_POSITION       "failed at position "
#define TOKEN_BYTES_SHOWN 30u

#define COUNT(list) (sizeof(list) / sizeof(list)[0])

static bool is_among(struct slice s, const char *const *list, size_t count, bool prefix)
{
    for (size_t i = 0; i < count; i++) {
        struct slice name = slice_cstr(list[i]);

        if (slice_eq_fold(prefix && s.len > name.len ? slice_of(s.ptr, name.len) : s, name)) {
            return true;
        }
    }
    return false;
}

static bool refuse(char reason[GATE_REASON_BYTES], const char *what, struct slice name)
{
    struct buf text = {.ptr = reason, .cap = GATE_REASON_BYTES, .limit = GATE_REASON_BYTES - 1};
    size_t n = name.len < 60 ? name.len : 60;

    buf_put_cstr(&text, what);
    for (size_t i = 0; i < n; i++) {
        buf_put_char(&text, (unsigned char)name.ptr[i] < 0x20 ? '?' : name.ptr[i]);
    }
    reason[text.len] = '\0';
    return false;
}

/* Words it like ClickHouse, whose positions and columns count bytes from 1. */
static bool refuse_syntax(char reason[GATE_REASON_BYTES], struct slice sql, struct slice token,
                          const char *why)
{
    size_t offset = (size_t)(token.ptr - sql.ptr), line = 1, column = 1;
    struct slice shown = text_shorten(token, TOKEN_BYTES_SHOWN);
    char text[GATE_REASON_BYTES];

    for (size_t i = 0; i < offset; i++) {
        line += sql.ptr[i] == '\n';
        column = sql.ptr[i] == '\n' ? 1 : column + 1;
    }
    for (size_t i = 0; i < shown.len; i++) {
        shown.len = (unsigned char)shown.ptr[i] < 0x20 ? i : shown.len;
    }
    (void)snprintf(text, sizeof text, SYNTAX_ERROR AT_POSITION "%zu (%.*s) (line %zu, col %zu): %s",
                   offset + 1, (int)shown.len, shown.ptr, line, column, why);
    return refuse(reason, text, (struct slice){0});
}

/* The quote or comment that has no end, or else the end. */
static struct sql_token last_token(struct slice sql)
{
    struct sql_reader r = {sql};
    struct sql_token t = sql_next(&r);

    while (t.kind != SQL_END && t.kind != SQL_BROKEN) {
        t = sql_next(&r);
    }
    return t;
}

/* Takes the length of GATE_EXPLAIN off the number at `digits`. Returns the number as it was. */
static unsigned long shift_number(char *digits)
{
    char *end, lower[24];
    unsigned long number = *digits >= '1' && *digits <= '9' ? strtoul(digits, &end, 10) : 0;

    if (number > strlen(GATE_EXPLAIN)) {
        size_t len = (size_t)snprintf(lower, sizeof lower, "%lu", number - strlen(GATE_EXPLAIN));

        memmove(digits + len, end, strlen(end) + 1);
        memcpy(digits, lower, len);
    }
    return number;
}

void gate_correct_position(char *error)
{
    static const char first_line[] = "(line 1, col ";
    char *found = strstr(error, AT_POSITION), place[sizeof first_line + 24];

    if (found == NULL) {
        return;
    }
    (void)snprintf(place, sizeof place, "%s%lu)", first_line,
                   shift_number(found + strlen(AT_POSITION)));
    found = strstr(found, place);
    if (found != NULL) {
        (void)shift_number(found + strlen(first_line));
    }
}

bool gate_text(struct slice sql, char reason[GATE_REASON_BYTES], unsigned *code)
{
    struct sql_shape shape;
    struct sql_token first;

    *code = CODE_ACCESS_DENIED;
    if (sql.len > GATE_SQL_BYTES_MAX) {
        return refuse(reason, "the statement is too long; the limit is 200 KiB", (struct slice){0});
    }
    if (sql.len != 0 && memchr(sql.ptr, '\0', sql.len) != NULL) {
        return refuse(reason, "the statement has a NUL byte in it", (struct slice){0});
    }
    sql_shape(sql, &shape);
    first = (struct sql_token){.kind = SQL_WORD, .text = shape.first};
    if (shape.odd_name) {
        struct sql_token last = last_token(sql);

        if (last.kind == SQL_BROKEN) {
            *code = CODE_SYNTAX_ERROR;
            return refuse_syntax(reason, sql, last.text,
                                 last.text.ptr[0] == '/' ? "a comment is not closed"
                                                         : "a quote is not closed");
        }
        return refuse(reason, "a name contains a backslash or control character",
                      (struct slice){0});
    }
    if (sql_is_word(&first, "EXPLAIN")) {
        return refuse(
            reason, "EXPLAIN is not allowed, because a plan describes storage that projects share",
            (struct slice){0});
    }
    if (!sql_is_word(&first, "SELECT") && !sql_is_word(&first, "WITH") &&
        !slice_eq(shape.first, SLICE("("))) {
        if (shape.first.len == 0) {
            *code = CODE_SYNTAX_ERROR;
            return refuse(reason, SYNTAX_ERROR "the statement is empty", (struct slice){0});
        }
        if (!sql_is_any(&first, other_statements)) {
            *code = CODE_SYNTAX_ERROR;
            return refuse_syntax(reason, sql, shape.first, "a query starts with SELECT or WITH");
        }
        return refuse(reason, "only SELECT statements are allowed, not ", shape.first);
    }
    if (shape.format.len != 0) {
        return refuse(reason, "choose the result format in the request, not with FORMAT ",
                      shape.format);
    }
    return true;
}

/* One line of the tree. */
struct node {
    unsigned depth;
    struct slice kind;
    struct slice name;     /* behind the kind, up to " (" */
    struct slice children; /* "(children N)" at the end of the line, or empty */
};

static struct slice find(struct slice s, const char *what)
{
    const char *at = s.len != 0 ? memmem(s.ptr, s.len, what, strlen(what)) : NULL;

    return at != NULL ? slice_from(s, (size_t)(at - s.ptr)) : (struct slice){0};
}

static void node_read(struct slice line, struct node *n)
{
    struct slice tail;
    const char *end;

    *n = (struct node){0};
    while (n->depth < line.len && line.ptr[n->depth] == ' ') {
        n->depth++;
    }
    line = slice_from(line, n->depth);
    end = line.len != 0 ? memchr(line.ptr, ' ', line.len) : NULL;
    n->kind = slice_of(line.ptr, end != NULL ? (size_t)(end - line.ptr) : line.len);
    n->name = slice_from(line, n->kind.len + (end != NULL ? 1 : 0));
    tail = find(line, "(children ");
    n->children = tail;
    tail = n->name.len != 0 && n->name.ptr[0] == '(' ? n->name : find(n->name, " (");
    n->name.len -= tail.len;
}

static bool reaches(struct slice name)
{
    return is_among(name, reaching, COUNT(reaching), false) ||
           is_among(name, reaching_families, COUNT(reaching_families), true);
}

static bool function_passes(struct slice name, bool of_table, char reason[GATE_REASON_BYTES])
{
    if (of_table) {
        return is_among(name, table_functions, COUNT(table_functions), false) ||
               refuse(reason, "this table function is not allowed: ", name);
    }
    if (is_among(name, tables_elsewhere, COUNT(tables_elsewhere), true)) {
        return refuse(reason, "this table function is not allowed: ", name);
    }
    if (reaches(name) || is_among(name, telling, COUNT(telling), false) ||
        (name.len > 1 && name.ptr[0] == '_' && name.ptr[1] == '_')) {
        return refuse(reason, "this function is not allowed: ", name);
    }
    return true;
}

static bool parameter_passes(struct slice name, char reason[GATE_REASON_BYTES])
{
    return find(name, ":Identifier").len == 0 ||
           refuse(reason, "a parameter cannot be used as an identifier: ", name);
}

static bool node_passes(const struct node *n, bool in_table, char reason[GATE_REASON_BYTES])
{
    bool known = false;

    for (size_t i = 0; i < COUNT(kinds) && !known; i++) {
        known = slice_eq(n->kind, slice_cstr(kinds[i]));
    }
    if (!known) {
        return refuse(reason, "this kind of expression is not allowed: ", n->kind);
    }
    if (slice_eq(n->kind, SLICE("Function"))) {
        return function_passes(n->name, in_table, reason);
    }
    if (slice_eq(n->kind, SLICE("Identifier")) && reaches(n->name)) {
        return refuse(reason, "this is the name of a function that is not allowed: ", n->name);
    }
    /* libchdb needs no grant for these. */
    if (slice_eq(n->name, SLICE("system.processes")) || slice_eq(n->name, SLICE("system.merges")) ||
        slice_eq(n->name, SLICE("system.detached_parts"))) {
        return refuse(reason, "this table is not available: ", n->name);
    }
    if (slice_eq(n->kind, SLICE("QueryParameter"))) {
        return parameter_passes(n->name, reason);
    }
    return true;
}

/* A list such as `a String, b Nullable(UInt8)`. ClickHouse evaluates a DEFAULT in it, which the
 * tree does not show. */
static bool is_plain_structure(struct slice text)
{
    struct sql_reader r = {text};
    unsigned depth = 0;
    bool at_name = true;

    for (size_t i = 0; i < text.len; i++) { /* no quotes or comments */
        if (strchr("'\"`$#-/\\", text.ptr[i]) != NULL || (unsigned char)text.ptr[i] >= 0x80) {
            return false;
        }
    }
    for (struct sql_token t = sql_next(&r); t.kind != SQL_END; t = sql_next(&r)) {
        char c = t.text.ptr[0];

        if (t.kind == SQL_WORD ? !at_name && (c < '0' || c > '9') &&
                                     !is_among(t.text, plain_types, COUNT(plain_types), false)
                               : strchr("(),", c) == NULL) {
            return false;
        }
        depth += c == '(';
        depth -= c == ')' && depth != 0;
        at_name = c == ',' && depth == 0;
    }
    return true;
}

/* `tree` starts at the argument list of values(). Its first argument may be a structure. */
static bool values_pass(const struct node *n, struct slice tree, char reason[GATE_REASON_BYTES])
{
    struct slice rest = find(tree, "\n");

    rest = rest.len != 0 ? slice_from(rest, 1) : SLICE("");
    struct slice line = slice_trim(slice_of(rest.ptr, rest.len - find(rest, "\n").len));
    struct slice opening = SLICE("Literal '");
    bool passes =
        slice_starts(line, SLICE("Literal ")) || slice_starts(line, SLICE("Function tuple ("));

    if (slice_starts(line, opening)) {
        passes = line.len > opening.len && line.ptr[line.len - 1] == '\'' &&
                 is_plain_structure(slice_of(line.ptr + opening.len, line.len - opening.len - 1));
    }
    passes = passes && slice_eq(n->children, SLICE("(children 1)")); /* no second list */
    return passes || refuse(reason,
                            "values() must start with a row, or with plain names and types such as "
                            "'a String, b UInt8'",
                            (struct slice){0});
}

bool gate_tree(struct slice tree, char reason[GATE_REASON_BYTES])
{
    unsigned table_depth = DEPTH_MAX; /* of the last TableExpression line, when it was the last */
    bool first = true;

    while (tree.len != 0) {
        const char *end = memchr(tree.ptr, '\n', tree.len);
        struct slice line = slice_of(tree.ptr, end != NULL ? (size_t)(end - tree.ptr) : tree.len);
        struct node n;

        tree = slice_from(tree, line.len + (end != NULL ? 1 : 0));
        node_read(line, &n);
        if (first && (n.depth != 0 || !slice_eq(n.kind, SLICE("SelectWithUnionQuery")) ||
                      !slice_eq(n.children, SLICE("(children 1)")))) {
            return refuse(reason,
                          "the query must be one SELECT, without INTO OUTFILE, FORMAT or SETTINGS",
                          (struct slice){0});
        }
        if ((line.len == 0 && tree.len != 0) || n.depth >= DEPTH_MAX) {
            return refuse(reason, "the statement's syntax tree cannot be read", (struct slice){0});
        }
        if (line.len != 0 && !node_passes(&n, n.depth == table_depth + 1, reason)) {
            return false;
        }
        if (slice_eq(n.kind, SLICE("Function")) && slice_eq_fold(n.name, SLICE("values")) &&
            !values_pass(&n, tree, reason)) {
            return false;
        }
        table_depth = slice_eq(n.kind, SLICE("TableExpression")) ? n.depth : DEPTH_MAX;
        first = false;
    }
    return !first || refuse(reason, "the statement has no syntax tree", (struct slice){0});
}

static bool table_passes(const struct node *n, const char *views)
{
    static const char *const system_tables[] = {"system.one", "system.tables", "system.columns"};
    static const char *const their_columns[] = {"system.tables.", "system.columns."};
    struct slice rest = find(n->name, ".");
    struct slice database = slice_of(n->name.ptr, n->name.len - rest.len);
    /* In `x IN system.processes`, the table is a plain identifier. */
    bool table = slice_eq(n->kind, SLICE("TableIdentifier")) ||
                 (slice_eq(n->kind, SLICE("Identifier")) && slice_eq(database, SLICE("system")));
    bool of_views = slice_starts(database, slice_cstr(views)) &&
                    (database.len == strlen(views) ||
                     slice_eq(slice_from(database, strlen(views)), SLICE(PROPERTY_SUFFIX)));

    return !table || rest.len == 0 || of_views ||
           is_among(n->name, system_tables, COUNT(system_tables), false) ||
           (slice_eq(n->kind, SLICE("Identifier")) &&
            is_among(n->name, their_columns, COUNT(their_columns), true));
}

bool gate_tables(struct slice tree, const char *views, char reason[GATE_REASON_BYTES])
{
    while (tree.len != 0) {
        struct slice rest = find(tree, "\n");
        struct node n;

        node_read(slice_of(tree.ptr, tree.len - rest.len), &n);
        if (!table_passes(&n, views)) {
            return refuse(reason, "this table is not available: ", n.name);
        }
        tree = rest.len != 0 ? slice_from(rest, 1) : rest;
    }
    return true;
}
