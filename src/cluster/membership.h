/* membership: the file DATA/instance, which keeps a node's directory from being served on its own,
 * and the adoption of a directory. The caller of a function that writes holds DATA/lock. */
#ifndef CLUSTER_MEMBERSHIP_H
#define CLUSTER_MEMBERSHIP_H

#include "cluster/shared_log.h"

#define MEMBERSHIP_FILE "instance"

/* ERR_USAGE unless both are empty, or they are a valid URL and a valid name. */
int membership_check_settings(const char *store, const char *instance, struct err *e) MUST_CHECK;
/* 1: the directory belongs to `instance`. 0: it belongs to none. ERR_REFUSED: it belongs to
 * another. A server without a store passes "". */
int membership_check(const char *data, const char *instance, struct err *e) MUST_CHECK;
int membership_join(const char *data, const char *instance, struct err *e) MUST_CHECK;
int membership_leave(const char *data, struct err *e) MUST_CHECK;
/* Creates the instance from the directory's journal. Run it again to resume. */
int membership_adopt(const char *data, struct journal *journal, struct shared_log *log,
                     struct err *e) MUST_CHECK;

#endif
