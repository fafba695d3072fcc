/* SPDX-License-Identifier: Apache-2.0
 * Opens a table for a command; see session.h.
 */
#include "busctl/table/session.h"

#include "busctl/cli/ttl.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int
parse(struct opts *opts, const struct table_action *action, struct bus_config *config,
    struct table_session *session)
{
    const char *format = action->default_format;
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == 'f') {
            format = opts->value;
            session->has_own_format = true;
        } else if (key == TABLE_OPT_IF_ABSENT || key == TABLE_OPT_IF_VALUE) {
            if (session->has_condition)
                return ctl_usage(opts->ctl, "give only one condition: --if-absent or --if-value");
            session->has_condition = true;
            session->expected = key == TABLE_OPT_IF_VALUE ? opts->value : NULL;
        } else {
            code = opts_config_pair(opts, config);
        }
    }

    int max = action->arguments_max < 0 ? -1 : action->arguments_max + 1;
    if (code == CTL_OK)
        code = opts_expect(
            opts, 1, max, "table name; 'topic list' shows tables among the other topics");
    if (code == CTL_OK && action->needs_key)
        code = opts_expect(opts, 2, max, "key");
    if (code != CTL_OK)
        return code;
    session->name = opts_arguments(opts)[0];
    session->arguments = opts_arguments(opts) + 1;

    if (format && format_init(&session->format, format) < 0)
        return ctl_usage(opts->ctl, "-f: %s", bus_error());
    session->format.for_terminal = isatty(STDOUT_FILENO);
    return CTL_OK;
}

/*
 * Opens only a producer. Loading the entries would need the right to read them, and would fail for
 * the very table that is too large and needs deletions.
 */
static int
open_producer(struct table_session *session, struct bus_config *config)
{
    struct bus *bus = session->ctl->bus;
    int64_t ttl_ms;
    int rc = 0;

    /* libbus explains why the name is not that of a table, and what to do. */
    if (table_fetch_ttl(bus, session->name, &ttl_ms) <= 0)
        rc = bus_table_open(bus, session->name, config, &session->table);

    static const struct bus_setting fixed[] = {
        {"acks", "all"}, {"transactional.id", ""}, {"allow.auto.create.topics", "false"}};
    for (size_t i = 0; rc == 0 && i < sizeof fixed / sizeof fixed[0]; i++)
        rc = bus_config_set(config, fixed[i].name, fixed[i].value);

    if (rc == 0)
        rc = bus_producer_open(bus, config, &session->producer);
    return rc < 0 ? rc : bus_producer_topic(session->producer, session->name, &session->topic);
}

static int
open_table(
    struct table_session *session, const struct table_action *action, struct bus_config *config)
{
    struct bus *bus = session->ctl->bus;
    if (action->only_writes && !session->has_condition)
        return open_producer(session, config);
    if (!action->needs_key)
        return bus_table_open(bus, session->name, config, &session->table);

    const char *key = session->arguments[0];
    return bus_table_open_key(bus, session->name, key, strlen(key), config, &session->table);
}

int
table_session_run(struct ctl *ctl, struct opts *opts, const struct table_action *action)
{
    struct bus_config *config = bus_config_new();
    struct table_session session = {.ctl = ctl, .config = config};
    if (!config)
        return ctl_no_memory(ctl);

    int code = parse(opts, action, config, &session);
    if (code == CTL_OK)
        code = ctl_connect_with(ctl, config, &ctl->bus);
    if (code == CTL_OK) {
        bus_on_log(ctl->bus, ctl_print_warning, ctl);
        int rc = open_table(&session, action, config);
        code = rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : action->run(&session);
    }

    (void)bus_table_close(&session.table, 0);
    (void)bus_producer_close(&session.producer, 0); /* each write has been awaited */
    format_fini(&session.format);
    bus_config_free(&config);
    return code;
}
