/* serve_upgraded_uploads: reviews the projects that a migration closed to anonymous uploads. Those
 * in a directory of Canner's are opened again. Those without files stay closed, and are no longer
 * reported. The others keep `upgrade_closed` until an operator decides. */
#ifndef SERVER_SERVE_UPGRADED_UPLOADS_H
#define SERVER_SERVE_UPGRADED_UPLOADS_H

#include "store/store.h"

struct upgraded_uploads {
    struct store_job job; /* first */
    const char *data;
    struct store *store;
};

/* Call before the store serves requests. A failure is logged, and the next start tries again.
 * *review must outlive the store. */
void upgraded_uploads_review(struct upgraded_uploads *review, const char *data,
                             struct store *store);

#endif
