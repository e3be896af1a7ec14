/* A cell is split into its digits and what surrounds them. Anything unknown there makes it text. */
#include "client/import/amount.h"

#include "base/text.h"
#include "client/import/cell.h"

#define DIGITS "0123456789"

constexpr size_t AMOUNT_BYTES_MAX = 48;

/* ---- the digits ---- */

struct plain_number {
    size_t len;                      /* 0: the digits are no number */
    char text[AMOUNT_BYTES_MAX + 1]; /* .50 gains a zero */
};

static bool has(struct slice text, char c)
{
    return memchr(text.ptr, c, text.len) != nullptr;
}

static bool take(struct slice *text, struct slice prefix)
{
    bool found = slice_starts(*text, prefix);

    *text = slice_from(*text, found ? prefix.len : 0);
    return found;
}

static bool take_space(struct slice *text)
{
    return take(text, SLICE(" ")) || take(text, SLICE("\u00a0")) || take(text, SLICE("\u202f"));
}

static bool take_separator(struct slice *text, char mark)
{
    return take(text, mark == '.' ? SLICE(",") : SLICE(".")) || take_space(text) ||
           take(text, SLICE("'")) || take(text, SLICE("’"));
}

static void move_digits(struct plain_number *n, struct slice *rest, size_t count)
{
    memcpy(n->text + n->len, rest->ptr, count);
    n->len += count;
    *rest = slice_from(*rest, count);
}

/* In India, all groups but the last have two digits. Without a sign, that looks like a list. */
static struct plain_number read_number(const struct import_amount *amount, char mark)
{
    struct plain_number n = {};
    struct slice rest = amount->digits;
    size_t lead = import_cell_span(rest, DIGITS), group = 3;
    size_t group_min = mark == '.' && amount->currency.len > 0 ? 2 : 3;

    move_digits(&n, &rest, lead);
    if (lead == 0) {
        n.text[n.len++] = '0';
    }
    while (lead > 0 && lead <= 3 && take_separator(&rest, mark)) {
        group = import_cell_span(rest, DIGITS);
        if (group < group_min || group > 3) {
            return (struct plain_number){};
        }
        move_digits(&n, &rest, group);
    }
    if (take(&rest, slice_of(&mark, 1))) {
        n.text[n.len++] = '.';
        move_digits(&n, &rest, import_cell_span(rest, DIGITS));
    }
    bool fits = group == 3 && rest.len == 0 && import_cell_is_number(slice_of(n.text, n.len));
    return fits ? n : (struct plain_number){};
}

static bool is_ip_address(struct slice digits)
{
    size_t points = 0;

    for (size_t i = 0; i < digits.len; i++) {
        points += digits.ptr[i] == '.';
        if (digits.ptr[i] == '.' && slice_cmp(slice_from(digits, i + 1), SLICE("256")) >= 0) {
            return false;
        }
    }
    return points == 3 && !has(digits, ',');
}

/* ---- what surrounds them ---- */

/* The signs from U+20A0 to U+20BF, such as € and ₹. */
static bool is_currency_symbol(struct slice text)
{
    return text.len >= 3 && slice_starts(text, SLICE("\xe2\x82")) && (uint8_t)text.ptr[2] >= 0xa0;
}

