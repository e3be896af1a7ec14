/* A target is known by a hash of its absolute name. Links are not followed, because they may lead
 * nowhere while a disk is absent. */
#include "store/restore/backup_targets.h"

#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "os/file.h"
#include "json/field.h"

/* A failed target may have been given up for another. A daily job would have failed again. */
constexpr uint64_t FAILURE_LASTS_MS = UINT64_C(48) * 3600 * 1000;

/* Leaves out empty components and ".", so that a/b, ./a//b and a/b/ are equal. */
static uint32_t hash_components(const char *path)
{
    uint32_t hash = 0;

    for (size_t length; *(path += strspn(path, "/")) != '\0'; path += length) {
        length = strcspn(path, "/");
        if (length != 1 || path[0] != '.') {
            hash = crc32c(crc32c(hash, "/", 1), path, length);
        }
    }
    return hash;
}

static uint64_t key_of(const char *name)
{
    char absolute[OS_PATH_BYTES];
    struct err ignored;
    bool is_path = strstr(name, "://") == nullptr && path_absolute(absolute, name, &ignored) == 0;

    return UINT64_C(1) + hash_components(is_path ? absolute : name);
}

void backup_targets_read(struct slice record, struct backup_targets *out)
{
    struct slice array, item;
    struct json_iter it =
        json_iter_array(json_member(record, SLICE("targets"), &array) ? array : SLICE("[]"));

    *out = (struct backup_targets){};
    for (size_t i = 0; i < BACKUP_TARGETS_MAX && json_next_element(&it, &item); i++) {
        struct backup_target *target = &out->list[i];

        target->key = json_u64_or_zero(item, "key");
        if (json_member_text(item, SLICE("error"), target->error, sizeof target->error)) {
            target->failed_ms = json_u64_or_zero(item, "failed_ms");
        }
    }
}

void backup_targets_put(struct buf *out, const struct backup_targets *all)
{
    jw_array(out, "targets");
    for (size_t i = 0; i < BACKUP_TARGETS_MAX && all->list[i].key != 0; i++) {
        jw_object(out, nullptr);
        jw_uint(out, "key", all->list[i].key);
        if (all->list[i].failed_ms != 0) {
            jw_uint(out, "failed_ms", all->list[i].failed_ms);
            jw_cstr(out, "error", all->list[i].error);
        }
        jw_end_object(out);
    }
    jw_end_array(out);
}

void backup_targets_note_success(struct backup_targets *all, const char *name, uint64_t now_ms)
{
    uint64_t key = key_of(name);
    size_t at = 0;

    while (at < BACKUP_TARGETS_MAX - 1 && all->list[at].key != key) {
        at++;
    }
    memmove(all->list + 1, all->list, at * sizeof *all->list);
    all->list[0] = (struct backup_target){.key = key};
    for (size_t i = 1; i < BACKUP_TARGETS_MAX; i++) {
        if (now_ms >= all->list[i].failed_ms + FAILURE_LASTS_MS) {
            all->list[i].failed_ms = 0;
        }
    }
}

void backup_targets_note_failure(struct backup_targets *all, const char *name, const char *cause,
                                 uint64_t now_ms)
{
    uint64_t key = key_of(name);

    for (size_t i = 0; i < BACKUP_TARGETS_MAX; i++) {
        struct backup_target *target = &all->list[i];

        if (target->key == key) {
            target->failed_ms = now_ms;
            (void)snprintf(target->error, sizeof target->error, "to %.150s: %.340s", name, cause);
        }
    }
}

const char *backup_targets_error(const struct backup_targets *all)
{
    for (size_t i = 0; i < BACKUP_TARGETS_MAX; i++) {
        if (all->list[i].failed_ms != 0) {
            return all->list[i].error;
        }
    }
    return "";
}
