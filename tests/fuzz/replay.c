/* Runs a fuzz target once on each file named, so that a corpus can be replayed without a separate
 * libFuzzer build. */
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerInitialize(int *argc, char ***argv) __attribute__((weak));

static int replay(FILE *file)
{
    struct stat info;
    if (fstat(fileno(file), &info) != 0) {
        return -1;
    }
    /* The exact size, so that ASan detects a read past the end. */
    size_t size = (size_t)info.st_size;
    uint8_t *data = malloc(size);
    int result = data != NULL && fread(data, 1, size, file) == size ? 0 : -1;
    if (result == 0) {
        (void)LLVMFuzzerTestOneInput(data, size);
    }
    free(data);
    return result;
}

int main(int argc, char **argv)
{
    if (LLVMFuzzerInitialize != NULL) {
        (void)LLVMFuzzerInitialize(&argc, &argv);
    }
    for (int i = 1; i < argc; i++) {
        (void)fprintf(stderr, "%s\n", argv[i]);
        FILE *file = fopen(argv[i], "rb");
        if (file == NULL) {
            perror(argv[i]);
            return 1;
        }
        int result = replay(file);
        if (fclose(file) != 0 || result != 0) {
            perror(argv[i]);
            return 1;
        }
    }
    return 0;
}