/* `apart`: a space lies between the word and the digits. EUR5 is more likely a coupon. */
static bool is_currency(struct slice sign, bool apart)
{
    static const char *const signs[] = {"$",   "£",   "¥",  "￥",  "฿",   "円", "元",
                                        "US$", "CA$", "C$", "AU$", "A$",  "R$", "NZ$",
                                        "HK$", "MX$", "S$", "NT$", "CN¥", "JP¥"};
    static const char *const words[] = {
        "kr",  "kr.", "zł",  "Kč",  "Ft",  "lei", "Rp",  "Rs",  "Rs.", "Fr.",  "USD", "EUR", "GBP",
        "CHF", "JPY", "CNY", "INR", "CAD", "AUD", "NZD", "BRL", "MXN", "SEK",  "NOK", "DKK", "PLN",
        "CZK", "HUF", "ZAR", "SGD", "HKD", "KRW", "TL",  "TRY", "руб", "руб.", "RUB", "грн", "UAH",
        "RON", "AED", "SAR", "ILS", "THB", "IDR", "VND", "RM",  "MYR", "TWD",  "ARS", "CLP", "NGN"};
    bool found = sign.len == 3 && is_currency_symbol(sign);

    for (size_t i = 0; !found && i < sizeof signs / sizeof *signs; i++) {
        found = slice_eq(sign, slice_cstr(signs[i]));
    }
    for (size_t i = 0; !found && apart && i < sizeof words / sizeof *words; i++) {
        found = slice_eq(sign, slice_cstr(words[i]));
    }
    return found;
}

static bool take_minus(struct slice *text)
{
    return take(text, SLICE("-")) || take(text, SLICE("\u2212")) || take(text, SLICE("\u2013"));
}

/* Takes text up to a space, a minus or a parenthesis. */
static struct slice take_word(struct slice *text)
{
    struct slice word = slice_of(text->ptr, 0);

    for (struct slice next = *text;
         next.len > 0 && next.ptr[0] != '(' && !take_space(&next) && !take_minus(&next);) {
        word.len++;
        next = *text = slice_from(*text, 1);
    }
    return word;
}

static bool has_cents(struct slice digits)
{
    return digits.len > 3 &&
           (digits.ptr[digits.len - 3] == '.' || digits.ptr[digits.len - 3] == ',');
}

/* Accounting programs write 20.25-. Without cents, that can be a range, or a price in Japan. */
static bool take_trailing_minus(struct slice digits, struct slice *after)
{
    return has_cents(digits) && take_minus(after);
}

/* A price without cents is 5,- in Germany and 5.- in Switzerland. Returns that mark, or 0. */
static char take_dash_for_cents(struct slice *after)
{
    struct slice rest = *after;
    const char mark = take(&rest, SLICE(",")) ? ',' : take(&rest, SLICE(".")) ? '.' : '\0';

    if (mark == '\0' ||
        !(take(&rest, SLICE("--")) || take(&rest, SLICE("\u2014")) || take_minus(&rest))) {
        return '\0';
    }
    *after = rest;
    return mark;
}

/* Whether the text ends with the mark of $.50 or ,50, and not with the point of Rs.50. */
static bool ends_in_decimal_mark(struct slice before)
{
    return before.len > 0 && has(SLICE(".,"), before.ptr[before.len - 1]) &&
           (before.len == 1 || !ascii_alnum_or(before.ptr[before.len - 2], ""));
}

/* Reads what stands before or after the digits: spaces, a sign, parentheses and one currency. */
static bool read_affixes(struct slice before, struct slice after, struct import_amount *out)
{
    bool is_enclosed = after.len > 0 && after.ptr[after.len - 1] == ')' && has(before, '(');
    bool has_plus = take(&before, SLICE("+")), is_prefix = false, apart = false;

    after.len -= is_enclosed;
    out->is_negative = !is_enclosed && take_trailing_minus(out->digits, &after);
    while (before.len > 0) {
        if (take_space(&before)) {
            apart = is_prefix;
        } else if (!out->is_negative &&
                   (is_enclosed ? take(&before, SLICE("(")) : take_minus(&before))) {
            out->is_negative = true;
        } else if (!is_prefix) {
            out->currency = take_word(&before);
            is_prefix = true;
        } else {
            return false;
        }
    }
    if (!is_prefix) {
        apart = take_space(&after);
        out->currency = after;
    } else if (after.len > 0) {
        return false;
    }
    if (has_plus && (out->is_negative || (out->currency.len == 0 && !has_cents(out->digits)))) {
        return false; /* +49 can begin a phone number */
    }
    return (out->currency.len == 0 ? !is_prefix : is_currency(out->currency, apart)) &&
           (out->is_negative || !is_enclosed);
}

