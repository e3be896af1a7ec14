/* An offset is taken off the text, and the rest is read as strictly as an occurred_at. */
#include "base/time_input.h"

#include <stdio.h>

#define DATE_LEN       10 /* YYYY-MM-DD */
#define SECONDS_LEN    19 /* YYYY-MM-DDTHH:MM:SS */
#define OFFSET_LEN     6  /* +HH:MM */
#define YEAR_1_SECONDS INT64_C(-62135596800)

/* Removes "Z" or an offset such as "+01:00" from the end of a time. */
static bool take_offset(struct slice *time, int64_t *offset_ms)
{
    char text[TIMEFMT_MS_LEN + 1];
    uint64_t ms = 0;
    const char *offset = time->ptr + time->len - OFFSET_LEN;

    if (offset[OFFSET_LEN - 1] == 'Z') {
        time->len--;
        return true;
    }
    (void)snprintf(text, sizeof text, "1970-01-01T%.5s:00.000Z", offset + 1);
    bool valid = (*offset == '+' || *offset == '-') && timefmt_parse_ms(slice_cstr(text), &ms);
    *offset_ms = *offset == '-' ? -(int64_t)ms : (int64_t)ms;
    time->len -= OFFSET_LEN;
    return valid;
}

/* Databases put a space before the time, and write an offset as +HH or +HHMM. */
static bool respell(struct slice text, char *out, size_t size)
{
    size_t sign = SECONDS_LEN;

    if (text.len > SECONDS_LEN && text.ptr[DATE_LEN] == ' ' && text.ptr[text.len - 1] == 'Z') {
        int n = snprintf(out, size, "%.*s+00:00", (int)text.len - 1, text.ptr);

        out[DATE_LEN] = 'T';
        return (size_t)n == text.len - 1 + OFFSET_LEN && (size_t)n < size;
    }
    while (sign < text.len && text.ptr[sign] != '+' && text.ptr[sign] != '-') {
        sign++;
    }
    size_t offset_len = sign < text.len ? text.len - sign : 0;
    if (offset_len != strlen("+HH") && offset_len != strlen("+HHMM") &&
        !(offset_len == OFFSET_LEN && text.ptr[sign + 3] == ':')) {
        return false;
    }
    int n = snprintf(out, size, "%.*s:%.2s", (int)sign + 3, text.ptr,
                     offset_len == strlen("+HH") ? "00" : text.ptr + text.len - 2);
    out[DATE_LEN] = out[DATE_LEN] == ' ' ? 'T' : out[DATE_LEN];
    return (size_t)n == sign + OFFSET_LEN && (size_t)n < size;
}

bool time_input_parse(struct slice text, struct instant *out)
{
    char utc[48], respelled[48] = "";
    int64_t offset_ms = 0;
    bool is_date = text.len == DATE_LEN;

    if (respell(text, respelled, sizeof respelled)) {
        text = slice_cstr(respelled);
    }
    if (!is_date && (text.len <= SECONDS_LEN || text.len > 40 || !take_offset(&text, &offset_ms))) {
        return false;
    }
    (void)snprintf(utc, sizeof utc, "%.*s%sZ", (int)text.len, text.ptr, is_date ? "T00:00:00" : "");
    if (memchr(text.ptr, '\0', text.len) != NULL || !timefmt_parse_instant(slice_cstr(utc), out)) {
        return false;
    }
    out->seconds -= offset_ms / 1000;
    return true;
}

uint64_t time_input_observed_ms(struct instant time)
{
    int64_t signed_ms = time.seconds * 1000 + (time.nanoseconds + 999999) / 1000000;
    uint64_t ms = signed_ms > 0 ? (uint64_t)signed_ms : 0;

    return ms < TIMEFMT_MS_END ? ms : TIMEFMT_MS_END - 1;
}

bool time_input_to_utc(struct slice text, char out[TIME_INPUT_UTC_MAX + 1])
{
    struct instant time;
    char respelled[48] = "", seconds[TIMEFMT_US_LEN + 1];

    if (!respell(text, respelled, sizeof respelled)) {
        return false;
    }
    text = slice_cstr(respelled);
    if (text.ptr[text.len - 1] == 'Z' || !time_input_parse(text, &time) ||
        time.seconds < YEAR_1_SECONDS || time.seconds >= (int64_t)(TIMEFMT_MS_END / 1000)) {
        return false;
    }
    timefmt_us(seconds, time.seconds * 1000000);
    return snprintf(out, TIME_INPUT_UTC_MAX + 1, "%.*s%.*sZ", SECONDS_LEN, seconds,
                    (int)(text.len - SECONDS_LEN - OFFSET_LEN),
                    text.ptr + SECONDS_LEN) <= TIME_INPUT_UTC_MAX;
}
