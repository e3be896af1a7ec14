/* question: asks the server about up to a thousand files, and gives each its verdict.
 *
 * With --verified, the server also looks at the destination, unless it has since the job began. */
#ifndef CLIENT_PUT_QUESTION_H
#define CLIENT_PUT_QUESTION_H

#include "client/put/job.h"
#include "os/os.h"

constexpr size_t PUT_QUESTION_MAX = 1000; /* the server's limit */
/* For this long, a delivery or a lookup shows that the destination has the file. */
constexpr uint64_t PUT_PRESENT_AGE_NS = 600 * NS_PER_S;

/* Zeroed but for `by_name`. Every file has its checksum, and by ID its object ID. */
struct put_question {
    bool by_name;
    size_t count;
    struct put_file *files[PUT_QUESTION_MAX];
    /* private */
    struct buf json, response;
    struct client *client;
    pthread_t thread;
    bool running;
};

/* Optional: sends it on a thread of its own, once. */
void put_question_start(const struct put_job *j, struct put_question *q);
/* Waits for the answer, asks again as needed, and empties the question. If the server cannot be
 * asked, the verdict is PUT_SEND by name, and PUT_UNTRIED by ID. */
void put_question_finish(struct put_job *j, struct put_question *q);
void put_question_free(struct put_question *q);

#endif
