/* question: lets a person at a terminal confirm a step, without blocking an unattended command. */
#ifndef TERM_QUESTION_H
#define TERM_QUESTION_H

#include <stdbool.h>

/* Returns true only if the answer is yes. Waits for at most `seconds`. It asks only if standard
 * input and standard error are terminals, and the command is not a background job. */
bool question_continue(const char *verb, const char *question, unsigned seconds);

#endif
