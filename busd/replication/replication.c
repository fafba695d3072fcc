/* SPDX-License-Identifier: Apache-2.0
 * The replication component: its life cycle and the broker page.
 */
#include "replication/replication.h"

#include "base/err.h"
#include "shm/broker_page.h"

#include <stdlib.h>
#include <unistd.h>

struct replication {
    struct replication_options options;
    struct shm_broker_page *page; /* NULL until a client requests it */
    int page_fd;
};

int
replication_new(const struct replication_options *options, struct replication **replication)
{
    *replication = calloc(1, sizeof **replication);
    if (!*replication)
        return err_no_memory();
    (*replication)->options = *options;
    return 0;
}

void
replication_free(struct replication **replication)
{
    struct replication *r = *replication;
    if (r && r->page) {
        shm_broker_page_unmap(r->page);
        close(r->page_fd);
    }
    free(r);
    *replication = NULL;
}

int
replication_broker_page_fd(struct replication *r)
{
    if (!r->page)
        r->page_fd = shm_broker_page_create(&r->page);
    return r->page_fd;
}
