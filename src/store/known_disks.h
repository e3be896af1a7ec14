/* known_disks: notices that a backup directory or a file destination is not on a disk that lasts.
 *
 * While a disk is not mounted, its mount point shows the file system below. Two rules notice that,
 * and only DISK_OTHER notices a bind mount of such a mount point. Any thread may call; each call
 * blocks for as long as the directory's file system does. Paths are absolute and may be missing. */
#ifndef STORE_KNOWN_DISKS_H
#define STORE_KNOWN_DISKS_H

enum disk_finding : unsigned char {
    DISK_PRESENT,   /* also without a record, or if the directory cannot be examined */
    DISK_UNMOUNTED, /* it lies at or below a known mount point, where no file system begins now */
    DISK_OTHER,     /* it is empty or missing, and on another file system than at its last use */
};

#define DISK_OTHER_TEXT "is on another disk than at its last use, and holds nothing"
#define DISK_UNMOUNTED_TEXT \
    "is on another disk than at its last use, because nothing is mounted there"
#define DISK_REMEDY_TEXT "mount its disk, or if this is its new disk, create any file in it"
#define DISK_LAYER_TEXT                                                                     \
    "is in a container's own layer (an overlay), which is deleted with the container: use " \
    "a volume or a mounted folder of the host"

enum disk_finding known_disk_check(const char *data, const char *dir);
/* Whether `dir` is on an overlay and `data` is not. Data on an overlay is there on purpose. */
bool known_disk_is_layer(const char *data, const char *dir);
/* Records the file system that `dir` is on now. A failure stops no work: the next use retries. */
void known_disk_remember(const char *data, const char *dir);
/* For a destination that a command names: records it at its first use. If it has a record and holds
 * something, naming it again accepts that its mount point is gone. */
void known_disk_name(const char *data, const char *dir);

/* A destination has a second record: of the disk that has its delivered files. The first cannot
 * serve, because any use of the directory updates it. So before it does what known_disk_remember
 * does, this copies the first record if there is no second yet. */
void known_disk_remember_destination(const char *data, const char *dir);

struct disk_sighting {
    char record[160]; /* what known_disk_settle writes; "" if there is nothing new */
    bool replaced;    /* the directory is usable, and on another disk than its files were */
};
enum disk_finding known_disk_sight(const char *data, const char *dir, struct disk_sighting *out);
/* Records that the files are on that disk, or will be sent there. It does not touch `dir`. */
void known_disk_settle(const char *data, const char *dir, const struct disk_sighting *seen);

#endif
