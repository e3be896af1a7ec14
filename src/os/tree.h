/* tree: removing a directory with its contents. */
#ifndef OS_TREE_H
#define OS_TREE_H

#include "base/err.h"

/* Durably removes dir/name with everything in it. A missing `name` is no error. */
int os_remove_tree(const char *dir, const char *name, struct err *e) MUST_CHECK;

#endif
