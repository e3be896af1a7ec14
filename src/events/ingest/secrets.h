/* Decides from a URL parameter's name and value whether it holds a secret. Both are given as they
 * are written in JSON, with their percent escapes. Each function takes linear time. */
#ifndef INGEST_SECRETS_H
#define INGEST_SECRETS_H

#include "base/slice.h"

/* What a name says about its value. docs/reference/capture-api.md has the rules. */
enum secret_kind : unsigned char {
    SECRET_NONE,
    SECRET_PASSWORD,
    SECRET_ABOUT_PASSWORD,     /* such as password_reset or passwordInput */
    SECRET_PASSWORD_OR_TICKET, /* `pass`, and `pw` */
    SECRET_ONE_TIME_PASSWORD,  /* also `pin` */
    SECRET_TOKEN,
    SECRET_TOKEN_OR_WORD, /* `token` also names a currency or a state */
    SECRET_SIGNATURE,
    SECRET_CODE, /* or a coupon, or a key to sort by */
};

enum secret_kind secret_kind_of(struct slice name);
/* Otherwise the value ends at the first character that base64 and percent escapes lack. */
bool secret_has_any_characters(enum secret_kind kind);
/* Whether the parameter names a user, as a sign-in form does just before the password. */
bool secret_is_user_name(struct slice name, struct slice value);
bool secret_is_value(enum secret_kind kind, struct slice name, struct slice value);

#endif
