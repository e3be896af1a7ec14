/* Recognises a data directory without opening it, so that a command which is given the wrong folder
 * creates no files there. */
#ifndef CLI_DATA_DIRECTORY_H
#define CLI_DATA_DIRECTORY_H

#include "base/err.h"

enum directory_content {
    DIRECTORY_HAS_DATA,
    DIRECTORY_IS_EMPTY, /* apart from `lock`, `paused` and `lost+found` */
    DIRECTORY_HAS_OTHER_FILES
};

/* ERR_NOT_FOUND if it has no journal. Both functions refuse what restore_check does. */
int data_directory_find_journal(const char *data, struct err *e) MUST_CHECK;
int data_directory_classify(const char *data, enum directory_content *out,
                            struct err *e) MUST_CHECK;

#endif
