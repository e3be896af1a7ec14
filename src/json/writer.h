/* writer: builds JSON objects and arrays in a buffer.
 *
 * Each function appends one member, or one array element when name is NULL, with a comma where one
 * is needed. Check the buffer's `failed` once, at the end. */
#ifndef JSON_WRITER_H
#define JSON_WRITER_H

#include "json/write.h"

void jw_object(struct buf *b, const char *name);
void jw_end_object(struct buf *b);
void jw_array(struct buf *b, const char *name);
void jw_end_array(struct buf *b);
void jw_raw(struct buf *b, const char *name, struct slice json); /* json must be valid */
void jw_text(struct buf *b, const char *name, struct slice text);
void jw_cstr(struct buf *b, const char *name, const char *text); /* NULL gives null */
void jw_uint(struct buf *b, const char *name, uint64_t value);
void jw_bool(struct buf *b, const char *name, bool value);
void jw_id(struct buf *b, const char *name, int64_t id); /* a decimal string */
/* RFC 3339 with milliseconds; null for 0 and for times after the year 9999. */
void jw_time(struct buf *b, const char *name, int64_t ms);
/* An array of the words in text, which commas or spaces separate. */
void jw_words(struct buf *b, const char *name, const char *text);

#endif
