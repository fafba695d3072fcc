/* SPDX-License-Identifier: Apache-2.0
 * The errors that a client handles by itself, classified by their cause. A retry loop names the
 * classes that it can handle. bus_err_retriable() is wider, and is for the application.
 */
#ifndef BASE_ERR_CLASS_H
#define BASE_ERR_CLASS_H

#include <bus/errors.h>
#include <stdbool.h>

enum err_class {
    ERRS_LEADER = 1 << 0,        /* the leader has changed, or is not ready */
    ERRS_COORDINATOR = 1 << 1,   /* the coordinator has changed, or is not ready */
    ERRS_NOT_SENT = 1 << 2,      /* there is no connection: busd is absent, or of another bus */
    ERRS_DISCONNECTED = 1 << 3,  /* the request may have taken effect */
    ERRS_NO_RESPONSE = 1 << 4,   /* the request may have taken effect, or may yet do so */
    ERRS_NO_SEGMENT = 1 << 5,    /* the segment was deleted, or does not exist yet */
    ERRS_UNKNOWN_TOPIC = 1 << 6, /* it was deleted, or the broker has yet to learn of it */
    ERRS_OFFLINE = 1 << 7,       /* briefly for a new control page, or else for long */

    /* The request may be sent again after a new lookup of its broker. */
    ERRS_ROUTE = ERRS_LEADER | ERRS_COORDINATOR | ERRS_NOT_SENT,
    ERRS_CONNECTION = ERRS_NOT_SENT | ERRS_DISCONNECTED | ERRS_NO_RESPONSE,
    /* These end with the restart or the fail-over that causes them, so polls do not report them. */
    ERRS_TRANSIENT = ERRS_ROUTE | ERRS_CONNECTION | ERRS_NO_SEGMENT,
};

/** Returns true if `rc` is a negated error code in one of `classes`, a mask of enum err_class. */
static inline bool
err_is_in(int rc, unsigned classes)
{
    switch (-rc) {
    case BUS_ERR_LEADER_NOT_AVAILABLE:
    case BUS_ERR_NOT_LEADER_OR_FOLLOWER:
    case BUS_ERR_FENCED_LEADER_EPOCH:
    case BUS_ERR_UNKNOWN_LEADER_EPOCH:
    case BUS_ERR_OFFSET_NOT_AVAILABLE:
        return classes & ERRS_LEADER;
    case BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS:
    case BUS_ERR_COORDINATOR_NOT_AVAILABLE:
    case BUS_ERR_NOT_COORDINATOR:
        return classes & ERRS_COORDINATOR;
    case BUS_ERR_DAEMON_UNAVAILABLE:
    case BUS_ERR_INCONSISTENT_CLUSTER_ID:
        return classes & ERRS_NOT_SENT;
    case BUS_ERR_NETWORK_EXCEPTION:
        return classes & ERRS_DISCONNECTED;
    case BUS_ERR_REQUEST_TIMED_OUT:
        return classes & ERRS_NO_RESPONSE;
    case BUS_ERR_RESOURCE_NOT_FOUND:
        return classes & ERRS_NO_SEGMENT;
    case BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION:
    case BUS_ERR_UNKNOWN_TOPIC_ID:
        return classes & ERRS_UNKNOWN_TOPIC;
    case BUS_ERR_PARTITION_OFFLINE:
        return classes & ERRS_OFFLINE;
    default:
        return false;
    }
}

/**
 * Returns true if libbus may repeat an operation that has failed with `rc`. Unlike for
 * bus_err_retriable(), another bus counts as an absent one, because the right one may return.
 */
static inline bool
err_is_retriable(int rc)
{
    return bus_err_retriable(rc) || err_is_in(rc, ERRS_NOT_SENT);
}

#endif
