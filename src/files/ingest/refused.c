/* With more projects than entries, the one whose latest refusal is oldest is forgotten. */
#include "files/ingest/refused.h"

#include <stdio.h>

#include "base/thread.h"
#include "os/os.h"

constexpr unsigned PROJECTS_MAX = 256;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct refused_uploads entries[PROJECTS_MAX];

/* The project's entry, or else the one to reuse. */
static struct refused_uploads *entry_for(int64_t project)
{
    struct refused_uploads *oldest = entries;

    for (struct refused_uploads *entry = entries; entry < entries + PROJECTS_MAX; entry++) {
        if (entry->project == project) {
            return entry;
        }
        oldest = entry->latest_ms < oldest->latest_ms ? entry : oldest;
    }
    return oldest;
}

void refused_uploads_add(int64_t project, const char *reason)
{
    mutex_lock(&lock);
    struct refused_uploads *entry = entry_for(project);
    entry->count = entry->project == project ? entry->count + 1 : 1;
    entry->project = project;
    entry->latest_ms = os_clock_real_ms();
    (void)snprintf(entry->reason, sizeof entry->reason, "%s", reason);
    mutex_unlock(&lock);
}

struct refused_uploads refused_uploads_of(int64_t project)
{
    mutex_lock(&lock);
    struct refused_uploads found = *entry_for(project);
    mutex_unlock(&lock);
    return found.project == project ? found : (struct refused_uploads){};
}
