/* SPDX-License-Identifier: Apache-2.0
 * `cluster invite`: prints a token with which another broker joins the cluster.
 */
#include "busctl/cli/command.h"

enum { OPT_USES = OPT_LONG, OPT_REPLACE, OPT_FORCE, USES_MAX = 63 };

static const struct opt_def options[] = {
    {OPT_USES, "uses", "N", "the number of brokers that may join with the token (default: 1)",
        OPT_NOTHING},
    {OPT_REPLACE, "replace", "ID", "the new broker takes the place of this one, whose disk is lost",
        OPT_NOTHING},
    {OPT_FORCE, "force", NULL, "with --replace: give up the records that no other broker has",
        OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 cluster invite > token",
    "$0 cluster invite --uses 2 > token",
    "$0 cluster invite --replace 3 > token",
    NULL,
};

static int
print(struct ctl *ctl, const struct bus_invitation *invitation, int64_t uses)
{
    if (!ctl->json) {
        puts(invitation->token);
        ctl_note(ctl,
            "the token admits %d broker%s within an hour; keep it secret, and run on %s: "
            "busd --set cluster.listener=HOST:PORT --join FILE",
            (int)uses, uses == 1 ? "" : "s", uses == 1 ? "the new host" : "each new host");
        return ctl_flush(ctl);
    }
    int code = ctl_out(ctl);
    if (code != CTL_OK)
        return code;
    out_object(ctl->out, NULL);
    out_text(ctl->out, "token", invitation->token);
    out_integer(ctl->out, "uses", uses);
    out_time(ctl->out, "expires", invitation->expires_ms);
    out_end(ctl->out);
    return CTL_OK;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct bus *bus;
    struct bus_invitation invitation;
    int64_t uses = 1, replaced = -1;
    uint32_t flags = 0;
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == OPTS_EXIT)
            return opts->exit_code;
        if (key == OPT_USES)
            code = opts_number(opts, "--uses", 1, USES_MAX, &uses);
        else if (key == OPT_REPLACE)
            code = opts_number(opts, "--replace", 0, INT32_MAX, &replaced);
        else
            flags = BUS_DEPARTURE_FORCE;
    }
    if (code == CTL_OK && replaced >= 0 && uses > 1)
        code = ctl_usage(ctl, "only one broker can replace another: omit --uses");
    if (code == CTL_OK && replaced < 0 && flags != 0)
        code = ctl_usage(ctl, "--force needs --replace");
    if (code == CTL_OK)
        code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK)
        code = ctl_connect(ctl, &bus);
    if (code != CTL_OK)
        return code;
    int rc = replaced < 0 ? bus_cluster_invite(bus, (int32_t)uses, &invitation)
                          : bus_cluster_replace(bus, (int32_t)replaced, flags, &invitation);
    code = rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : print(ctl, &invitation, uses);
    bus_close(&bus);
    return code;
}

const struct command command_cluster_invite = {
    .group = "cluster",
    .name = "invite",
    .arguments = "",
    .text = "Print a token with which another broker joins the cluster.",
    .options = options,
    .examples = examples,
    .run = run,
};
