/* With more projects than entries, the one whose latest refusal is oldest is forgotten. */
#include "files/ingest/refused.h"

#include <stdio.h>

#include "base/hash.h"
#include "base/thread.h"
#include "http/http.h"
#include "os/os.h"

constexpr unsigned PROJECTS_MAX = 256;
constexpr unsigned RECENT_MAX = 64;
constexpr uint64_t RETRY_NS = 30 * NS_PER_S; /* tus clients retry within a few seconds */

struct recent_refusal {
    uint32_t checksum;
    uint64_t until_ns;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct refused_uploads entries[PROJECTS_MAX];
static struct recent_refusal recent[RECENT_MAX];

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

static uint32_t checksum_of(int64_t project, const struct http_request *req)
{
    static const char *const names[] = {"upload-metadata", "upload-length", "authorization"};
    struct slice text = http_path(req);
    uint32_t checksum = crc32c(crc32c(0, &project, sizeof project), text.ptr, text.len);

    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (http_header(req, names[i], &text, &(unsigned){})) {
            checksum = crc32c(checksum, text.ptr, text.len);
        }
    }
    return checksum;
}

/* Also remembers the request. */
static bool is_retry(uint32_t checksum)
{
    uint64_t now_ns = os_clock_mono_ns();
    struct recent_refusal *at = recent;

    for (struct recent_refusal *each = recent;
         each < recent + RECENT_MAX && at->checksum != checksum; each++) {
        at = each->checksum == checksum || each->until_ns < at->until_ns ? each : at;
    }
    bool seen = at->checksum == checksum && now_ns < at->until_ns;

    *at = (struct recent_refusal){checksum, now_ns + RETRY_NS};
    return seen;
}

void refused_uploads_add(int64_t project, const struct http_request *req, const char *reason)
{
    uint32_t checksum = checksum_of(project, req);

    mutex_lock(&lock);
    struct refused_uploads *entry = entry_for(project);
    bool counts = !is_retry(checksum);
    entry->count = entry->project == project ? entry->count + counts : 1;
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
