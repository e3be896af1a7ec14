/* The guesses of display.h in C. derived.c gives the same ones to SQL. */
#include "events/schema/display.h"

#include <pthread.h>
#include <regex.h>

#include "base/ensure.h"
#include "store/persons/persons.h"
#include "json/read.h"

#define LISTED(key) key,
const char *const display_name_keys[] = {NAME_KEYS(LISTED) nullptr};
const char *const display_email_keys[] = {EMAIL_KEYS(LISTED) nullptr};
const char *const display_keys[] = {NAME_KEYS(LISTED) EMAIL_KEYS(LISTED) nullptr};

static regex_t device_pattern;

static void compile_pattern()
{
    ensure(regcomp(&device_pattern, DEVICE_ID_PATTERN, REG_EXTENDED | REG_NOSUB) == 0);
}

bool display_is_device_id(struct slice id)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    char text[PERSON_ID_BYTES_MAX + 1];

    /* A person can have thousands of daily IDs, so they skip the slower pattern. */
    if (person_id_is_daily(id)) {
        return true;
    }
    if (id.len == 0 || id.len >= sizeof text || memchr(id.ptr, '\0', id.len) != nullptr) {
        return false;
    }
    memcpy(text, id.ptr, id.len);
    text[id.len] = '\0';
    ensure(pthread_once(&once, compile_pattern) == 0);
    return regexec(&device_pattern, text, 0, nullptr, 0) == 0;
}

struct slice display_detail(struct slice properties, const char *const *keys, size_t bytes_max)
{
    for (struct slice value; *keys != nullptr; keys++) {
        if (json_member(properties, slice_cstr(*keys), &value) &&
            json_type_of(value) == JSON_STRING && value.len > 2 && value.len <= bytes_max) {
            return value;
        }
    }
    return SLICE("\"\"");
}
