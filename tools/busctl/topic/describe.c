/* SPDX-License-Identifier: Apache-2.0
 * `topic describe`: shows the partitions, offsets, replicas, writers and settings of topics.
 */
#include "base/clock.h"
#include "base/topic_id.h"
#include "busctl/cli/command.h"
#include "busctl/cli/replicas.h"
#include "text/memory_topic.h"

#include <bus/cluster.h>
#include <stdlib.h>
#include <string.h>

static const struct opt_def options[] = {
    {'a', "all", NULL, "include the settings that have default values", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 topic describe orders",
    "$0 topic describe --all --json orders",
    NULL,
};

static int
put_partitions(struct ctl *ctl, struct bus *bus, const char *topic, const struct bus_topics *topics)
{
    struct bus_cluster *cluster;
    struct bus_partition_replicas partition;
    int code = CTL_OK;
    bus_cluster_fetch(bus, &cluster); /* optional: the ACLs may deny it */

    out_list(ctl->out, "partitions");
    for (int32_t i = 0; bus_topics_replicas(topics, 0, i, &partition) == 0; i++) {
        struct bus_partition_state state = {.log_start_offset = -1,
            .end_offset = -1,
            .durable_offset = -1,
            .leader = -1,
            .leader_epoch = -1};
        int rc = replicas_leader_is_up(cluster, &partition)
                     ? bus_partition_state_fetch(bus, topic, i, &state)
                     : 0;

        /* If the leader has just changed, the offsets are unknown, as they are without one. */
        if (rc < 0 && rc != -BUS_ERR_NOT_LEADER_OR_FOLLOWER &&
            rc != -BUS_ERR_LEADER_NOT_AVAILABLE && rc != -BUS_ERR_OFFSET_NOT_AVAILABLE) {
            code = ctl_fail_bus(ctl, rc, topic);
            break;
        }

        out_object(ctl->out, NULL);
        out_integer(ctl->out, "partition", i);
        out_offset(ctl->out, "start_offset", state.log_start_offset);
        out_offset(ctl->out, "end_offset", state.end_offset);
        out_offset(ctl->out, "durable_offset", state.durable_offset);
        out_integer(ctl->out, "leader", partition.leader);
        out_integer(ctl->out, "leader_epoch", partition.leader_epoch);
        out_integers(ctl->out, "replicas", partition.replicas, (size_t)partition.replica_count);
        out_integers(ctl->out, "isr", partition.isr, (size_t)partition.isr_count);
        out_end(ctl->out);
    }
    out_end(ctl->out);

    bus_cluster_free(&cluster);
    return code;
}

static int
put_writers(struct ctl *ctl, struct bus *bus, const char *topic)
{
    struct bus_clients *writers;
    struct bus_client_info writer;
    int rc = bus_writers_fetch(bus, topic, &writers);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, topic);
    if (rc > 0)
        ctl_note(ctl, "%s may have other writers: a broker has not responded", topic);

    /* busd hides the clients of other users, so a bare "none" could be false. */
    bool says_none = !ctl->json && bus_clients_get(writers, 0, &writer) != 0;
    out_list(ctl->out, says_none ? "writers that you may see, since busd started" : "writers");

    for (size_t i = 0; bus_clients_get(writers, i, &writer) == 0; i++) {
        bool has_left = writer.connections == 0;
        out_object(ctl->out, NULL);
        out_text(ctl->out, "client_id", *writer.client_id ? writer.client_id : NULL);
        out_text(ctl->out, "user", writer.user);
        out_offset(ctl->out, "pid", writer.pid);
        out_text(ctl->out, "address", *writer.address ? writer.address : NULL);
        out_integer(ctl->out, "broker", writer.node_id);

        out_text(ctl->out, "state", has_left ? "last writer" : "connected");
        if (has_left)
            out_time(ctl->out, "left", clock_wall_ms() - writer.left_ms);
        else
            out_none(ctl->out, "left");
        out_end(ctl->out);
    }

    out_end(ctl->out);
    bus_clients_free(&writers);
    return CTL_OK;
}

static void
put_setting(struct ctl *ctl, const char *name, const char *value, bool is_default)
{
    out_object(ctl->out, NULL);
    out_text(ctl->out, "name", name);
    out_text(ctl->out, "value", ctl_setting_value(ctl, value));
    out_boolean(ctl->out, "default", is_default);
    out_end(ctl->out);
}

/* busd stores only the settings that memory.bytes stands for, so derive it from those. */
static void
put_memory_bytes(struct ctl *ctl, const struct bus_settings *settings)
{
    int64_t segment = 0, retention = 0;
    bool is_in_memory = false;
    struct bus_setting_state state;
    for (size_t i = 0; bus_settings_get(settings, i, &state) == 0; i++) {
        if (!state.value)
            continue;
        if (strcmp(state.name, "storage.type") == 0)
            is_in_memory = strcmp(state.value, "memory") == 0;
        else if (strcmp(state.name, "segment.bytes") == 0)
            segment = strtoll(state.value, NULL, 10);
        else if (strcmp(state.name, "retention.bytes") == 0)
            retention = strtoll(state.value, NULL, 10);
    }

    char text[MEMORY_TOPIC_TEXT_BYTES];
    int64_t bytes = memory_topic_bytes(segment, retention);
    if (is_in_memory && bytes > 0)
        put_setting(ctl, BUS_SETTING_MEMORY, memory_topic_format(bytes, text), false);
}

static int
put_settings(struct ctl *ctl, struct bus *bus, const char *topic, bool all)
{
    struct bus_settings *settings;
    struct bus_setting_state state;
    int rc = bus_settings_fetch(bus, topic, &settings);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, topic);

    out_list(ctl->out, "settings");
    put_memory_bytes(ctl, settings);
    for (size_t i = 0; bus_settings_get(settings, i, &state) == 0; i++)
        if (all || !state.is_default)
            put_setting(ctl, state.name, state.value, state.is_default);
    out_end(ctl->out);
    bus_settings_free(&settings);
    return CTL_OK;
}

static int
describe(struct ctl *ctl, struct bus *bus, const char *name, bool all, bool *first)
{
    char id[TOPIC_ID_BYTES];
    struct bus_topics *topics;
    int rc = bus_topics_fetch(bus, name, &topics);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, name);

    int32_t partitions = bus_topics_partitions(topics, 0);
    if (!*first && !ctl->json)
        fputc('\n', stdout);
    *first = false;

    out_object(ctl->out, NULL);
    out_text(ctl->out, "topic", name);
    out_text(ctl->out, "id", topic_id_text(bus_topics_id(topics, 0), id));
    out_integer(ctl->out, "partition_count", partitions);
    int code = put_partitions(ctl, bus, name, topics);
    bus_topics_free(&topics);
    if (code == CTL_OK)
        code = put_writers(ctl, bus, name);
    if (code == CTL_OK)
        code = put_settings(ctl, bus, name, all);
    out_end(ctl->out);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    bool all = false;
    while (opts_next(opts) != OPTS_END)
        all = true;
    int code = opts_expect(opts, 1, -1, "topic name");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    bool first = true;
    for (char **topic = opts_arguments(opts); *topic; topic++) {
        int one = describe(ctl, ctl->bus, *topic, all, &first);
        code = one == CTL_OK ? code : one;
    }
    return code;
}

const struct command command_topic_describe = {
    .group = "topic",
    .name = "describe",
    .arguments = "TOPIC...",
    .text = "Show the partitions, offsets, replicas, writers and non-default settings of topics.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
