/* SPDX-License-Identifier: Apache-2.0
 * shmbus_mosquitto.so: the functions that Mosquitto calls, all on its only thread. See
 * shmbus-mosquitto(8) and docs/design/mqtt.md.
 */
#include "base/clock.h"
#include "base/err.h"
#include "mosquitto/api.h"
#include "mosquitto/publisher.h"
#include "mosquitto/status.h"
#include "mosquitto/store.h"

#include <stdlib.h>

enum {
    INTERFACE_VERSION = 5,
    STOP_MS = 2000, /* for the last commits, in addition to the option timeout_ms */
};

struct plugin {
    mosquitto_plugin_id_t *id;
    struct tasks tasks;
    struct store store;
    struct publisher publisher;
    struct status status;
};

static int
on_message(int type, void *event, void *context)
{
    (void)type;
    struct plugin *plugin = context;
    int rc = store_message(&plugin->store, event);
    report_log(&plugin->tasks.report, false); /* there may be no ticks */
    return rc;
}

static int
on_tick(int type, void *event, void *context)
{
    (void)type;
    (void)event;
    struct plugin *plugin = context;
    publisher_tick(&plugin->publisher);
    report_log(&plugin->tasks.report, false);
    return MOSQ_ERR_SUCCESS;
}

static int
register_callback(struct plugin *plugin, int type, MOSQ_FUNC_generic_callback callback)
{
    int rc = mosquitto_callback_register(plugin->id, type, callback, NULL, plugin);
    if (rc == MOSQ_ERR_ALREADY_EXISTS)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "the plug-in is loaded twice: put all its options after one plugin line");
    if (rc != MOSQ_ERR_SUCCESS)
        return err_set(BUS_ERR_SYSTEM, "cannot register a callback: %s", mosquitto_strerror(rc));
    return 0;
}

static void
close_plugin(struct plugin *plugin)
{
    struct tasks *tasks = &plugin->tasks;
    mosquitto_callback_unregister(plugin->id, MOSQ_EVT_MESSAGE, on_message, NULL);
    mosquitto_callback_unregister(plugin->id, MOSQ_EVT_TICK, on_tick, NULL);

    bool have_ended = tasks_stop(tasks, clock_mono_ms() + STOP_MS + tasks->options.timeout_ms);
    report_log(&tasks->report, true);
    if (!have_ended) {
        /* A task is still in a call that cannot be interrupted, so nothing may be freed. Mosquitto
         * is about to exit. Until then, -z nodelete keeps the threads' code mapped. */
        mosquitto_log_printf(MOSQ_LOG_WARNING, "shmbus: stopping without a response from busd");
        return;
    }

    publisher_fini(&plugin->publisher);
    store_fini(&plugin->store);
    tasks_fini(tasks);
    free(plugin);
}

int
mosquitto_plugin_version(int count, const int *versions)
{
    for (int i = 0; i < count; i++)
        if (versions[i] == INTERFACE_VERSION)
            return INTERFACE_VERSION;
    return -1;
}

int
mosquitto_plugin_init(
    mosquitto_plugin_id_t *id, void **context, struct mosquitto_opt *options, int count)
{
    struct plugin *plugin = calloc(1, sizeof *plugin);
    *context = NULL;
    if (!plugin)
        return MOSQ_ERR_NOMEM;

    plugin->id = id;
    tasks_init(&plugin->tasks);
    int rc = options_parse(&plugin->tasks.options, options, count);
    if (rc == 0)
        rc = register_callback(plugin, MOSQ_EVT_MESSAGE, on_message);
    if (rc == 0)
        rc = register_callback(plugin, MOSQ_EVT_TICK, on_tick);
    if (rc == 0)
        rc = store_start(&plugin->store, &plugin->tasks);
    if (rc == 0)
        rc = publisher_start(&plugin->publisher, &plugin->tasks);
    if (rc == 0)
        rc = status_start(&plugin->status, &plugin->tasks, &plugin->publisher);

    if (rc < 0) {
        mosquitto_log_printf(MOSQ_LOG_ERR, "shmbus: %s; see shmbus-mosquitto(8)", bus_error());
        close_plugin(plugin);
        return MOSQ_ERR_INVAL;
    }

    report_log(&plugin->tasks.report, false);
    *context = plugin;
    return MOSQ_ERR_SUCCESS;
}

int
mosquitto_plugin_cleanup(void *context, struct mosquitto_opt *options, int count)
{
    (void)options;
    (void)count;
    if (context)
        close_plugin(context);
    return MOSQ_ERR_SUCCESS;
}
