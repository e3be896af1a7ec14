/* Only yes and no are answers, because a key may have been pressed long before the question. */
#include "term/question.h"

#include <poll.h>
#include <unistd.h>

#include "base/text.h"
#include "os/os.h"
#include "term/output.h"

#define POLL_MS 200

/* Reading from its terminal would suspend a background job. */
static bool is_attended(void)
{
    pid_t foreground = tcgetpgrp(STDIN_FILENO);

    return output_is_terminal(STDIN_FILENO) && output_is_terminal(STDERR_FILENO) &&
           (foreground < 0 || foreground == getpgrp());
}

static bool is_answer(struct slice line, struct slice word)
{
    line = slice_trim(text_take_until(&line, '\n'));
    return slice_eq_fold(line, word) || slice_eq_fold(line, slice_of(word.ptr, 1));
}

bool question_continue(const char *verb, const char *question, unsigned seconds)
{
    uint64_t deadline_ns = os_clock_mono_ns() + seconds * NS_PER_S;

    if (!is_attended()) {
        return false;
    }
    output_error(verb, "%s Type yes or no (no after %u seconds):", question, seconds);
    while (os_clock_mono_ns() < deadline_ns && is_attended()) {
        struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};
        char text[256];

        if (os_poll(&input, 1, POLL_MS) <= 0) {
            continue;
        }
        ssize_t len = os_read(STDIN_FILENO, text, sizeof text);
        if (len <= 0 || is_answer(slice_of(text, (size_t)len), SLICE("no"))) {
            return false;
        }
        if (is_answer(slice_of(text, (size_t)len), SLICE("yes"))) {
            return true;
        }
        output_error(verb, "Type yes or no:");
    }
    output_error(verb, "no answer");
    return false;
}
