/* SPDX-License-Identifier: Apache-2.0
 * Logs the start and the end of a stall; see stall.h.
 */
#include "client/stall.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/* Applies the result of an attempt. Returns true if a message is due. */
static bool
update_stall(struct stall *stall, const struct bus *bus, int rc)
{
    bool was_logged = stall->is_logged;
    if (rc >= 0) {
        *stall = (struct stall){0};
        return was_logged;
    }

    int64_t now_ns = clock_mono_ns();
    if (!stall_is_active(stall) || !conn_is_connected(bus->conn))
        stall->since_ns = now_ns;
    stall->is_logged |= now_ns - stall->since_ns >= STALL_LOG_MS * NS_PER_MS;
    return stall->is_logged && !was_logged;
}

void
stall_record(struct stall *stall, struct bus *bus, int rc, const char *format, ...)
{
    if (!update_stall(stall, bus, rc))
        return;

    char attempt[ERR_TEXT_BYTES_MAX];
    va_list args;
    va_start(args, format);
    vsnprintf(attempt, sizeof attempt, format, args);
    va_end(args);

    static const char hint[] = ": see " BUSCTL " health";
    if (rc >= 0)
        client_log(bus, BUS_LOG_INFO, "can %s again", attempt);
    else
        client_log(bus, BUS_LOG_WARNING, "cannot %s, still retrying after %d s: %s%s", attempt,
            STALL_LOG_MS / 1000, err_text(), strstr(err_text(), hint) ? "" : hint);
}
