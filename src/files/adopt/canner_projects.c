/* An interrupted adoption leaves some files renamed. A new name is therefore never renamed again,
 * and a rename is accepted if either of its names occurs. */
#include "files/adopt/canner_projects.h"

#include "base/log.h"
#include "store/projects/project_id.h"

static bool has(const struct buf *names, struct slice name)
{
    for (size_t at = 0; at < names->len; at += strlen(names->ptr + at) + 1) {
        if (slice_eq(slice_cstr(names->ptr + at), name)) {
            return true;
        }
    }
    return false;
}

void canner_projects_add(struct buf *names, const char *name)
{
    if (name[0] != '\0' && !has(names, slice_cstr(name))) {
        buf_put(names, name, strlen(name) + 1);
    }
}

static const char *find_rename(const struct canner_options *o, struct slice name)
{
    for (unsigned i = 0; i < o->rename_count; i++) {
        if (slice_starts(slice_cstr(o->renames[i]), name) && o->renames[i][name.len] == '=') {
            return o->renames[i] + name.len + 1;
        }
    }
    return NULL;
}

const char *canner_projects_new_name(const struct canner_options *o, const char *name)
{
    const char *renamed = find_rename(o, slice_cstr(name));

    return renamed != NULL ? renamed : name;
}

static int check_rename(const struct buf *names, const struct canner_options *o, const char *rename,
                        struct err *e)
{
    struct slice from = slice_of(rename, strcspn(rename, "="));
    const char *to = rename + from.len + 1;
    struct err why = {0};

    if (rename[from.len] != '=') {
        (void)err_set(&why, ERR_USAGE, "expected OLD=NEW");
    } else if (find_rename(o, from) != to || find_rename(o, slice_cstr(to)) != NULL) {
        (void)err_set(&why, ERR_USAGE, "a project can be renamed only once");
    } else if (project_id_check(slice_cstr(to), &why) == 0 && !has(names, from) &&
               !has(names, slice_cstr(to))) {
        (void)err_set(&why, ERR_USAGE, "no file belongs to that project");
    }
    return why.code == 0 ? 0 : err_set(e, ERR_USAGE, "--rename %.140s: %.150s", rename, why.text);
}

int canner_projects_check(const struct buf *names, const struct canner_options *o, struct err *e)
{
    struct err why = {0};
    unsigned refused = 0;
    int r = names->failed ? err_set(e, ERR_NO_MEMORY, "there are too many projects") : 0;

    for (unsigned i = 0; r == 0 && i < o->rename_count; i++) {
        r = check_rename(names, o, o->renames[i], e);
    }
    for (size_t at = 0; r == 0 && at < names->len; at += strlen(names->ptr + at) + 1) {
        const char *name = names->ptr + at;
        if (project_id_check(slice_cstr(canner_projects_new_name(o, name)), &why) != 0) {
            log_line(LOG_ERROR, "adopt", "project %s: %s", name, why.text);
            refused++;
        }
    }
    return refused == 0 ? r
                        : err_set(e, ERR_REFUSED,
                                  "nothing was changed. Give each of these projects a new name "
                                  "with --rename OLD=NEW, and change it in their clients");
}
