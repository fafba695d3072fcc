/* SPDX-License-Identifier: Apache-2.0
 * What one client has of busd's goods, and how much it may have. A charge that would pass the
 * limit is refused and changes nothing.
 *
 * Thread: the loop.
 */
#ifndef QUOTA_RESOURCE_LIMIT_H
#define QUOTA_RESOURCE_LIMIT_H

#include "config/settings.h"

#include <stdbool.h>
#include <stdint.h>

/** The goods that are counted. */
enum resource_kind {
    RESOURCE_BYTES,       /* requests and answers in memory */
    RESOURCE_FDS,         /* file descriptors that the client has not taken from its socket yet */
    RESOURCE_ATTACHMENTS, /* partitions that the client has attached */
    RESOURCE_CONNECTIONS, /* of a user, or of all */
    RESOURCE_REQUESTS,    /* that were handled, or begun, and are not answered yet */
    RESOURCE_VALIDATIONS, /* large batches that are checked, or wait for that */
    RESOURCE_KINDS
};

/** How much one client has and may have. */
struct resource_limit {
    int64_t used[RESOURCE_KINDS];
    int64_t limit[RESOURCE_KINDS];
    enum broker_setting setting[RESOURCE_KINDS]; /* which each limit follows from */
    struct resource_limit
        *parent;       /* charged as well: of the user, of all clients; borrowed, may be NULL */
    const char *owner; /* for error texts; borrowed, static */
};

/** A quota with nothing used and no limits (INT64_MAX). */
void resource_limit_init(
    struct resource_limit *limits, const char *owner, struct resource_limit *parent);

/** Sets one limit and the setting that it follows from; what is in use stays, even above it. */
void resource_limit_set(struct resource_limit *limits, enum resource_kind kind, int64_t limit,
    enum broker_setting setting);

/** Takes `amount` >= 0 here and from the parents. 0, or LIMIT_REACHED that names kind, limit and
 * setting. */
int resource_limit_charge(struct resource_limit *limits, enum resource_kind kind, int64_t amount);

/** Whether a charge would be accepted. */
bool resource_limit_allows(
    const struct resource_limit *limits, enum resource_kind kind, int64_t amount);

/** Gives back what was charged. */
void resource_limit_release(struct resource_limit *limits, enum resource_kind kind, int64_t amount);

/** Gives back everything that is in use here, also to the parents. */
void resource_limit_release_all(struct resource_limit *limits);

#endif
