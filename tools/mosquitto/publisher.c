/* SPDX-License-Identifier: Apache-2.0
 * Validating, pacing and publishing commands; see publisher.h.
 */
#include "mosquitto/publisher.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "mosquitto/api.h"
#include "mosquitto/source.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    /* Mosquitto drops what exceeds a client's queue, which holds 1000 messages by default. */
    PERIOD_MS = 100,
    PERIOD_MESSAGES = 100,
    TICK_GAP_MAX_MS = 10000, /* some builds tick only every 5 s while they are idle */
    VALUE_BYTES_MAX = MQTT_MAX_PAYLOAD - 2 * UINT16_MAX, /* the packet also has the topic */
};

/** The progress in the batch of one source. */
struct feed {
    struct feed *next;
    const struct rule *rule;
    struct source source;
    const struct command *command; /* the next one, or NULL between batches */
    const struct pattern *prefix;  /* the next one for that command */
    bool is_batch_queued;          /* by the previous tick */
    struct notice invalid, failed;
};

int
publisher_start(struct publisher *p, struct tasks *tasks)
{
    p->report = &tasks->report;
    atomic_init(&p->tick_ms, clock_mono_ms());

    for (const struct rule *rule = tasks->options.publishes; rule; rule = rule->next) {
        struct feed *feed = calloc(1, sizeof *feed);
        if (!feed)
            return err_no_memory();
        feed->rule = rule;
        feed->prefix = rule->patterns;
        LL_APPEND(p->feeds, feed);
        int rc = source_start(&feed->source, tasks, rule->topic);
        if (rc < 0)
            return rc;
    }
    return 0;
}

void
publisher_fini(struct publisher *p)
{
    for (struct feed *feed; (feed = p->feeds); free(feed))
        p->feeds = feed->next;
}

/*
 * Writes a command's MQTT topic to p->topic. Returns why the command is invalid, or NULL. Mosquitto
 * itself checks nothing that a plug-in publishes.
 */
static const char *
build_topic(struct publisher *p, const char *prefix, const struct command *command)
{
    size_t prefix_length = strlen(prefix), length = prefix_length + command->key_size;
    if (command->value_size > VALUE_BYTES_MAX)
        return "its value is too large for MQTT";
    if (command->key_size == 0)
        return "it has no key";
    if (length >= sizeof p->topic)
        return "its key is too long for an MQTT topic";

    memcpy(p->topic, prefix, prefix_length);
    memcpy(p->topic + prefix_length, command->bytes, command->key_size);
    p->topic[length] = '\0';

    if (mosquitto_validate_utf8(p->topic, (int)length) != MOSQ_ERR_SUCCESS)
        return "its key is not printable UTF-8";
    if (mosquitto_pub_topic_check(p->topic) != MOSQ_ERR_SUCCESS)
        return "its key has a wildcard or too many levels";
    return NULL;
}

/* Publishes or skips the feed's next message. Returns false if it must be tried again. */
static bool
publish_next(struct publisher *p, struct feed *feed)
{
    const struct command *c = feed->command;
    const char *fault = build_topic(p, feed->prefix->text, c);
    if (fault) {
        report_set(p->report, &feed->invalid, NOTICE_LOSS,
            "%s-%d: skipped the record at offset %" PRId64 ": %s", feed->rule->topic, c->partition,
            c->offset, fault);
        return true;
    }

    /* Publish to all subscribers. A message that is addressed to a client id would bypass the
     * ACLs. */
    int rc = mosquitto_broker_publish_copy(
        NULL, p->topic, (int)c->value_size, c->bytes + c->key_size, 1, false, NULL);
    if (rc != MOSQ_ERR_SUCCESS)
        report_set(p->report, &feed->failed, NOTICE_PROBLEM,
            "%s-%d: Mosquitto does not accept the record at offset %" PRId64 ": %s",
            feed->rule->topic, c->partition, c->offset, mosquitto_strerror(rc));
    else
        report_resolve(p->report, &feed->failed, "Mosquitto accepts records again");
    return rc == MOSQ_ERR_SUCCESS;
}

/* Publishes each command of a source's batch under each prefix, as far as the budget allows. */
static void
advance_feed(struct publisher *p, struct feed *feed)
{
    /* Mosquitto passes a message to the sessions only in the next iteration of its loop. A stop
     * before then would lose it, so the batch may be committed only one tick after its end. */
    if (feed->is_batch_queued)
        source_finish_batch(&feed->source);
    feed->is_batch_queued = false;

    if (!feed->command)
        feed->command = source_get_batch(&feed->source);
    while (feed->command && p->budget > 0 && publish_next(p, feed)) {
        p->budget--;
        feed->prefix = feed->prefix->next;
        if (feed->prefix)
            continue;
        feed->prefix = feed->rule->patterns;
        feed->command = feed->command->next;
        feed->is_batch_queued = !feed->command;
    }
}

void
publisher_tick(struct publisher *p)
{
    struct feed *first = p->feeds;
    if (!first)
        return;

    int64_t now_ms = clock_mono_ms();
    atomic_store_explicit(&p->tick_ms, now_ms, memory_order_relaxed);
    if (now_ms >= p->period_end_ms) {
        p->period_end_ms = now_ms + PERIOD_MS;
        p->budget = PERIOD_MESSAGES;
        /* Rotate the feeds, or a backlog of the first topic would take the budget of every
         * period. */
        p->feeds = first->next;
        LL_APPEND(p->feeds, first);
    }

    for (struct feed *feed = p->feeds; feed; feed = feed->next)
        advance_feed(p, feed);
}

void
publisher_check_ticks(struct publisher *p)
{
    if (clock_mono_ms() - atomic_load_explicit(&p->tick_ms, memory_order_relaxed) > TICK_GAP_MAX_MS)
        report_set(p->report, &p->ticks, NOTICE_PROBLEM,
            "cannot publish: Mosquitto does not call the plug-in: it hangs, or this version needs "
            "per_listener_settings false");
    else
        report_resolve(p->report, &p->ticks, "Mosquitto calls the plug-in again");
}
