/* SPDX-License-Identifier: Apache-2.0
 * Warns of the topics that a consumer waits for; see missing_topics.h.
 */
#include "client/missing_topics.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"
#include "client/hints.h"
#include "client/metadata.h"
#include "text/topic_pattern.h"

enum { CHECK_MS_MAX = 2000 };

struct missing_topics
missing_topics_begin(struct bus *bus)
{
    return (struct missing_topics){bus, .deadline_ns = clock_mono_ns() + CHECK_MS_MAX * NS_PER_MS};
}

/* Returns true if the topic does not exist. */
static bool
check_name(const struct missing_topics *check, const char *name, bool create)
{
    struct metadata_topic found;
    int rc = metadata_find(check->bus, name, create, check->deadline_ns, &found);

    /* The usual advice is to create the topic. A reader should leave that to the writer, which may
     * need settings that cannot be changed later, such as those of a memory topic. */
    bool is_missing = rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION;
    if (is_missing) {
        err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "topic %s does not exist: start the program that creates it, or see " BUSCTL
            " topic list",
            name);
        hint_at_definitions(check->bus, rc);
    }

    if (is_missing || rc == -BUS_ERR_POLICY_VIOLATION || rc == -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
        client_warn(check->bus, "the consumer waits for a topic: %s", err_text());
    return is_missing;
}

static bool
has_match(const struct metadata_response *all, const struct topic_pattern *pattern)
{
    for (int32_t i = 0; i < all->topics_count; i++) {
        const struct metadata_response_topic *topic = &all->topics[i];
        if (topic->name && !topic->is_internal && topic_pattern_matches(pattern, topic->name))
            return true;
    }
    return false;
}

static void
check_pattern(struct missing_topics *check, const char *text)
{
    const struct metadata_request request = {.topics_count = -1};
    if (!check->all &&
        conn_call(check->bus->conn, API_METADATA, &request, 0, check->deadline_ns, &check->all) < 0)
        return;

    struct topic_pattern pattern;
    if (topic_pattern_compile(&pattern, text) < 0)
        return;
    if (!has_match(check->all->message, &pattern))
        client_warn(check->bus,
            "the consumer waits, because no topic matches %s: see " BUSCTL " topic list", text);
    topic_pattern_fini(&pattern);
}

bool
missing_topics_check(struct missing_topics *check, const char *name_or_pattern, bool create)
{
    if (!bus_connected(check->bus) || clock_mono_ns() >= check->deadline_ns)
        return false;

    if (!topic_is_pattern(name_or_pattern))
        return check_name(check, name_or_pattern, create);
    check_pattern(check, name_or_pattern);
    return false;
}

void
missing_topics_end(struct missing_topics *check)
{
    conn_response_free(&check->all);
}