/* ---- amounts ---- */

/* Where these signs stand before the digits, a comma before three digits separates thousands. */
static bool implies_point(const struct import_amount *amount)
{
    struct slice sign = amount->currency;

    if (slice_eq(sign, SLICE("円")) || slice_eq(sign, SLICE("元"))) { /* these follow them */
        return has(amount->digits, ',');
    }
    return sign.len > 0 && sign.ptr < amount->digits.ptr && has(amount->digits, ',') &&
           (slice_eq(sign, SLICE("$")) || slice_eq(sign, SLICE("£")) ||
            slice_eq(sign, SLICE("¥")) || slice_eq(sign, SLICE("￥")) ||
            slice_eq(sign, SLICE("₹")) || slice_eq(sign, SLICE("₩")));
}

bool import_amount_read(struct slice cell, struct import_amount *out)
{
    size_t start = 0, end = cell.len;

    if (cell.len > AMOUNT_BYTES_MAX) {
        return false;
    }
    while (start < end && (cell.ptr[start] < '0' || cell.ptr[start] > '9')) {
        start++;
    }
    while (end > start && (cell.ptr[end - 1] < '0' || cell.ptr[end - 1] > '9')) {
        end--;
    }
    start -= start < end && ends_in_decimal_mark(slice_of(cell.ptr, start));
    struct slice after = slice_from(cell, end);
    const char stated_mark = take_dash_for_cents(&after);

    *out = (struct import_amount){.digits = slice_of(cell.ptr + start, end - start)};
    if (start == end || !read_affixes(slice_of(cell.ptr, start), after, out)) {
        return false;
    }
    struct slice digits = out->digits;
    bool point = read_number(out, '.').len > 0, comma = read_number(out, ',').len > 0;
    bool is_bare = out->currency.len == 0;
    /* With a currency, 1.150.000 is no ID, so its separators show the other mark. */
    bool is_grouped = !is_bare && (has(digits, '.') || has(digits, ','));

    if (stated_mark != '\0') {
        out->mark = stated_mark;
        return !has(digits, stated_mark) && (stated_mark == ',' ? comma : point);
    }
    if (point && ((!comma && (has(digits, '.') || is_grouped)) || implies_point(out))) {
        out->mark = '.';
    } else if (comma && !point && (has(digits, ',') || is_grouped)) {
        out->mark = ',';
    }
    out->may_be_list = is_bare && import_cell_span(digits, DIGITS ",") == digits.len;
    out->may_be_a_code = is_bare && (has(digits, ' ') || has(cell, '(')) &&
                         import_cell_span(digits, DIGITS " ") == digits.len;
    return (point || comma) && !(is_bare && is_ip_address(digits));
}

bool import_amount_is_placeholder(struct slice cell)
{
    if (slice_eq_fold(cell, SLICE("n/a")) || slice_eq_fold(cell, SLICE("na")) ||
        slice_eq_fold(cell, SLICE("nan")) || slice_eq_fold(cell, SLICE("none")) ||
        slice_eq(cell, SLICE("\u2014"))) {
        return true;
    }
    struct slice sign = take_word(&cell);
    while (take_space(&cell)) {
    }
    if (!take_minus(&cell)) {
        return false;
    }
    while (take_space(&cell)) {
    }
    return sign.len > 0 ? cell.len == 0 && is_currency(sign, true)
                        : cell.len == 0 || is_currency(cell, true);
}

bool import_amount_put(struct buf *out, const struct import_amount *amount, char mark)
{
    if (mark == '\0' && (has(amount->digits, '.') || has(amount->digits, ','))) {
        return false;
    }
    const struct plain_number n = read_number(amount, mark == ',' ? ',' : '.');
    buf_put(out, "-", n.len > 0 && amount->is_negative);
    buf_put(out, n.text, n.len);
    return n.len > 0;
}
