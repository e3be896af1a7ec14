/* person_reader: finds the persons of many distinct IDs on a read-only connection. */
#ifndef STORE_PERSON_READER_H
#define STORE_PERSON_READER_H

#include "store/persons/persons.h"

struct person_reader {
    struct uuid uuid;         /* these four are the result of person_reader_find */
    struct buf properties;    /* a JSON object */
    bool is_anonymous_id;     /* an identify call has claimed the ID for the person */
    bool alias_only;          /* as in struct person */
    const char *const *names; /* of the wanted properties; ends with NULL */
    int64_t project;
    struct sqlite3_stmt *lookup;
    struct buf recent; /* the IDs that person_id_index may lack, sorted by hash */
};

/* Begins a read transaction, which lasts until `db` is closed. Close the reader before that,
 * also after an error. */
int person_reader_open(struct person_reader *out, struct sqlite3 *db, int64_t project,
                       const char *const *names, struct err *e) MUST_CHECK;
/* `hash` is from person_id_hash. An ID without a stored person has it as UUID, and no values. */
int person_reader_find(struct person_reader *reader, const struct uuid *hash,
                       struct err *e) MUST_CHECK;
void person_reader_close(struct person_reader *reader);

#endif
