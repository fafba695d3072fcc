/* SPDX-License-Identifier: Apache-2.0
 * Hierarchical limits on the resources that clients hold in busd. A charge that would exceed a
 * limit is rejected and changes nothing.
 *
 * Thread: event loop.
 */
#ifndef QUOTA_RESOURCE_LIMIT_H
#define QUOTA_RESOURCE_LIMIT_H

#include "config/settings.h"
#include "quota/limit_usage.h"

#include <stdbool.h>
#include <stdint.h>

/** The resources that are counted. */
enum resource_kind {
    RESOURCE_BYTES,       /* requests and responses in memory */
    RESOURCE_FDS,         /* file descriptors sent but not yet received by the client */
    RESOURCE_ATTACHMENTS, /* attached partitions */
    RESOURCE_CONNECTIONS, /* per user, or in total */
    RESOURCE_VALIDATIONS, /* jobs that run on the validator thread, or are queued for it */
    RESOURCE_KINDS
};

/** The usage and limits of one connection, one user, or all clients. */
struct resource_limit {
    int64_t used[RESOURCE_KINDS];
    int64_t limit[RESOURCE_KINDS];
    enum broker_setting setting[RESOURCE_KINDS]; /* the setting that determines each limit */
    struct resource_limit *parent;               /* also charged; borrowed, may be NULL */
    const char *owner;                           /* static string for error messages */
};

/** Initializes `limits` with no usage and no limits (INT64_MAX). */
void resource_limit_init(
    struct resource_limit *limits, const char *owner, struct resource_limit *parent);

/** Sets one limit and the setting it derives from. Current usage may exceed the new limit. */
void resource_limit_set(struct resource_limit *limits, enum resource_kind kind, int64_t limit,
    enum broker_setting setting);

/**
 * Charges `amount` (>= 0) to `limits` and its ancestors. Returns 0, or LIMIT_REACHED with a message
 * that names the resource, the limit and the setting.
 */
int resource_limit_charge(struct resource_limit *limits, enum resource_kind kind, int64_t amount);

/** Returns true if a charge of `amount` would succeed. */
bool resource_limit_allows(
    const struct resource_limit *limits, enum resource_kind kind, int64_t amount);

/** Releases a previous charge from `limits` and its ancestors. */
void resource_limit_release(struct resource_limit *limits, enum resource_kind kind, int64_t amount);

/** Releases everything charged to `limits`, from its ancestors too. */
void resource_limit_release_all(struct resource_limit *limits);

/**
 * Reports the usage of the limits that are set, as that of `owner`, which may be NULL. Omits
 * validations, which only wait for their turn.
 */
void resource_limit_report(
    const struct resource_limit *limits, const char *owner, const struct limit_visitor *visitor);

#endif
