/* A masked value is lost for good, so the less a name proves, the more random a value must be. */
#include "events/ingest/secrets.h"

#include "base/hash.h"
#include "base/text.h"

static constexpr size_t CODE_CHARS_MIN = 4;
static constexpr size_t PIN_DIGITS_MAX = 8;
static constexpr size_t POSTAL_CODE_DIGITS = 6;
static constexpr size_t WIDTH_DIGITS_MAX = 4;
static constexpr size_t PASSWORD_CHARS_MIN = 6;
static constexpr size_t TOKEN_DIGITS_MIN = 6;
static constexpr size_t TOKEN_CHARS_MIN = 8;
static constexpr size_t RANDOM_CHARS_MIN = 16;
static constexpr size_t COUPON_CHARS_MAX = 24;
/* The longest runs in words. */
static constexpr size_t CONSONANTS_MAX = 4;
static constexpr size_t DIGITS_MAX = 8;
static constexpr size_t ACRONYM_MAX = 4;
static constexpr size_t YEAR_DIGITS = 4;

/* ---- names ---- */

/* Removes `ending`, in any letter case, if the text has it. */
static bool cut_ending(struct slice *text, const char *ending)
{
    size_t n = strlen(ending);
    bool found =
        text->len >= n && slice_eq_fold(slice_from(*text, text->len - n), slice_of(ending, n));

    text->len -= found ? n : 0;
    return found;
}

/* `endings` ends with a null pointer. */
static bool cut_any_ending(struct slice *text, const char *const *endings)
{
    while (*endings != nullptr && !cut_ending(text, *endings)) {
        endings++;
    }
    return *endings != nullptr;
}

#define WORDS(...) ((const char *const[]){__VA_ARGS__, nullptr})

static bool mentions_password(struct slice name)
{
    for (; name.len >= strlen("pwd"); name.len--) {
        int last = ascii_lower(name.ptr[name.len - 1]);

        if ((last == 'w' && cut_ending(&name, "passw")) ||
            (last == 'd' && cut_ending(&name, "pwd"))) {
            return true;
        }
    }
    return false;
}

/* Removes what forms add to a field's name, as in password2 or user[password][first]. */
static struct slice field_stem(struct slice name)
{
    while (cut_any_ending(&name, WORDS("confirmation", "confirm", "repeat", "again", "verify",
                                       "new", "old", "current", "[first", "%5bfirst", "[second",
                                       "%5bsecond", "%5b", "%5d", "%255b", "%255d", "[", "]", "_",
                                       "-", ".", "1", "2"))) {
    }
    return name;
}

static bool names_password_field(struct slice stem)
{
    return cut_any_ending(&stem, WORDS("password", "passwort", "passwd", "pwd", "passphrase",
                                       "pass_phrase", "pass-phrase"));
}

/* For the word "pass": as in pass or new_pass2, but not in bypass or season_pass. */
static bool names_plain_field(struct slice stem, const char *word)
{
    return cut_ending(&stem, word) && field_stem(stem).len == 0;
}

/* Likewise, as in db_pass or user[pass]. */
static bool names_account_field(struct slice stem, const char *word)
{
    if (!cut_ending(&stem, word)) {
        return false;
    }
    struct slice name = field_stem(stem);
    return cut_any_ending(&name, WORDS("user", "login", "account", "admin", "db"));
}

/* As in verification_ or reset, but not in preset_. */
static bool ends_in_sign_in_word(struct slice text)
{
    (void)cut_any_ending(&text, WORDS("_", "-"));
    return !cut_ending(&text, "preset") &&
           cut_any_ending(&text, WORDS("verification", "verify", "confirmation", "activation",
                                       "access", "sms", "mfa", "2fa", "reset", "recovery", "login",
                                       "auth", "authorization"));
}

static bool names_sign_in_code(struct slice name)
{
    return cut_ending(&name, "code") && ends_in_sign_in_word(name);
}

#define PIN_CODE WORDS("pincode", "pin_code", "pin-code")

