/* display: which ID, name and email address stand for a person. These are guesses from the form of
 * an ID and from the keys of a profile, so they never decide what is linked. */
#ifndef SCHEMA_DISPLAY_H
#define SCHEMA_DISPLAY_H

#include "base/slice.h"
#include "store/persons/link_expiry.h"

/* The IDs that SDKs give to devices: UUIDs, the longer form of older SDKs, and daily IDs. Amplitude
 * appends R or S on Android, and its older browser SDK uses 22 base64url characters. POSIX and
 * ClickHouse read this pattern alike. */
#define DEVICE_ID_PATTERN \
    "^([0-9a-fA-F]{8,}(-[0-9a-fA-F]+){4}[RS]?$|[0-9a-zA-Z_-]{22}$|" PERSON_DAILY_ID_PREFIX ")"

/* The first of these that holds a text counts. */
#define NAME_KEYS(X)  X("name") X("$name") X("Name")
#define EMAIL_KEYS(X) X("email") X("$email") X("Email")

/* Each ends with nullptr. The last has the keys of both. */
extern const char *const display_name_keys[], *const display_email_keys[], *const display_keys[];

bool display_is_device_id(struct slice id);
/* The JSON string that the first of `keys` holds in the object `properties`, or an empty one. A
 * text of over `bytes_max` is passed over. */
struct slice display_detail(struct slice properties, const char *const *keys, size_t bytes_max);

#endif
