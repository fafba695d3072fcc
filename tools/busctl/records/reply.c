/* SPDX-License-Identifier: Apache-2.0
 * `reply`: serves a service as a worker of a share group, by echoing or by running a command.
 */
#include "base/err.h"
#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"
#include "busctl/cli/record_limit.h"
#include "busctl/records/handler.h"
#include "busctl/records/lines.h"
#include "text/service_topic.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

enum { CLOSE_MS = 10000 };

struct server {
    struct bus_config *config; /* owned */
    int64_t count;             /* requests to serve; -1: no limit */
    const char *service;
    char **command; /* NULL-terminated; empty: echo */
    struct lines_options lines;
    struct bus_responder *responder;
    struct bus_consumer *consumer;
    char reply_topic[REPLY_TOPIC_BYTES_MAX];
    struct record_limit limit; /* for the output of the command */
};

static const struct opt_def options[] = {
    {OPT_LINES, "lines", NULL, "start the command once; requests and answers are lines of JSON",
        OPT_NOTHING},
    {OPT_CONCURRENCY, "concurrency", "N", "with --lines: run up to N requests at once; default: 1",
        OPT_NOTHING},
    {'G', "group", "GROUP", "share the requests with this group; default: the service's name",
        OPT_GROUP},
    {'c', "count", "COUNT", "exit after COUNT requests", OPT_NOTHING},
    {'X', "set", "NAME=VALUE", "set a client setting; may be repeated", OPT_CLIENT_SETTING},
    {0},
};

static const char *const examples[] = {
    "$0 reply echo",
    "$0 reply shout -- tr a-z A-Z",
    "$0 reply --lines --concurrency 16 shout -- node server.js",
    NULL,
};

static int
parse(struct opts *opts, struct server *server)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == 'G')
            code = opts_config(opts, server->config, "group.id", opts->value);
        else if (key == OPT_LINES || key == OPT_CONCURRENCY)
            code = lines_parse_option(opts, key, &server->lines);
        else if (key == 'c')
            code = opts_number(opts, "-c", 0, INT64_MAX, &server->count);
        else
            code = opts_config_pair(opts, server->config);
    }
    if (code == CTL_OK)
        code = opts_expect(opts, 1, -1, "service name");
    if (code != CTL_OK)
        return code;

    server->service = opts_arguments(opts)[0];
    server->command = opts_arguments(opts) + 1;
    code = lines_check_options(opts->ctl, &server->lines, server->command);
    if (code != CTL_OK || *bus_config_get(server->config, "group.id"))
        return code;
    return opts_config(opts, server->config, "group.id", server->service);
}

/* ---- serving --------------------------------------------------------------------------------- */

static int
reply_by_command(const struct server *server, const struct bus_record *request)
{
    struct handler_output output;
    int rc =
        handler_capture(server->command, server->consumer, request, server->limit.bytes, &output);
    if (rc == -BUS_ERR_MESSAGE_TOO_LARGE)
        return err_hint(rc, "for larger replies in topic %s, raise %s, and restart the server",
            server->reply_topic, server->limit.setting);
    if (rc < 0)
        return rc;

    rc = bus_reply(server->responder, request,
        &(struct bus_message){.value = output.bytes, .value_size = output.size});
    handler_output_fini(&output);
    return rc;
}

static void
serve_one(const struct ctl *ctl, const struct server *server, const struct bus_record *request)
{
    const struct bus_message echo = {.value = request->value, .value_size = request->value_size};
    int rc = *server->command ? reply_by_command(server, request)
                              : bus_reply(server->responder, request, &echo);
    if (rc == 0)
        return;

    char text[ERR_TEXT_BYTES_MAX];
    err_save(text, sizeof text);
    ctl_note(ctl, "%s-%d at offset %lld: %s", request->topic, (int)request->partition,
        (long long)request->offset, text);
    (void)bus_reply_error(server->responder, request, text); /* fails if the reply has no address */
}

static int
serve(struct ctl *ctl, struct bus *bus, struct server *server)
{
    /* Query the limit in advance, because a command would go on writing during the query. */
    int rc = service_get_reply_topic(server->service, server->reply_topic);
    server->limit = record_limit_make(bus, server->config, server->reply_topic);
    if (rc == 0 && *server->command)
        record_limit_update(&server->limit);

    interrupt_catch(server->consumer);
    ctl_note(ctl, "serving %s", server->service);

    while (rc >= 0 && server->count != 0 && !interrupted()) {
        struct bus_record request;
        rc = bus_poll(server->consumer, &request, 1, -1);
        if (rc <= 0)
            continue;

        serve_one(ctl, server, &request);
        server->count -= server->count > 0;
        (void)bus_ack(server->consumer, &request, BUS_ACCEPT); /* or else it is repeated */
    }
    interrupt_release();
    return rc;
}

static int
open_and_serve(struct ctl *ctl, struct server *server)
{
    struct bus *bus;
    handler_name_client(server->command, server->config);
    int code = ctl_connect_with(ctl, server->config, &bus);
    if (code != CTL_OK)
        return code;
    bus_on_log(bus, ctl_print_warning, ctl);

    int rc = bus_responder_open(bus, server->service, server->config, &server->responder);
    if (rc == 0)
        rc = bus_consumer_open(bus, server->config, &server->consumer);
    if (rc == 0)
        rc = bus_subscribe_shared(server->consumer, &server->service, 1);
    if (rc == 0 && server->lines.is_enabled)
        code = lines_run(ctl, &(struct lines_worker){.command = server->command,
                                  .topic = server->service,
                                  .consumer = server->consumer,
                                  .responder = server->responder,
                                  .concurrency = server->lines.concurrency,
                                  .count = server->count});
    else if (rc == 0)
        rc = serve(ctl, bus, server);
    if (rc < 0)
        code = ctl_fail_bus(ctl, rc, server->service);

    rc = bus_responder_close(&server->responder, CLOSE_MS);
    if (rc < 0 && code == CTL_OK)
        code = ctl_fail_bus(ctl, rc, server->service);
    if (code != CTL_OK) /* the error has already said what becomes of unanswered requests */
        bus_on_log(bus, NULL, NULL);
    /* A failure is only a warning, because an answered request does not run again. */
    (void)bus_consumer_close(&server->consumer, -1);
    bus_close(&bus);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct server server = {.config = ctl_consumer_config_new(), .count = -1};
    if (!server.config)
        return ctl_no_memory(ctl);
    int code = parse(opts, &server);
    if (code == CTL_OK)
        code = open_and_serve(ctl, &server);
    bus_config_free(&server.config);
    return code;
}

const struct command command_reply = {
    .name = "reply",
    .arguments = "SERVICE [-- COMMAND [ARGUMENT]...]",
    .text = "Reply to each request with the output of a command, or else with its own value.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_FILE,
    .run = run,
};
