/* SPDX-License-Identifier: Apache-2.0
 * The topic patterns of a member's subscription.
 */
#ifndef CONSUMER_MEMBERSHIP_PATTERNS_H
#define CONSUMER_MEMBERSHIP_PATTERNS_H

#include "consumer/membership.h"

/**
 * Expands the patterns of the subscription, unless the metadata is unchanged. Returns 1 if the
 * topics have changed, 0 if not, or an error. Thread: membership. Blocks: up to a second.
 */
int membership_expand_patterns(struct membership *membership);

/** Returns when membership_check_patterns() is due, or INT64_MAX. Thread: membership. Lock held. */
int64_t membership_pattern_check_ms(const struct membership *membership);

/**
 * Makes a stable member rejoin if its patterns now match other topics. Thread: membership. Lock
 * held, but released while it blocks for up to a second.
 */
void membership_check_patterns(struct membership *membership);

/** Returns true if an assigned topic is subscribed to only through a pattern. Thread: any. */
bool membership_is_pattern_match(struct membership *membership, const char *topic);

#endif
