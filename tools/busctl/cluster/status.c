/* SPDX-License-Identifier: Apache-2.0
 * `status`: shows the version, uptime, resource usage and problems of busd.
 */
#include "busctl/cli/command.h"
#include "busctl/cluster/health.h"

static const char *const examples[] = {
    "$0 status",
    "$0 --socket /run/shmbus/bus.sock status --json",
    NULL,
};

static void
print(const struct ctl *ctl, const struct bus_status *status, const struct bus_health *health)
{
    struct out *out = ctl->out;
    out_object(out, NULL);
    out_text(out, "version", status->version);
    out_text(out, "data_dir", status->data_dir);
    out_text(out, "cluster_id", status->cluster_id);
    out_integer(out, "node_id", status->node_id);
    out_integer(out, "uptime_ms", status->uptime_ms);
    out_integer(out, "partitions", status->partitions);
    out_integer(out, "open_partitions", status->open_partitions);
    out_integer(out, "connections", status->connections);
    out_text(out, "listeners", status->listeners);
    out_offset(out, "memory_bytes", status->memory_bytes);

    if (ctl->json)
        health_put_problems(out, health);
    out_end(out);
    if (!ctl->json)
        health_print_problems(health);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct bus_status status;
    struct bus_health *health = NULL;
    int code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    int rc = bus_status_fetch(ctl->bus, &status);
    if (rc == 0)
        rc = bus_health_fetch(ctl->bus, &health);
    if (rc < 0)
        code = ctl_fail_bus(ctl, rc, NULL);
    else
        print(ctl, &status, health);
    bus_health_free(&health);
    return code;
}

const struct command command_status = {
    .name = "status",
    .arguments = "",
    .text = "Show the status of busd, and its problems.",
    .examples = examples,
    .run = run,
};
