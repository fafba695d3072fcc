/* SPDX-License-Identifier: Apache-2.0
 * A program that registers an exit handler, and loads libbus only afterwards, as the host of a
 * plug-in does. The handler sends a record, which lingers until libbus's own exit handler sends it.
 *
 * Usage: plugin_host LIBRARY
 */
#include <bus/bus.h>

#include <dlfcn.h>
#include <stdlib.h>

#define CALL(function, ...) ((__typeof__(&function))dlsym(library, #function))(__VA_ARGS__)

static void *library;
static struct bus_topic *topic;

static void
send_last_record(void)
{
    if (topic)
        CALL(bus_send_async, topic, &(struct bus_message){.value = "last", .value_size = 4});
}

int
main(int argc, char **argv)
{
    if (argc != 2 || atexit(send_last_record) != 0 || !(library = dlopen(argv[1], RTLD_NOW)))
        return 2;

    struct bus *bus;
    struct bus_producer *producer;
    struct bus_config *config = CALL(bus_config_new, );
    if (CALL(bus_config_set, config, "linger.ms", "900000") < 0 || CALL(bus_open, config, &bus) < 0)
        return 1;
    if (CALL(bus_producer_open, bus, config, &producer) < 0)
        return 1;
    return CALL(bus_producer_topic, producer, "results", &topic) < 0;
}
