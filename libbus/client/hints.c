/* SPDX-License-Identifier: Apache-2.0
 * Hints at the definitions of the system service; see hints.h.
 */
#include "client/hints.h"

#include "base/err.h"
#include "client/bus.h"

#include <string.h>

int
hint_at_roles(int rc)
{
    if (rc != -BUS_ERR_TOPIC_AUTHORIZATION_FAILED && rc != -BUS_ERR_GROUP_AUTHORIZATION_FAILED)
        return rc;
    return err_hint(rc, "for the system service, see shmbus-definitions(5)");
}

int
hint_at_definitions(const struct bus *bus, int rc)
{
    bool is_missing = rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION || rc == -BUS_ERR_NO_RESPONDERS;
    if (!is_missing || strcmp(bus->settings.socket_path, "/run/shmbus/bus.sock") != 0)
        return rc;
    return err_hint(rc, "for the system service, define it in /etc/shmbus/definitions.d; see "
                        "shmbus-definitions(5)");
}
