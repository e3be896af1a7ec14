/* The list is a small array under one mutex, which is never held during a statement. */
#include "events/table/sessions/working_list.h"

#include "base/thread.h"
#include "os/os.h"

constexpr size_t SETS_MAX = 64;
constexpr uint64_t UNUSED_NS = 3600 * NS_PER_S; /* after which a set is dropped */
constexpr uint64_t REFUSAL_NS = 600 * NS_PER_S;

static struct {
    pthread_mutex_t mutex;
    pthread_cond_t turn_ended;
    struct working_turn *turns; /* the latest first, including those that are waiting */
    struct working_set set[SETS_MAX];
    bool untidy;
} list = {.mutex = PTHREAD_MUTEX_INITIALIZER, .turn_ended = PTHREAD_COND_INITIALIZER};

#define FOR_EACH_SET(s) for (struct working_set *s = list.set; s < list.set + SETS_MAX; s++)

static bool must_wait(const struct working_turn *turn)
{
    const struct working_turn *earlier = turn->next;

    while (earlier != nullptr && strcmp(earlier->project, turn->project) != 0) {
        earlier = earlier->next;
    }
    return earlier != nullptr;
}

void working_list_begin(struct working_turn *turn)
{
    mutex_lock(&list.mutex);
    turn->next = list.turns;
    list.turns = turn;
    while (must_wait(turn)) {
        cond_wait(&list.turn_ended, &list.mutex);
    }
    mutex_unlock(&list.mutex);
}

void working_list_end(struct working_turn *turn)
{
    mutex_lock(&list.mutex);
    struct working_turn **link = &list.turns;
    while (*link != turn) {
        link = &(*link)->next;
    }
    *link = turn->next;
    cond_broadcast(&list.turn_ended);
    mutex_unlock(&list.mutex);
}

static void forget(struct working_set *set)
{
    list.untidy |= set->phase == SET_BUILDING || set->phase == SET_READY;
    *set = (struct working_set){};
}

static void lock_and_expire(void)
{
    uint64_t now_ns = os_clock_mono_ns();

    mutex_lock(&list.mutex);
    FOR_EACH_SET (set) {
        if (set->expires_ns <= now_ns) {
            forget(set);
        }
    }
}

static bool contains(const struct working_set *outer, const struct working_set *inner)
{
    return strcmp(outer->project, inner->project) == 0 && outer->since_s <= inner->since_s &&
           outer->until_s >= inner->until_s;
}

bool working_list_covers(const struct working_set *wanted)
{
    bool found = false;

    lock_and_expire();
    FOR_EACH_SET (set) {
        found |= set->phase == SET_READY && contains(set, wanted);
    }
    mutex_unlock(&list.mutex);
    return found;
}

bool working_list_refuses(const struct working_set *wanted)
{
    bool found = false;

    lock_and_expire();
    FOR_EACH_SET (set) {
        found |= set->phase == SET_REFUSED && contains(wanted, set);
    }
    mutex_unlock(&list.mutex);
    return found;
}

/* One that is up to date comes first, and then the smaller one. */
static bool is_better(const struct working_set *set, const struct working_set *other,
                      int64_t latest)
{
    bool current = set->state.latest == latest;

    return current != (other->state.latest == latest) ? current : set->bytes < other->bytes;
}

struct working_set working_list_find(const struct working_set *wanted)
{
    struct working_set *best = nullptr, found = {};

    lock_and_expire();
    FOR_EACH_SET (set) {
        if (set->phase != SET_READY || strcmp(set->project, wanted->project) != 0) {
            continue;
        }
        if (set->state.earlier != wanted->state.earlier) {
            forget(set);
        } else if (contains(set, wanted) &&
                   (best == nullptr || is_better(set, best, wanted->state.latest))) {
            best = set;
        }
    }
    if (best != nullptr) {
        best->expires_ns = os_clock_mono_ns() + UNUSED_NS;
        found = *best;
    }
    mutex_unlock(&list.mutex);
    return found;
}

/* Of those with at least that many bytes. A vacant place has expired long ago. */
static struct working_set *next_to_expire(uint64_t bytes_min)
{
    struct working_set *first = nullptr;

    FOR_EACH_SET (set) {
        if (set->bytes >= bytes_min && (first == nullptr || set->expires_ns < first->expires_ns)) {
            first = set;
        }
    }
    return first;
}

void working_list_add(struct working_set *set)
{
    lock_and_expire();
    struct working_set *place = next_to_expire(0);
    forget(place);
    set->phase = SET_BUILDING;
    set->expires_ns = os_clock_mono_ns() + UNUSED_NS;
    *place = *set;
    mutex_unlock(&list.mutex);
}

static struct working_set *find_number(uint64_t number)
{
    FOR_EACH_SET (set) {
        if (set->phase != SET_VACANT && set->source.number == number) {
            return set;
        }
    }
    return nullptr;
}

static void make_room(const struct working_set *added, uint64_t bytes_max)
{
    uint64_t bytes = added->bytes;

    FOR_EACH_SET (set) {
        if (set->phase == SET_READY && contains(added, set)) {
            forget(set);
        }
        bytes += set->bytes;
    }
    for (struct working_set *set; bytes > bytes_max && (set = next_to_expire(1)) != nullptr;) {
        bytes -= set->bytes;
        forget(set);
    }
}

bool working_list_finish(const struct working_set *set, uint64_t bytes_max)
{
    mutex_lock(&list.mutex);
    struct working_set *place = find_number(set->source.number);
    list.untidy |= place == nullptr || set->phase != SET_READY;
    if (place != nullptr && set->phase == SET_READY) {
        make_room(set, bytes_max);
        *place = *set;
    } else if (place != nullptr) {
        *place = set->phase == SET_REFUSED ? *set : (struct working_set){};
        place->bytes = 0;
        place->expires_ns = set->phase == SET_REFUSED ? os_clock_mono_ns() + REFUSAL_NS : 0;
    }
    mutex_unlock(&list.mutex);
    return place != nullptr;
}

bool working_list_has(uint64_t number)
{
    mutex_lock(&list.mutex);
    const struct working_set *set = find_number(number);
    bool listed = set != nullptr && set->phase != SET_REFUSED;
    mutex_unlock(&list.mutex);
    return listed;
}

void working_set_forget(const char *project)
{
    mutex_lock(&list.mutex);
    FOR_EACH_SET (set) {
        if (project == nullptr || strcmp(set->project, project) == 0) {
            forget(set);
        }
    }
    mutex_unlock(&list.mutex);
}

bool working_list_take_untidy(void)
{
    lock_and_expire();
    bool untidy = list.untidy;
    list.untidy = false;
    mutex_unlock(&list.mutex);
    return untidy;
}

void working_list_note_untidy(void)
{
    mutex_lock(&list.mutex);
    list.untidy = true;
    mutex_unlock(&list.mutex);
}
