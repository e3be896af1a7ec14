/* links: examines and opens files without following symbolic links. */
#ifndef OS_LINKS_H
#define OS_LINKS_H

/* The S_IFMT bits of the path's own mode, which are S_IFLNK for a link, or a negative errno. */
int os_file_type(const char *path);
/* As os_open without creation, but returns -ELOOP if any part of the path is a link. Before Linux
 * 5.6, only the last part is checked. */
int os_open_without_links(const char *path, int flags);

#endif
