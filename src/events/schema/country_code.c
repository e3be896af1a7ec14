/* Country codes of ISO 3166. */
#include "events/schema/country_code.h"

bool country_parse(struct slice text, char out[COUNTRY_CODE_SIZE])
{
    char code[COUNTRY_CODE_SIZE] = "";

    if (text.len != 2 || slice_eq_fold(text, SLICE("XX")) || slice_eq_fold(text, SLICE("ZZ"))) {
        return false;
    }
    for (size_t i = 0; i < text.len; i++) {
        int letter = ascii_lower(text.ptr[i]);

        if (letter < 'a' || letter > 'z') {
            return false;
        }
        code[i] = (char)(letter - 'a' + 'A');
    }
    memcpy(out, code, sizeof code);
    return true;
}
