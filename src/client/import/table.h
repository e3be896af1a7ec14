/* Finds the header of a CSV file, recognises its format, and converts the rows below it. */
#ifndef CLIENT_IMPORT_TABLE_H
#define CLIENT_IMPORT_TABLE_H

#include "client/import/convert.h"
#include "client/import/marks.h"

struct import_column {
    struct slice name; /* as in the header, but with a NUL after it */
    struct slice path; /* its place in the event, for import_columns; empty for none */
    size_t index;      /* in the row */
    int role;          /* defined by the format */
    bool is_id;
};

/* Set the first three fields and zero the others. */
struct import_table {
    const char *id_name; /* the column that --id names, or NULL */
    /* As import_marks_of. It is called only for a number that does not speak for itself. */
    const struct import_numbers *(*numbers_of)(void *ctx, const struct import_column *column);
    void *ctx;
    size_t id_index;     /* its place in the row; SIZE_MAX if the header lacks it */
    const char *format;  /* NULL until the header is found */
    const char *problem; /* what the file is, if it cannot be imported */
    const char *warning; /* the latest; the caller prints and clears it */
    const char *missing; /* a column that the likeliest header so far lacks */
    /* NULL if the format's rows are left out. */
    const char *(*convert)(struct import_table *, const struct import_row *, struct import_line *);
    size_t count, time_index;
    int64_t time_us;      /* of the row that is being converted */
    bool is_posthogs_own; /* it has columns that only PostHog writes, so its times are UTC */
    bool is_posthog, warned_of_zeros, warned_of_numbers;
    struct buf names, paths, escaped;
    char message[300], guess[300];
    struct import_column column[IMPORT_COLUMNS_MAX];
    const struct import_column *filled[IMPORT_COLUMNS_MAX]; /* scratch for import_columns */
};

/* Returns NULL, or why the row is invalid. `out` stays empty for a title or a header. */
const char *import_table_add(struct import_table *t, const struct import_row *row,
                             struct import_line *out);
/* Sets t->problem if there was no header. */
void import_table_end(struct import_table *t);
void import_table_free(struct import_table *t);

/* For the formats. Letter case does not matter, and a space matches an underscore. */
bool import_table_is(struct slice name, const char *wanted);
const struct import_column *import_table_find(const struct import_table *t, const char *name);
/* Each sets t->format if the columns are those of its format. */
void import_umami_start(struct import_table *t);
void import_columns_start(struct import_table *t);

#endif
