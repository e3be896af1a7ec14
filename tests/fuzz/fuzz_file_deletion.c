/* The input is a deletion's marker. One that is accepted names its own file, and a package whose ID
 * is safe in a path. */
#include "base/ensure.h"
#include "files/package/file_deletion.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const char id[] = "0123456789abcdef0123456789abcdef";
    struct file_deletion deletion;
    struct err e = {0};
    int r = file_deletion_parse(slice_of(data, size), id, &deletion, &e);

    ensure((r == ERR_NOT_FOUND) == (size == 0));
    if (r == 0) {
        ensure(strcmp(deletion.object_id, id) == 0);
        ensure(strlen(deletion.package_id) == DELIVERY_PACKAGE_LEN);
        ensure(strpbrk(deletion.package_id, "./") == NULL);
    }
    return 0;
}
