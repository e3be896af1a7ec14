/* Only a text that is no valid key costs a scan of all keys. */
#include "store/projects/limited_keys.h"

#include <string.h>

#include "store/projects/control_memory.h"

bool control_is_limited_key(const struct control *c, struct slice text)
{
    const struct key *key = control_key(c, text, NULL);
    uint8_t hash[SHA256_LEN];

    if (key != NULL) {
        return key->sources != NULL;
    }
    sha256_once(text, hash);
    for (size_t i = 0; i < c->now.key_count; i++) { /* a revoked key has no slot */
        const struct control_key_entry *k = &c->now.key[i];

        if (k->key.sources != NULL && memcmp(k->hash, hash, SHA256_LEN) == 0) {
            return true;
        }
    }
    return false;
}
