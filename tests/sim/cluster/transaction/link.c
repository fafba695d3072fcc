/* SPDX-License-Identifier: Apache-2.0
 * Finds leaders, and keeps the connections whose requests are late.
 */
#include "sim/cluster/transaction/link.h"

#include "base/check.h"
#include "coordinator/state_log/state_log.h"

#include <inttypes.h>
#include <stdlib.h>

enum { LATE_MAX = 32, TIMEOUT_TICKS = 150 };

static struct late_request {
    struct link link; /* closed if this one is free */
    int64_t due_ms;
} late_requests[LATE_MAX];

static uint32_t late_percent, loss_percent;

int64_t
link_tick_ms(void)
{
    return cluster.has_one_bad_host ? 100 : cluster.step_ms;
}

void
links_init(void)
{
    late_percent = random_chance(25) ? 0 : 2U << random_below(4);
    loss_percent = random_chance(25) ? 0 : 1U << random_below(4);
}

static const struct topic_image *
find_topic(const struct link *link, const struct metadata_image *image)
{
    return image_find_topic(image, link->name ? OFFSETS_TOPIC : sim_topic_name(link->topic));
}

static int32_t
find_partition(const struct link *link, const struct broker *broker)
{
    return link->name ? state_log_partition_for(broker->state_log, link->name) : 0;
}

/* Connects to the leader that a random broker knows, which may be an outdated one. */
static bool
connect_link(struct link *link)
{
    if (link->connection && link->connection->session.node != 0)
        return true;

    const struct broker *broker = sim_broker(random_node());
    const struct topic_image *topic = broker ? find_topic(link, &broker->controller->image) : NULL;
    if (!topic)
        return false;

    link_close(link);
    MUST((link->connection = malloc(sizeof *link->connection)));
    *link->connection = (struct sim_connection){.timeout_ms = TIMEOUT_TICKS * link_tick_ms(),
        .may_be_closed = link->name != NULL,
        .is_kafka_client = link->is_kafka_client};
    return sim_connect(link->connection,
        image_leader(&broker->controller->image, &topic->partitions[find_partition(link, broker)]));
}

/* Moves the connection with its undelivered request aside. The client retries on a new one. */
static void
delay_request(struct link *link)
{
    struct late_request *late = &late_requests[random_below(LATE_MAX)];
    int32_t node = link->connection->node;
    if (late->link.connection)
        return;

    int64_t ms = link->next_delay_ms ? link->next_delay_ms
                                     : random_between(1, link_tick_ms() << random_between(3, 7));
    link->next_delay_ms = 0;
    SIM_TRACE("fault: request %d for %s reaches node %d at %" PRId64 " ms", link->connection->key,
        link->name ? link->name : sim_topic_name(link->topic), node, sim_now() + ms);

    *late = (struct late_request){*link, sim_now() + ms};
    link->connection = NULL;
}

bool
links_step(void)
{
    bool has_more = false;
    for (struct late_request *late = late_requests; late < late_requests + LATE_MAX; late++) {
        if (late->link.connection && !sim_fault_lasts(late->due_ms) &&
            (link_receive(&late->link) || link_is_idle(&late->link)))
            link_close(&late->link);
        has_more |= late->link.connection != NULL;
    }
    return has_more;
}

void
link_send(
    struct link *link, int16_t key, int16_t version, const void *request, enum link_delay delay)
{
    if (!connect_link(link))
        return;

    sim_send(link->connection, key, version, request);
    if (delay != DELAY_NONE && !cluster.is_calm &&
        (link->next_delay_ms || random_chance(late_percent)))
        delay_request(link);
    else
        sim_deliver(link->connection);
}

const void *
link_receive(struct link *link)
{
    if (link_is_idle(link))
        return NULL;

    const void *response = sim_receive(link->connection);
    if (cluster.is_calm || random_below(response ? 100 : 2000) >= loss_percent)
        return response;
    link_close(link);
    return NULL;
}

bool
link_is_idle(const struct link *link)
{
    return !link->connection || sim_is_idle(link->connection);
}

void
link_abandon(struct link *link)
{
    struct late_request *late = &late_requests[random_below(LATE_MAX)];
    link_close(&late->link);
    *late = (struct late_request){.link = *link};
    link->connection = NULL;
}

void
link_close(struct link *link)
{
    if (link->connection)
        sim_connection_fini(link->connection);
    free(link->connection);
    link->connection = NULL;
}

void
link_hang_up(struct link *link)
{
    if (link->connection)
        link->connection->session.session.is_closed_by_client = true;
    link_close(link);
}
