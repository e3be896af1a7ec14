/* question: lets a person at a terminal stop a command, without blocking an unattended one. */
#ifndef TERM_QUESTION_H
#define TERM_QUESTION_H

#include <stdbool.h>

/* Returns false only if the answer is no. Waits for at most `seconds`. It asks only if standard
 * input and standard error are terminals, and the command is not a background job. */
bool question_continue(const char *verb, const char *question, unsigned seconds);

#endif
