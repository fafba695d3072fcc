/* SPDX-License-Identifier: Apache-2.0
 * `table put`, `table delete` and `table add`. Like `produce`, the first two print nothing on
 * success.
 */
#include "base/err.h"
#include "busctl/records/input.h"
#include "busctl/table/session.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { EXIT_MISMATCH = 4, EXIT_IN_DOUBT = 5 };

/* Reports the error of a conditional write. Returns an exit code. */
static int
fail_update(const struct table_session *session, int rc)
{
    int code = ctl_fail_bus(session->ctl, rc, NULL);
    return rc == -BUS_ERR_IN_DOUBT ? EXIT_IN_DOUBT : code;
}

static int
write_key_if(const struct table_session *session, const char *key, const char *value, size_t size)
{
    const char *expected = session->expected;
    int rc = bus_table_put_if(
        session->table, key, strlen(key), expected, expected ? strlen(expected) : 0, value, size);
    if (rc != 0)
        return rc < 0 ? fail_update(session, rc) : CTL_OK;

    ctl_fail(session->ctl, "table %s: nothing was written, because key %s %s", session->name, key,
        expected ? "does not have the expected value" : "exists");
    return EXIT_MISMATCH;
}

/* Sets a key, or deletes it if `value` is NULL. Returns an exit code. */
static int
write_key(const struct table_session *session, const char *key, const char *value, size_t size)
{
    if (session->has_condition)
        return write_key_if(session, key, value, size);
    if (!*key)
        return ctl_fail(session->ctl, "table %s: the key is empty: a key needs at least one byte",
            session->name);

    const struct bus_message message = {.has_partition = true,
        .key = key,
        .key_size = strlen(key),
        .value = value,
        .value_size = size};
    int rc = err_prefix(
        bus_send(session->topic, &message, NULL), "cannot write to table %s", session->name);
    return rc < 0 ? ctl_fail_bus(session->ctl, rc, NULL) : CTL_OK;
}

/* ---- put ------------------------------------------------------------------------------------- */

static int
put_value(const struct table_session *session, const char *value, size_t size)
{
    return write_key(session, session->arguments[0], size > 0 ? value : "", size);
}

static int
put_input(const struct table_session *session)
{
    struct record_limit limit =
        record_limit_make(session->ctl->bus, session->config, session->name);
    struct input input;
    if (input_init(&input, STDIN_FILENO, "", 0, &limit) < 0)
        return ctl_no_memory(session->ctl);

    char *value = NULL;
    size_t size = 0;
    int rc = 0;
    while (rc == 0 && input_next(&input, &value, &size) == INPUT_MORE)
        rc = input_fill(&input);
    int code =
        rc < 0 ? ctl_fail_bus(session->ctl, rc, "standard input") : put_value(session, value, size);

    input_fini(&input);
    return code;
}

static int
put(struct table_session *session)
{
    const char *value = session->arguments[1];
    return value ? put_value(session, value, strlen(value)) : put_input(session);
}

static int
run_put(struct ctl *ctl, struct opts *opts)
{
    static const struct table_action action = {
        .needs_key = true, .only_writes = true, .arguments_max = 2, .run = put};
    return table_session_run(ctl, opts, &action);
}

static const struct opt_def put_options[] = {
    {TABLE_OPT_IF_ABSENT, "if-absent", NULL,
        "only if the key does not exist; otherwise exit with 4", OPT_NOTHING},
    {TABLE_OPT_IF_VALUE, "if-value", "OLD", "only if the key has this value; otherwise exit with 4",
        OPT_NOTHING},
    TABLE_OPTION_SET,
    {0},
};

static const char *const put_examples[] = {
    "$0 table put robots arm idle",
    "$0 table put --if-absent robots crane idle",
    "date | $0 table put robots started",
    NULL,
};