/* Whether the text before "pin" says that it is a secret, as card_ or reset does. */
static bool ends_in_pin_purpose(struct slice text)
{
    (void)cut_any_ending(&text, WORDS("_", "-"));
    return ends_in_sign_in_word(text) || cut_any_ending(&text, WORDS("card", "security"));
}

static bool names_pin(struct slice stem)
{
    return names_plain_field(stem, "pin") || names_account_field(stem, "pin") ||
           (cut_ending(&stem, "pin") && ends_in_pin_purpose(stem));
}

/* As in pincode, user[pin_code] or cardPinCode, but not in delivery_pincode. */
static bool names_pin_code(struct slice stem)
{
    return cut_any_ending(&stem, PIN_CODE) &&
           (names_plain_field(stem, "") || names_account_field(stem, "") ||
            ends_in_pin_purpose(stem));
}

/* As in totp, otpCode or user[otp_attempt]. */
static bool names_one_time_password(struct slice name)
{
    if (names_sign_in_code(name) || cut_ending(&name, "passcode")) {
        return true;
    }
    (void)cut_any_ending(&name, WORDS("code", "attempt"));
    name = field_stem(name);
    return cut_ending(&name, "otp");
}

static struct slice without_bracket(struct slice name)
{
    (void)cut_any_ending(&name, WORDS("[]", "%5b%5d", "%255b%255d"));
    (void)cut_any_ending(&name, WORDS("]", "%5d", "%255d"));
    return name;
}

enum secret_kind secret_kind_of(struct slice name)
{
    if (name.len < strlen("pw")) {
        return SECRET_NONE;
    }
    name = without_bracket(name);
    if (slice_eq_fold(name, SLICE("token"))) {
        return SECRET_TOKEN_OR_WORD;
    }
    if (cut_any_ending(&name, WORDS("token", "token_hash", "secret", "jwt"))) {
        return SECRET_TOKEN;
    }
    const struct slice stem = field_stem(name);
    if (names_password_field(stem) || names_account_field(stem, "pass") ||
        names_account_field(stem, "pw")) {
        return SECRET_PASSWORD;
    }
    if (mentions_password(name)) {
        return SECRET_ABOUT_PASSWORD;
    }
    if (names_plain_field(stem, "pass") || names_plain_field(stem, "pw")) {
        return SECRET_PASSWORD_OR_TICKET;
    }
    if (names_pin_code(stem)) {
        return SECRET_CODE;
    }
    if (names_one_time_password(name) || names_pin(stem)) {
        return SECRET_ONE_TIME_PASSWORD;
    }
    if (cut_any_ending(&name, WORDS("signature", "sig"))) {
        return SECRET_SIGNATURE;
    }
    return cut_any_ending(&name, WORDS("key", "code")) ? SECRET_CODE : SECRET_NONE;
}

bool secret_has_any_characters(enum secret_kind kind)
{
    return kind != SECRET_SIGNATURE && kind != SECRET_CODE;
}

/* ---- values ---- */

enum character : unsigned char { SMALL, CAPITAL, DIGIT, SEPARATOR, OTHER, CHARACTER_KINDS };

/* A value, split into words and numbers at separators and at the capitals of camel case. */
struct shape {
    size_t length, count[CHARACTER_KINDS];
    size_t words, numbers, vowels, rare_letters;
    bool is_hexadecimal;
    bool has_odd_run;    /* of consonants, of digits, or of capitals inside a name in camel case */
    bool has_symbol;     /* of those that passwords have, and prose seldom */
    bool has_odd_number; /* directly after a letter, or longer than a year */
};

static bool starts_with_symbol(struct slice text)
{
    int c = (unsigned char)text.ptr[0];

    if (c == '%' && text.len >= 3 && hex_digit(text.ptr[1]) >= 0 && hex_digit(text.ptr[2]) >= 0) {
        c = 16 * hex_digit(text.ptr[1]) + hex_digit(text.ptr[2]);
    }
    return memchr("!#$&*?@^", c, 8) != nullptr;
}

