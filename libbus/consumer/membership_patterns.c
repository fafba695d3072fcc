/* SPDX-License-Identifier: Apache-2.0
 * Keeps the topics that a member's patterns match up to date, on the membership thread.
 */
#include "consumer/membership_patterns.h"

#include "base/clock.h"
#include "client/local_broker.h"
#include "consumer/consumer.h"
#include "consumer/membership.h"
#include "reader/context.h"

int
membership_expand_patterns(struct membership *membership)
{
    struct bus *bus = membership->consumer->bus;
    pthread_mutex_lock(&membership->lock);
    bool has_patterns = membership->subscribed.pattern_count > 0;
    struct metadata_version known = membership->expanded_version;
    pthread_mutex_unlock(&membership->lock);
    if (!has_patterns || local_broker_has_version(bus, known))
        return 0;
    struct metadata_version version = local_broker_get_version(bus, reader_deadline_ns());
    struct metadata_request request = {.topics_count = -1};
    struct conn_response *response;
    int rc = conn_call(bus->conn, API_METADATA, &request, 0, reader_deadline_ns(), &response);
    if (rc < 0)
        return rc;
    pthread_mutex_lock(&membership->lock);
    rc = subscribed_topics_expand(&membership->subscribed, response->message);
    if (rc >= 0)
        membership->expanded_version = version;
    size_t count = membership->subscribed.topic_count;
    /* A topic that matched before may have more partitions now. */
    member_check_topics_now(&membership->member, clock_mono_ms());
    pthread_mutex_unlock(&membership->lock);
    conn_response_free(&response);
    if (rc > 0)
        client_log(bus, BUS_LOG_INFO, "group %s: the subscription now has %zu topic%s",
            membership->settings.group_id, count, count == 1 ? "" : "s");
    return rc;
}

int64_t
membership_pattern_check_ms(const struct membership *membership)
{
    /* In any other state, the next JoinGroup expands the patterns. */
    bool is_needed =
        membership->subscribed.pattern_count > 0 && membership->member.state == MEMBER_STABLE;
    return is_needed ? membership->next_pattern_check_ms : INT64_MAX;
}

void
membership_check_patterns(struct membership *membership)
{
    pthread_mutex_unlock(&membership->lock);
    int rc = membership_expand_patterns(membership); /* the next check retries a failure */
    pthread_mutex_lock(&membership->lock);
    int64_t now_ms = clock_mono_ms();
    membership->next_pattern_check_ms = now_ms + METADATA_CHECK_MS;
    if (rc > 0 && membership->member.state == MEMBER_STABLE)
        member_subscribe(&membership->member, now_ms);
}

bool
membership_is_pattern_match(struct membership *membership, const char *topic)
{
    pthread_mutex_lock(&membership->lock);
    const struct subscribed_topics *subscribed = &membership->subscribed;
    bool is_match = subscribed->pattern_count > 0 && !subscribed_topics_has_name(subscribed, topic);
    pthread_mutex_unlock(&membership->lock);
    return is_match;
}
