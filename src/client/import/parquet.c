/* One SELECT for each file, on an engine that runs in this process and has no tables. */
#include "client/import/parquet.h"

#include <stdio.h>
#include <stdlib.h>

#include "os/file.h"
#include "os/os.h"
#include "os/processor.h"

/* The file is named by its descriptor, because the engine would expand wildcards in a path and
 * take PostHog's suffix, as in .parquet.zst, for the compression of the whole file. Descriptors
 * are reused, so nothing may be cached by name. JSON columns stay text, which keeps them exact. */
#define SELECT_ROWS                                                                           \
    "SELECT %.100s FROM file('/proc/self/fd/%d', Parquet) SETTINGS"                           \
    " schema_inference_use_cache_for_file = 0, use_parquet_metadata_cache = 0,"               \
    " input_format_parquet_enable_json_parsing = 0, input_format_parquet_preserve_order = 1," \
    " max_threads = 1, max_parsing_threads = 1, output_format_parallel_formatting = 0,"       \
    " max_block_size = 1000, input_format_parquet_max_block_size = 1000,"                     \
    " input_format_parquet_memory_high_watermark = 67108864, max_memory_usage = 2147483648,"  \
    " date_time_output_format = 'iso', output_format_json_quote_64bit_integers = 0,"          \
    " output_format_json_escape_forward_slashes = 0"

/* The library that the operator has named, or nullptr. */
static const char *given_library(const struct import_parquet *p)
{
    const char *given = p->library != NULL ? p->library : getenv("TALLYMAN_ENGINE_LIBRARY");

    return given != nullptr && given[0] != '\0' ? given : nullptr;
}

static bool find_library(const struct import_parquet *p, char path[OS_PATH_BYTES])
{
    static const char *const places[] = {LIBRARY_BESIDE, LIBRARY_SYSTEM};
    const char *given = given_library(p);
    char folder[OS_PATH_BYTES];
    struct os_stat st;

    if (given != nullptr) {
        (void)snprintf(path, OS_PATH_BYTES, "%s", given);
        return os_stat(path, &st) == 0;
    }
    char *slash = os_program(folder, sizeof folder) == 0 ? strrchr(folder, '/') : NULL;
    for (size_t i = 0; slash != NULL && i < sizeof places / sizeof *places; i++) {
        *slash = '\0';
        if (path_join(path, folder, places[i], NULL) == 0 && os_stat(path, &st) == 0) {
            return true;
        }
    }
    return false;
}

static int start_engine(struct import_parquet *p, struct err *e)
{
    static char program[] = "tallyman";
    /* A file that cannot exist. Otherwise libchdb reads ./config.xml, or one in HOME or /etc. */
    static char no_config[] = "--config-file=/dev/null/config.xml";
    char *const options[] = {program, no_config, NULL};
    char path[OS_PATH_BYTES];
    bool found = find_library(p, path);
    const char *fault = library_processor_fault();

    /* Without AVX2, the pinned library would end this process by SIGILL. */
    if (fault != nullptr && (!found || processor_lacks_avx2()) && given_library(p) == nullptr) {
        return err_set(e, ERR_UNSUPPORTED, "%s. You can also import it from another machine",
                       fault);
    }
    if (!found) {
        return err_set(e, ERR_UNSUPPORTED,
                       "libchdb.so was not found; install the analytics engine (docs/install.md) "
                       "or pass --engine-library");
    }
    int r = library_load(path, e);
    return r != 0 ? r : library_open(&p->connection, options, e);
}

int import_parquet_read(struct import_parquet *p, int fd, const char *name, library_rows_fn *fn,
                        void *ctx, struct err *e)
{
    char sql[sizeof SELECT_ROWS + 128];
    struct err why = {0};
    int r = p->connection.handle == NULL ? start_engine(p, &why) : 0;

    (void)snprintf(sql, sizeof sql, SELECT_ROWS, p->columns != NULL ? p->columns : "*", fd);
    r = r != 0 ? r : library_stream(&p->connection, sql, "JSONEachRow", fn, ctx, &why);
    return r == 0 ? 0 : err_set(e, r, "cannot read the Parquet file %.200s: %s", name, why.text);
}

void import_parquet_close(struct import_parquet *p)
{
    library_close(&p->connection);
}
