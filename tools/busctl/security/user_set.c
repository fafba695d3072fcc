/* SPDX-License-Identifier: Apache-2.0
 * `user add` and `user passwd`, which differ only in whether the user must already exist.
 */
#include "busctl/cli/command.h"
#include "busctl/security/password.h"

#include <string.h>
#include <strings.h>

enum {
    MECHANISMS = 2,
    ITERATIONS = 8192,
    ITERATIONS_MIN = 4096,
    ITERATIONS_MAX = 16384,
};

struct user_args {
    const char *file;
    int64_t iterations;
    enum bus_mechanism mechanisms[MECHANISMS];
    int count;
};

static const struct opt_def options[] = {
    {'f', "password-file", "FILE",
        "read the password from the first line of FILE; '-' is standard input", OPT_FILE},
    {'m', "mechanism", "scram-sha-256|scram-sha-512",
        "set the password for this mechanism only; default: both", OPT_NOTHING},
    {'i', "iterations", "N", "hash iterations, 4096 to 16384; default: 8192", OPT_NOTHING},
    {0},
};

static const char *const add_examples[] = {
    "$0 user add anna",
    "$0 user add gateway --password-file /etc/shmbus/gateway.password",
    NULL,
};

static const char *const passwd_examples[] = {
    "$0 user passwd anna",
    "$0 user passwd gateway -f - < new.password",
    NULL,
};

static int
parse_mechanism(const struct opts *opts, struct user_args *args)
{
    args->count = 1;
    if (strcasecmp(opts->value, "scram-sha-256") == 0)
        args->mechanisms[0] = BUS_SCRAM_SHA_256;
    else if (strcasecmp(opts->value, "scram-sha-512") == 0)
        args->mechanisms[0] = BUS_SCRAM_SHA_512;
    else
        return ctl_usage(opts->ctl,
            "unknown mechanism '%s': expected scram-sha-256 or scram-sha-512", opts->value);
    return CTL_OK;
}

static int
parse(struct opts *opts, struct user_args *args)
{
    int code = CTL_OK;
    *args = (struct user_args){.iterations = ITERATIONS,
        .mechanisms = {BUS_SCRAM_SHA_256, BUS_SCRAM_SHA_512},
        .count = MECHANISMS};

    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == 'f')
            args->file = opts->value;
        else if (key == 'm')
            code = parse_mechanism(opts, args);
        else
            code = opts_number(opts, "-i", ITERATIONS_MIN, ITERATIONS_MAX, &args->iterations);
    }
    return code == CTL_OK ? opts_expect(opts, 1, 1, "user name") : code;
}

/** Sets *exists if the user has credentials. Reports errors and returns an exit code. */
static int
check_user_exists(struct ctl *ctl, struct bus *bus, const char *user, bool *exists)
{
    struct bus_users *users;
    struct bus_user entry;
    int rc = bus_users_fetch(bus, user, &users);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, user);

    *exists = bus_users_get(users, 0, &entry) == 0;
    bus_users_free(&users);
    return CTL_OK;
}

static int
set_password(struct ctl *ctl, struct bus *bus, const char *user, const struct user_args *args)
{
    struct password password;
    struct password_salted salted[MECHANISMS];
    struct bus_password credentials[MECHANISMS];

    int code = password_read(ctl, args->file, &password);
    for (int i = 0; code == CTL_OK && i < args->count; i++) {
        code = password_salt(
            ctl, &password, args->mechanisms[i], (int32_t)args->iterations, &salted[i]);
        credentials[i] = salted[i].credential;
    }
    password_wipe(&password);
    if (code != CTL_OK)
        return code;

    int rc = bus_user_set(bus, user, credentials, (size_t)args->count);
    return rc < 0 ? ctl_fail_bus(ctl, rc, user) : CTL_OK;
}

static int
set_user(struct ctl *ctl, struct opts *opts, bool is_new)
{
    struct user_args args;
    bool exists = false;
    int code = parse(opts, &args);
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    const char *user = opts_arguments(opts)[0];
    /* busd has one request for both commands. Without this check, `add` could replace a password,
     * and a misspelled name in `passwd` would create a user. */
    code = check_user_exists(ctl, ctl->bus, user, &exists);
    if (code == CTL_OK && exists && is_new)
        code = ctl_fail(ctl, "user %s already exists: use '%s user passwd' to change the password",
            user, ctl->program);
    if (code == CTL_OK && !exists && !is_new)
        code = ctl_fail(
            ctl, "user %s does not exist: use '%s user add' to create it", user, ctl->program);

    if (code == CTL_OK)
        code = set_password(ctl, ctl->bus, user, &args);
    if (code == CTL_OK)
        code = ctl_done(ctl, "user", user, is_new ? "added" : "password changed");

    if (code == CTL_OK && is_new && !ctl->json)
        ctl_note(ctl,
            "by default, a user has only the rights of its ACLs: grant them with "
            "'%s acl add %s -t TOPIC -g GROUP -o read,write --keep-defaults'",
            ctl->program, user);
    return code;
}

static int
run_add(struct ctl *ctl, struct opts *opts)
{
    return set_user(ctl, opts, true);
}

static int
run_passwd(struct ctl *ctl, struct opts *opts)
{
    return set_user(ctl, opts, false);
}

const struct command command_user_add = {
    .group = "user",
    .name = "add",
    .arguments = "USER",
    .text = "Create a user for password authentication over the network (SASL/SCRAM).",
    .options = options,
    .examples = add_examples,
    .run = run_add,
};

const struct command command_user_passwd = {
    .group = "user",
    .name = "passwd",
    .arguments = "USER",
    .text = "Change a user's password, and close the connections that have used it.",
    .options = options,
    .examples = passwd_examples,
    .run = run_passwd,
};
