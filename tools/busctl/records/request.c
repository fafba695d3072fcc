/* SPDX-License-Identifier: Apache-2.0
 * `request`: sends requests to a service, one at a time, and prints the replies.
 */
#include "busctl/cli/command.h"
#include "busctl/output/stdout.h"
#include "busctl/records/consume.h"
#include "busctl/records/input.h"

#include <string.h>
#include <unistd.h>

struct request {
    struct bus_config *config; /* owned */
    int64_t timeout_ms;
    const char *key; /* NULL: none */
    bool is_whole;
    const char *format_text;
    struct format format;
    struct bus_requester *requester;
};

static const struct opt_def options[] = {
    {'t', "timeout", "DURATION", "wait this long for each reply, as in 500ms or 1m; default: 5s",
        OPT_NOTHING},
    {'k', "key", "KEY", "send this key", OPT_NOTHING},
    {'w', "whole", NULL, "send all of standard input as one request", OPT_NOTHING},
    {'f', "format", "FORMAT", "output format, as in 'consume'; default: %s\\n", OPT_NOTHING},
    {'X', "set", "NAME=VALUE", "set a client setting, such as reply.topic; may be repeated",
        OPT_CLIENT_SETTING},
    {0},
};

static const char *const examples[] = {
    "$0 request shout hello",
    "seq 3 | $0 request -t 30s -J shout",
    NULL,
};

static int
parse(struct opts *opts, struct request *request)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == 't')
            code = opts_duration(opts, "-t", 1, INT32_MAX, &request->timeout_ms);
        else if (key == 'k')
            request->key = opts->value;
        else if (key == 'w')
            request->is_whole = true;
        else if (key == 'f')
            request->format_text = opts->value;
        else
            code = opts_config_pair(opts, request->config);
    }

    if (code == CTL_OK)
        code = opts_expect(opts, 1, request->is_whole ? 1 : -1, "service name");
    if (code == CTL_OK && format_init(&request->format, request->format_text) < 0)
        return ctl_usage(opts->ctl, "-f: %s", bus_error());
    request->format.for_terminal = isatty(STDOUT_FILENO);
    return code;
}

static int
send_one(struct ctl *ctl, const struct request *request, const char *value, size_t size)
{
    const struct bus_message message = {.key = request->key,
        .key_size = request->key ? strlen(request->key) : 0,
        .value = value,
        .value_size = size};
    struct bus_record reply;
    int rc = bus_request(request->requester, &message, &reply, (int)request->timeout_ms);
    if (rc == -BUS_ERR_REMOTE_ERROR)
        return ctl_fail(ctl, "the server has replied with an error: %s", bus_error());
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    int code = consume_print(ctl, &request->format, &reply, NULL);
    return code == CTL_OK ? ctl_flush(ctl) : code;
}

static int
send_input(struct ctl *ctl, const struct request *request, struct record_limit *limit)
{
    struct input input;
    if (input_init(&input, STDIN_FILENO, "\n", !request->is_whole, limit) < 0)
        return ctl_no_memory(ctl);

    int code = CTL_OK, status;
    char *value;
    size_t size;
    while (code == CTL_OK && !stdout_error() &&
           (status = input_next(&input, &value, &size)) != INPUT_END) {
        if (status == INPUT_RECORD)
            code = send_one(ctl, request, value, size);
        else if ((status = input_fill(&input)) < 0)
            code = ctl_fail_bus(ctl, status, "standard input");
    }
    input_fini(&input);
    return code;
}

static int
send_all(struct ctl *ctl, struct request *request, char **arguments)
{
    struct bus *bus;
    int code = ctl_connect_with(ctl, request->config, &bus);
    if (code != CTL_OK)
        return code;

    struct record_limit limit = record_limit_make(bus, request->config, arguments[0]);
    int rc = bus_requester_open(bus, arguments[0], request->config, &request->requester);
    if (rc < 0)
        code = ctl_fail_bus(ctl, rc, arguments[0]);
    else if (!arguments[1])
        code = send_input(ctl, request, &limit);
    for (char **value = arguments + 1; *value && code == CTL_OK; value++)
        code = send_one(ctl, request, *value, strlen(*value));

    bus_requester_close(&request->requester);
    bus_close(&bus);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct request request = {
        .config = ctl_consumer_config_new(), .timeout_ms = 5000, .format_text = "%s\\n"};
    if (!request.config)
        return ctl_no_memory(ctl);
    int code = parse(opts, &request);
    if (code == CTL_OK)
        code = send_all(ctl, &request, opts_arguments(opts));
    format_fini(&request.format);
    bus_config_free(&request.config);
    return code;
}

const struct command command_request = {
    .name = "request",
    .arguments = "SERVICE [VALUE]...",
    .text = "Send each value, or each line of standard input, as a request and print its reply.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .run = run,
};
