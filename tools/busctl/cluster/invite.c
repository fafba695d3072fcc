/* SPDX-License-Identifier: Apache-2.0
 * `cluster invite`, `cluster tokens` and `cluster revoke`: the tokens with which brokers join.
 */
#include "busctl/cli/command.h"
#include "busctl/cli/replicas.h"
#include "text/two_brokers.h"

#include <bus/cluster.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- cluster invite -------------------------------------------------------------------------- */

enum { OPT_USES = OPT_LONG, OPT_REPLACE, OPT_FORCE, OPT_NO_ROLES, USES_MAX = 63 };

static const struct opt_def options[] = {
    {OPT_USES, "uses", "N", "the number of brokers that may join with the token (default: 1)",
        OPT_NOTHING},
    {OPT_NO_ROLES, "no-roles", NULL, "print the command for a host that may come and go",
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
    "$0 cluster invite --no-roles > token",
    "$0 cluster invite --replace 3 > token",
    NULL,
};

/**
 * Makes the output private if it is a file. The token is a secret, and the shell has usually
 * created that file with a mode that lets every user read it.
 */
static int
protect_output(struct ctl *ctl)
{
    struct stat status;
    if (fstat(STDOUT_FILENO, &status) < 0 || !S_ISREG(status.st_mode) ||
        !(status.st_mode & (S_IRWXG | S_IRWXO)) ||
        fchmod(STDOUT_FILENO, status.st_mode & S_IRWXU) == 0)
        return CTL_OK;
    return ctl_fail(ctl,
        "other users could read the token, because the mode of the output file cannot be changed "
        "(%s): create the file with umask 077",
        strerror(errno));
}

/** Returns true if only one broker is known to have a role. */
static bool
is_single_broker(struct ctl *ctl)
{
    struct bus_cluster *cluster;
    if (bus_cluster_fetch(ctl->bus, &cluster) < 0)
        return false;

    struct bus_broker_state broker;
    int count = 0;
    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++)
        count += broker_has_roles(&broker);
    bus_cluster_free(&cluster);
    return count == 1;
}

static int
print(struct ctl *ctl, const struct bus_invitation *invitation, int64_t uses, bool has_roles)
{
    if (!ctl->json) {
        puts(invitation->token);
        ctl_note(ctl,
            "the token admits %d broker%s within an hour; keep it secret, and run on %s: "
            "busd --set cluster.listener=HOST:PORT %s--join FILE",
            (int)uses, uses == 1 ? "" : "s", uses == 1 ? "the new host" : "each new host",
            has_roles ? "" : "--set node.roles= ");
        if (has_roles && uses == 1 && is_single_broker(ctl))
            ctl_note(ctl, TWO_BROKERS_ADVICE);
        return ctl_flush(ctl);
    }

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
    struct bus_invitation invitation;
    int64_t uses = 1, replaced = -1;
    uint32_t flags = 0;
    bool has_roles = true;
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == OPT_USES)
            code = opts_number(opts, "--uses", 1, USES_MAX, &uses);
        else if (key == OPT_REPLACE)
            code = opts_number(opts, "--replace", 0, INT32_MAX, &replaced);
        else if (key == OPT_NO_ROLES)
            has_roles = false;
        else
            flags = BUS_DEPARTURE_FORCE;
    }
    if (code != CTL_OK)
        return code;

    /* `replaced` is -1 without --replace. --force concerns only the removal of the replaced
     * broker. */
    if (replaced >= 0 && uses > 1)
        return ctl_usage(ctl, "only one broker can replace another: omit --uses");
    if (replaced < 0 && flags != 0)
        return ctl_usage(ctl, "--force needs --replace");

    code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK)
        code = protect_output(ctl);
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    int rc = replaced < 0 ? bus_cluster_invite(ctl->bus, (int32_t)uses, &invitation)
                          : bus_cluster_replace(ctl->bus, (int32_t)replaced, flags, &invitation);
    return rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : print(ctl, &invitation, uses, has_roles);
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

/* ---- cluster tokens -------------------------------------------------------------------------- */

enum { ID_DIGITS = 8 };

static const char *const tokens_examples[] = {"$0 cluster tokens", NULL};

static void
print_tokens(struct out *out, const struct bus_token *tokens, int count)
{
    out_list(out, NULL);
    for (const struct bus_token *token = tokens; token < tokens + count; token++) {
        char id[ID_DIGITS + 1];
        snprintf(id, sizeof id, "%08x", (unsigned)token->id);
        out_object(out, NULL);
        out_text(out, "id", id);
        out_integer(out, "uses_left", token->uses_left);
        out_time(out, "expires", token->expires_ms);
        out_text(out, "issuer", token->issuer);
        out_integer(out, "broker", token->node);
        if (token->replaced_node < 0)
            out_none(out, "replaces");
        else
            out_integer(out, "replaces", token->replaced_node);
        out_end(out);
    }
    out_end(out);
}

static int
run_tokens(struct ctl *ctl, struct opts *opts)
{
    struct bus_token tokens[BUS_TOKENS_MAX];
    int code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;
    int count = bus_cluster_list_tokens(ctl->bus, tokens, BUS_TOKENS_MAX);
    if (count < 0)
        return ctl_fail_bus(ctl, count, NULL);
    print_tokens(ctl->out, tokens, count);
    return CTL_OK;
}

const struct command command_cluster_tokens = {
    .group = "cluster",
    .name = "tokens",
    .arguments = "",
    .text = "List the tokens with which a broker can still join.",
    .examples = tokens_examples,
    .run = run_tokens,
};

/* ---- cluster revoke -------------------------------------------------------------------------- */

static const char *const revoke_examples[] = {
    "$0 cluster revoke 3fa81c07",
    "$0 cluster revoke all",
    NULL,
};

static int
run_revoke(struct ctl *ctl, struct opts *opts)
{
    int code = opts_expect(opts, 1, 1, "token id");
    if (code != CTL_OK)
        return code;

    const char *text = opts_arguments(opts)[0];
    bool is_all = strcmp(text, "all") == 0;
    /* An id is a non-negative 32-bit number in hexadecimal. The message does not repeat the
     * argument, because the user may have passed the secret token instead. */
    if (!is_all && (strlen(text) != ID_DIGITS || strspn(text, "0123456789abcdef") != ID_DIGITS ||
                       text[0] > '7'))
        return ctl_usage(ctl, "invalid token id: expected an id from 'cluster tokens', or all");

    if ((code = ctl_connect(ctl)) != CTL_OK)
        return code;
    int rc = bus_cluster_revoke_token(
        ctl->bus, is_all ? BUS_ALL_TOKENS : (int32_t)strtol(text, NULL, 16));
    return rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : ctl_done(ctl, "token", text, "revoked");
}

const struct command command_cluster_revoke = {
    .group = "cluster",
    .name = "revoke",
    .arguments = "ID|all",
    .text = "Revoke an unused token, or all of them.",
    .examples = revoke_examples,
    .run = run_revoke,
};
