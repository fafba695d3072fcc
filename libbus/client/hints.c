/* SPDX-License-Identifier: Apache-2.0
 * Hints at the definitions of the system service; see hints.h.
 */
#include "client/hints.h"

#include "base/err.h"
#include "client/bus.h"

#include <pwd.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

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

int
hint_at_topic_section(int rc, const char *topic, const char *size)
{
    if (rc != -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
        return rc;

    /* A role may have a number in place of a name. */
    char number[16], entry_text[1024];
    struct passwd entry, *found;
    snprintf(number, sizeof number, "%u", (unsigned)geteuid());
    getpwuid_r(geteuid(), &entry, entry_text, sizeof entry_text, &found);
    const char *user = found ? found->pw_name : number;

    char size_line[64] = "";
    if (size)
        snprintf(size_line, sizeof size_line, "memory.bytes = %.40s\n", size);

    return err_hint(rc,
        "for the system service, define the topic and its users in "
        "/etc/shmbus/definitions.d/NAME.conf, and run systemctl reload shmbus:\n"
        "[topic %s]\n%swriters = user:%s\nreaders = user:%s",
        topic, size_line, user, user);
}
