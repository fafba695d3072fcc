/* SPDX-License-Identifier: Apache-2.0
 * Torture scenario: the client without a running busd.
 */
#include "base/err.h"
#include "torture/scenarios.h"

#include <bus/bus.h>

static int
configure(struct bus_config *config)
{
    int rc = bus_config_set(config, "socket.path", "/nonexistent/bus.sock");
    if (rc == 0)
        rc = bus_config_set(config, "batch.size", "64k");
    if (rc == 0 && bus_config_set(config, "batch.size", "-3") != -BUS_ERR_INVALID_CONFIG)
        rc = 1;
    return rc;
}

/* Builds a configuration and checks that bus_open() reports DAEMON_UNAVAILABLE. */
int
scenario_alone(void *unused)
{
    (void)unused;
    struct bus *bus = NULL;
    struct bus_config *config = bus_config_new();
    if (!config)
        return -BUS_ERR_NO_MEMORY;

    int rc = configure(config);
    if (rc == 0) {
        rc = bus_open(config, &bus);
        if (rc == 0) {
            bus_close(&bus);
            rc = 2;
        } else if (rc == -BUS_ERR_DAEMON_UNAVAILABLE) {
            rc = 0;
        }
    }

    bus_config_free(&config);
    return rc;
}