/* Removes the first character. An escape counts as one. */
static enum character take_character(struct slice *text)
{
    char c = text->ptr[0];
    bool is_escape =
        c == '%' && text->len >= 3 && hex_digit(text->ptr[1]) >= 0 && hex_digit(text->ptr[2]) >= 0;
    bool is_space = slice_starts(*text, SLICE("%20"));

    *text = slice_from(*text, is_escape ? 3 : c == '\\' && text->len > 1 ? 2 : 1);
    return c >= 'a' && c <= 'z'                    ? SMALL
           : c >= 'A' && c <= 'Z'                  ? CAPITAL
           : c >= '0' && c <= '9'                  ? DIGIT
           : is_space || ascii_alnum_or(c, "_-.+") ? SEPARATOR
                                                   : OTHER;
}

static struct shape shape_of(struct slice value)
{
    struct shape s = {.is_hexadecimal = true};
    enum character previous = SEPARATOR, before_run = SEPARATOR;
    size_t run = 0, consonants = 0;

    for (; value.len > 0; s.length++) {
        s.has_symbol |= starts_with_symbol(value);
        int lower = ascii_lower(value.ptr[0]);
        enum character kind = take_character(&value);
        bool is_letter = kind <= CAPITAL,
             is_vowel = is_letter && strchr("aeiouy", lower) != nullptr;
        bool starts_word =
            is_letter && (previous > CAPITAL || (previous == SMALL && kind == CAPITAL) ||
                          (previous == CAPITAL && kind == SMALL && run > 1));

        before_run = kind == previous ? before_run : previous;
        run = kind == previous ? run + 1 : 1;
        consonants = !is_letter || is_vowel ? 0 : starts_word ? 1 : consonants + 1;
        s.count[kind]++;
        s.words += starts_word;
        s.numbers += kind == DIGIT && run == 1;
        s.vowels += is_vowel;
        s.rare_letters += is_letter && strchr("jqxz", lower) != nullptr;
        s.is_hexadecimal &= !is_letter || lower <= 'f';
        s.has_odd_run |= consonants > CONSONANTS_MAX || (kind == DIGIT && run > DIGITS_MAX) ||
                         (kind == CAPITAL && before_run == SMALL && run > ACRONYM_MAX);
        s.has_odd_number |= kind == DIGIT && (previous <= CAPITAL || run > YEAR_DIGITS);
        previous = kind;
    }
    return s;
}

/* Words have 3.5 letters on average or more, and a fifth of the letters are vowels. Random
 * text has more numbers, and more of the letters that languages seldom use. */
static bool is_words(const struct shape *s)
{
    size_t letters = s->count[SMALL] + s->count[CAPITAL];

    return !s->is_hexadecimal && !s->has_odd_run && s->count[OTHER] == 0 &&
           s->numbers <= (s->count[SEPARATOR] > 0 ? 2 : 1) && s->rare_letters <= 1 + letters / 20 &&
           2 * letters >= 7 * s->words && 5 * s->vowels >= letters;
}

static bool is_jumble(const struct shape *s)
{
    return s->length >= PASSWORD_CHARS_MIN && s->count[SEPARATOR] + s->count[OTHER] == 0 &&
           !is_words(s);
}

/* Says something about a password, as in show_password=1 or WordPress's password=changed. */
static bool is_flag(struct slice value)
{
    return cut_any_ending(&value, WORDS("true", "false", "yes", "no", "on", "off", "0", "1",
                                        "changed", "reset", "updated")) &&
           value.len == 0;
}

static bool is_token_of_digits(const struct shape *s)
{
    return s->length >= TOKEN_DIGITS_MIN && s->count[DIGIT] == s->length;
}

