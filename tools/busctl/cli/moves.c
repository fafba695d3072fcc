/* SPDX-License-Identifier: Apache-2.0
 * Prints reassignments, and follows their progress.
 */
#include "busctl/cli/moves.h"

#include "base/backoff.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/progress.h"

#include <poll.h>

enum { FIRST_POLL_MS = 20, POLL_MS_MAX = 320 };

struct totals {
    size_t count;
    int64_t bytes, copied_bytes;
};

static struct totals
add_up(const struct bus_moves *moves)
{
    struct totals totals = {0};
    for (struct bus_move move; bus_moves_get(moves, totals.count, &move) == 0; totals.count++) {
        totals.bytes += move.bytes;
        totals.copied_bytes += move.copied_bytes;
    }
    return totals;
}

size_t
moves_count(const struct bus_moves *moves)
{
    return add_up(moves).count;
}

int
moves_print(struct ctl *ctl, const struct bus_moves *moves)
{
    struct out *out = ctl->out;
    struct totals totals = add_up(moves);
    struct bus_move move;
    struct bus_broker_load load;

    out_object(out, NULL);
    out_integer(out, "partitions", (int64_t)totals.count);
    out_integer(out, "bytes", totals.bytes);

    out_list(out, "moves");
    for (size_t i = 0; bus_moves_get(moves, i, &move) == 0; i++) {
        out_object(out, NULL);
        out_text(out, "topic", move.topic);
        out_integer(out, "partition", move.partition);
        out_integers(out, "from", move.old_replicas, (size_t)move.old_count);
        out_integers(out, "to", move.new_replicas, (size_t)move.new_count);
        out_integer(out, "bytes", move.bytes);
        out_integer(out, "copied_bytes", move.copied_bytes);
        out_end(out);
    }
    out_end(out);

    out_list(out, "brokers");
    for (size_t i = 0; bus_moves_get_broker(moves, i, &load) == 0; i++) {
        out_object(out, NULL);
        out_integer(out, "id", load.id);
        out_text(out, "rack", load.rack[0] ? load.rack : NULL);
        out_integer(out, "replicas", load.old_replicas);
        out_integer(out, "replicas_after", load.new_replicas);
        out_integer(out, "leaders", load.old_leaders);
        out_integer(out, "leaders_after", load.new_leaders);
        out_end(out);
    }
    out_end(out);

    out_end(out);
    out_flush(out);
    return ctl_flush(ctl);
}

static bool
has_node(const int32_t *nodes, int32_t count, int32_t node)
{
    for (int32_t i = 0; i < count; i++)
        if (nodes[i] == node)
            return true;
    return false;
}

/** Finds a broker that holds up a move, because it is fenced, or full and to get a new replica. */
static bool
find_blocking_broker(const struct bus_moves *moves, struct bus_broker_load *load)
{
    struct bus_move move;
    for (size_t i = 0; bus_moves_get_broker(moves, i, load) == 0; i++) {
        if (!load->is_fenced && !load->lacks_space)
            continue;
        for (size_t j = 0; bus_moves_get(moves, j, &move) == 0; j++)
            if (has_node(move.new_replicas, move.new_count, load->id) &&
                (load->is_fenced || !has_node(move.old_replicas, move.old_count, load->id)))
                return true;
    }
    return false;
}

/** Shows the moves that remain. `*blocking` is the broker last reported as holding them up. */
static void
show(struct ctl *ctl, struct progress *progress, const struct bus_moves *moves, int32_t *blocking)
{
    struct totals left = add_up(moves);
    struct bus_broker_load load;
    bool is_blocked = find_blocking_broker(moves, &load);
    if (is_blocked && load.id != *blocking) {
        progress_clear(progress);
        ctl_note(ctl, "broker %d %s, or stop the moves with '%s cluster rebalance --cancel'",
            load.id, load.is_fenced ? "is down: start it" : "is full: free space there",
            ctl->program);
    }
    *blocking = is_blocked ? load.id : -1;

    if (progress->total < left.bytes)
        progress->total = left.bytes;
    snprintf(progress->note, sizeof progress->note, ", %zu partition%s left", left.count,
        left.count == 1 ? "" : "s");
    progress_show_bar(progress, progress->total - (left.bytes - left.copied_bytes));
}

static int
wait_for_end(struct ctl *ctl, struct bus *bus, struct progress *progress, const char *topic)
{
    int32_t blocking = -1;
    for (int pause_ms = FIRST_POLL_MS; !interrupted(); poll(NULL, 0, pause_ms)) {
        struct bus_moves *moves;
        int rc = bus_cluster_rebalance(bus, BUS_REBALANCE_STATUS, topic, 0, &moves);
        bool has_ended = rc < 0 || moves_count(moves) == 0;
        if (!has_ended)
            show(ctl, progress, moves, &blocking);
        bus_moves_free(&moves);
        if (has_ended)
            return rc;
        pause_ms = (int)backoff_next(pause_ms, FIRST_POLL_MS, POLL_MS_MAX);
    }
    return 0;
}

int
moves_wait(struct ctl *ctl, struct bus *bus, const struct bus_moves *started,
    enum bus_rebalance_action plan, const char *topic, int32_t factor)
{
    struct progress progress;
    struct bus_moves *rest = NULL;
    progress_init(&progress, "copied", add_up(started).bytes);

    interrupt_catch(NULL);
    int rc = wait_for_end(ctl, bus, &progress, topic);
    interrupt_release();
    progress_clear(&progress);

    if (interrupted())
        return ctl_fail(ctl,
            "interrupted, but the moves continue: stop them with '%s cluster rebalance --cancel'",
            ctl->program);

    /* The list of moves also becomes empty when they are cancelled. Plan again to find out whether
     * the goal was reached. */
    if (rc == 0)
        rc = bus_cluster_rebalance(bus, plan, topic, factor, &rest);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, topic);

    size_t count = moves_count(rest);
    bus_moves_free(&rest);
    if (count == 0)
        return CTL_OK;
    return ctl_fail(ctl,
        "%zu partition%s still to be moved, because the moves were cancelled or the cluster has "
        "changed: run the command again",
        count, count == 1 ? " has" : "s have");
}