const struct command command_table_put = {
    .group = "table",
    .name = "put",
    .arguments = "TABLE KEY [VALUE]",
    .text = "Set a key to VALUE, or to all of standard input.",
    .options = put_options,
    .examples = put_examples,
    .first = OPT_TOPIC,
    .run = run_put,
};

/* ---- delete ---------------------------------------------------------------------------------- */

/* Sends tombstones in shared batches, since one alone can take more space than it frees. */
static int
send_tombstones(const struct table_session *session, char **keys)
{
    enum { MESSAGES_MAX = 256 };
    while (*keys) {
        struct bus_message messages[MESSAGES_MAX];
        int count = 0;
        for (; keys[count] && count < MESSAGES_MAX; count++)
            messages[count] = (struct bus_message){
                .has_partition = true, .key = keys[count], .key_size = strlen(keys[count])};

        int sent = bus_send_many(session->topic, messages, count);
        if (sent < 0)
            return sent;
        keys += sent;
    }
    return bus_flush(session->producer, -1);
}

static int
delete_keys(struct table_session *session)
{
    char **keys = session->arguments;
    if (!keys[1])
        return write_key(session, keys[0], NULL, 0);
    if (session->has_condition)
        return ctl_usage(session->ctl, "--if-value takes only one key");

    for (char **key = keys; *key; key++)
        if (!**key)
            return ctl_fail(session->ctl, "table %s: a key is empty: a key needs at least one byte",
                session->name);

    int rc = err_prefix(send_tombstones(session, keys), "cannot write to table %s", session->name);
    return rc < 0 ? ctl_fail_bus(session->ctl, rc, NULL) : CTL_OK;
}

static int
run_delete(struct ctl *ctl, struct opts *opts)
{
    static const struct table_action action = {
        .needs_key = true, .only_writes = true, .arguments_max = -1, .run = delete_keys};
    return table_session_run(ctl, opts, &action);
}

static const struct opt_def delete_options[] = {
    {TABLE_OPT_IF_VALUE, "if-value", "OLD", "only if the key has this value; otherwise exit with 4",
        OPT_NOTHING},
    TABLE_OPTION_SET,
    {0},
};

static const char *const delete_examples[] = {"$0 table delete robots started", NULL};

const struct command command_table_delete = {
    .group = "table",
    .name = "delete",
    .arguments = "TABLE KEY...",
    .text = "Delete keys, which need not exist. To delete the whole table, use 'topic delete'.",
    .options = delete_options,
    .examples = delete_examples,
    .first = OPT_TOPIC,
    .run = run_delete,
};

/* ---- add ------------------------------------------------------------------------------------- */

static int
add(struct table_session *session)
{
    const char *key = session->arguments[0];
    const char *text = session->arguments[1] ? session->arguments[1] : "1";
    char *end;
    errno = 0;
    int64_t amount = strtoll(text, &end, 10);
    if (errno != 0 || end == text || *end)
        return ctl_usage(
            session->ctl, "invalid amount '%s': expected an integer of up to 64 bits", text);

    int64_t sum;
    int rc = bus_table_add(session->table, key, strlen(key), amount, &sum);
    if (rc < 0)
        return fail_update(session, rc);

    printf("%lld\n", (long long)sum); /* which is also JSON */
    return CTL_OK;
}

static int
run_add(struct ctl *ctl, struct opts *opts)
{
    static const struct table_action action = {.needs_key = true, .arguments_max = 2, .run = add};
    return table_session_run(ctl, opts, &action);
}

static const struct opt_def add_options[] = {TABLE_OPTION_SET, {0}};

static const char *const add_examples[] = {
    "$0 table add robots parts",
    "$0 table add robots parts -- -5",
    NULL,
};

const struct command command_table_add = {
    .group = "table",
    .name = "add",
    .arguments = "TABLE KEY [N]",
    .text = "Add N, or 1, to a counter atomically, and print the new number.",
    .options = add_options,
    .examples = add_examples,
    .first = OPT_TOPIC,
    .run = run_add,
};