/* For a value of capitals and digits. Nothing else tells a coupon from a key in base32. */
static bool is_key_in_capitals(struct slice name, const struct shape *s)
{
    name = without_bracket(name);
    bool may_be_coupon =
        cut_ending(&name, "code") && s->length <= COUPON_CHARS_MAX && !s->is_hexadecimal;

    return s->length >= RANDOM_CHARS_MIN && !may_be_coupon && (s->count[DIGIT] > 0 || !is_words(s));
}

static bool is_pin(const struct shape *s)
{
    return s->count[DIGIT] == s->length && s->length >= CODE_CHARS_MIN &&
           s->length <= PIN_DIGITS_MAX;
}

/* India's postal codes are called PIN codes too. They have six digits, and none begins with 0. */
static bool is_secret_pin_code(struct slice stem, struct slice value, const struct shape *s)
{
    if (!is_pin(s) || !names_pin_code(stem)) {
        return false;
    }
    return s->length != POSTAL_CODE_DIGITS || value.ptr[0] == '0' ||
           (cut_any_ending(&stem, PIN_CODE) && ends_in_pin_purpose(stem));
}

/* For a short value of `pw`, such as 1280, 8.27, 300px or auto. */
static bool may_be_width(struct slice value, const struct shape *s)
{
    if (s->count[DIGIT] == s->length) {
        return s->length <= WIDTH_DIGITS_MAX && value.ptr[0] != '0';
    }
    (void)cut_any_ending(&value, WORDS("px", "auto"));
    const struct shape rest = shape_of(value);
    return rest.words == 0 && !rest.has_symbol;
}

bool secret_is_user_name(struct slice name, struct slice value)
{
    const struct shape s = shape_of(value);

    return cut_any_ending(&name, WORDS("user", "username", "user_name", "uname", "login")) &&
           name.len == 0 && s.count[DIGIT] < s.length && !is_flag(value);
}

bool secret_is_value(enum secret_kind kind, struct slice name, struct slice value)
{
    const struct shape s = shape_of(value);
    bool looks_random = s.length >= RANDOM_CHARS_MIN &&
                        (s.count[DIGIT] > 0 || (s.count[SMALL] > 0 && s.count[CAPITAL] > 0));

    switch (kind) {
    case SECRET_PASSWORD:
        return s.length > 0 && !is_flag(value);
    case SECRET_ABOUT_PASSWORD:
        return s.count[SMALL] + s.count[SEPARATOR] < s.length && !is_flag(value);
    case SECRET_PASSWORD_OR_TICKET:
        /* `pw` names no ticket, but a short value can be a page's width. */
        if (names_plain_field(field_stem(name), "pw")) {
            return s.length >= CODE_CHARS_MIN && !is_flag(value) &&
                   (s.length >= PASSWORD_CHARS_MIN || !may_be_width(value, &s));
        }
        return s.length >= PASSWORD_CHARS_MIN &&
               (s.has_symbol || s.has_odd_number ||
                (s.count[CAPITAL] > 1 && s.count[SMALL] > 0 && is_jumble(&s)));
    case SECRET_ONE_TIME_PASSWORD:
        /* `pin` also names a place on a map, or a picture by its long ID. */
        if (names_pin(field_stem(name))) {
            return is_pin(&s);
        }
        return s.length >= CODE_CHARS_MIN && (s.count[DIGIT] > 1 || is_jumble(&s) || looks_random);
    case SECRET_TOKEN:
        return s.length >= TOKEN_CHARS_MIN || is_token_of_digits(&s);
    case SECRET_TOKEN_OR_WORD:
        return looks_random || is_token_of_digits(&s) ||
               (s.length >= TOKEN_CHARS_MIN && (s.numbers > 0 || !is_words(&s)));
    case SECRET_SIGNATURE:
        return looks_random;
    case SECRET_CODE:
        if (is_secret_pin_code(field_stem(name), value, &s)) {
            return true;
        }
        return s.count[CAPITAL] + s.count[DIGIT] == s.length ? is_key_in_capitals(name, &s)
                                                             : looks_random && !is_words(&s);
    case SECRET_NONE:
        break;
    }
    return false;
}
