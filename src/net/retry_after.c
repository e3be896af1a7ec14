/* retry_after: both forms of the header (RFC 9110, section 10.2.3). */
#include "net/retry_after.h"

#include <curl/curl.h>

#define DIGITS_MAX 9
#define BLANKS     " \t\r\n"

bool retry_after_parse_ms(struct slice value, uint64_t now_ms, uint64_t *out)
{
    char text[40]; /* the longest form of a date has 33 characters */

    if (value.len == 0 || value.len >= sizeof text) {
        return false;
    }
    memcpy(text, value.ptr, value.len);
    text[value.len] = '\0';

    const char *start = text + strspn(text, BLANKS);
    const char *end = start + strspn(start, "0123456789");
    if (end > start && end - start <= DIGITS_MAX && end[strspn(end, BLANKS)] == '\0') {
        *out = 0;
        for (; start < end; start++) {
            *out = *out * 10 + (uint64_t)(*start - '0') * 1000;
        }
        return true;
    }
    /* libcurl would read some malformed numbers as dates. */
    bool number = text[strspn(text, BLANKS "0123456789+-.")] == '\0';
    time_t date = number ? -1 : curl_getdate(text, NULL);
    if (date < 0 || (uint64_t)date * 1000 <= now_ms) {
        return false;
    }
    *out = (uint64_t)date * 1000 - now_ms;
    return true;
}
