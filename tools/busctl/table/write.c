/* SPDX-License-Identifier: Apache-2.0
 * `table put` and `table delete`. Like `produce`, they print nothing on success.
 */
#include "base/err.h"
#include "busctl/records/input.h"
#include "busctl/table/session.h"

#include <string.h>
#include <unistd.h>

static const struct opt_def options[] = {TABLE_OPTION_SET, {0}};

/* Sets a key, or deletes it if `value` is NULL. Returns an exit code. */
static int
write_key(const struct table_session *session, const char *key, const char *value, size_t size)
{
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
    struct input input;
    if (input_init(&input, STDIN_FILENO, "", 0) < 0)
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

static const char *const put_examples[] = {
    "$0 table put robots arm idle",
    "date | $0 table put robots started",
    NULL,
};

const struct command command_table_put = {
    .group = "table",
    .name = "put",
    .arguments = "TABLE KEY [VALUE]",
    .text = "Set a key to VALUE, or to all of standard input.",
    .options = options,
    .examples = put_examples,
    .first = OPT_TOPIC,
    .run = run_put,
};

/* ---- delete ---------------------------------------------------------------------------------- */

static int
delete_keys(struct table_session *session)
{
    int code = CTL_OK;
    for (char **key = session->arguments; *key && code == CTL_OK; key++)
        code = write_key(session, *key, NULL, 0);
    return code;
}

static int
run_delete(struct ctl *ctl, struct opts *opts)
{
    static const struct table_action action = {
        .needs_key = true, .only_writes = true, .arguments_max = -1, .run = delete_keys};
    return table_session_run(ctl, opts, &action);
}

static const char *const delete_examples[] = {"$0 table delete robots started", NULL};

const struct command command_table_delete = {
    .group = "table",
    .name = "delete",
    .arguments = "TABLE KEY...",
    .text = "Delete keys, which need not exist. To delete the whole table, use 'topic delete'.",
    .options = options,
    .examples = delete_examples,
    .first = OPT_TOPIC,
    .run = run_delete,
};
