/* attempts: a ring of the ids that were refused last, each with its time.
 *
 * It is searched from one end to the other: by a refusal, and by the cleaner for an upload that it
 * is about to remove. Strangers can push others' ids out with made-up ones; those uploads then
 * expire as if nobody had asked for them, which is all. */
#include "files/ingest/attempts.h"

#include <stdio.h>
#include <string.h>

#include "base/thread.h"
#include "os/os.h"

void attempts_init(struct attempts *t)
{
    mutex_init(&t->lock);
}

void attempts_destroy(struct attempts *t)
{
    mutex_destroy(&t->lock);
}

/* Its slot, or ATTEMPTS_MAX. Under the lock. */
static unsigned find(const struct attempts *t, const char *id)
{
    unsigned i = 0;
    while (i < ATTEMPTS_MAX &&
           (t->slot[i].at_ms == 0 || memcmp(t->slot[i].id, id, UPLOAD_ID_LEN) != 0)) {
        i++;
    }
    return i;
}

/* Returns its slot. Under the lock. */
static unsigned note(struct attempts *t, const char *id)
{
    unsigned i = find(t, id);
    if (i == ATTEMPTS_MAX) {
        i = t->next;
        t->next = (t->next + 1) % ATTEMPTS_MAX;
        memcpy(t->slot[i].id, id, UPLOAD_ID_LEN);
        t->slot[i].waiting = false;
    }
    t->slot[i].at_ms = (int64_t)os_clock_real_ms();
    return i;
}

void attempts_note(struct attempts *t, const char *id)
{
    mutex_lock(&t->lock);
    (void)note(t, id);
    mutex_unlock(&t->lock);
}

void attempts_note_part(struct attempts *t, const char *id, const char *address, bool complete)
{
    int64_t now_ms = (int64_t)os_clock_real_ms();
    mutex_lock(&t->lock);
    for (unsigned i = 0; i < ATTEMPTS_MAX; i++) {
        if (t->slot[i].waiting && strcmp(t->slot[i].address, address) == 0) {
            t->slot[i].at_ms = now_ms;
        }
    }
    if (complete) {
        unsigned i = note(t, id);
        t->slot[i].waiting = true;
        (void)snprintf(t->slot[i].address, HTTP_ADDRESS_MAX, "%s", address);
    }
    mutex_unlock(&t->lock);
}

bool attempts_is_waiting(struct attempts *t, const char *id, char address[HTTP_ADDRESS_MAX])
{
    mutex_lock(&t->lock);
    unsigned i = find(t, id);
    bool waiting = i < ATTEMPTS_MAX && t->slot[i].waiting;
    if (waiting) {
        memcpy(address, t->slot[i].address, HTTP_ADDRESS_MAX);
    }
    mutex_unlock(&t->lock);
    return waiting;
}

void attempts_end_waiting(struct attempts *t, const char *id)
{
    mutex_lock(&t->lock);
    unsigned i = find(t, id);
    if (i < ATTEMPTS_MAX) {
        t->slot[i].waiting = false;
    }
    mutex_unlock(&t->lock);
}

int64_t attempts_last_ms(struct attempts *t, const char *id)
{
    mutex_lock(&t->lock);
    unsigned i = find(t, id);
    int64_t at_ms = i == ATTEMPTS_MAX ? 0 : t->slot[i].at_ms;
    mutex_unlock(&t->lock);
    return at_ms;
}
