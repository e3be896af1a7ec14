/* internet_archive_keys: the key file. It is an ia.ini with `access` and `secret` in its [s3]
 * section, or two lines: the access key, the secret. Surrounding blanks and trailing empty lines
 * are ignored. Anything else is refused, because a misread key looks like a revoked one and stops
 * every delivery that uses it.
 *
 * The keys never leave the process but in the Archive's requests: no text of ours has them. */
#include "files/target/internet_archive_internal.h"

int archive_keys_read(const char *path, struct archive_keys *out, bool *open_to_others,
                      struct err *e)
{
    return key_file_read(path, &key_file_archive, out, open_to_others, e);
}
