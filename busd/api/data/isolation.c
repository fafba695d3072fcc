/* SPDX-License-Identifier: Apache-2.0
 * Isolation levels of Fetch and ListOffsets.
 */
#include "api/data/isolation.h"
#include "api/request/request.h"
#include "base/err.h"
#include "base/math.h"
#include "storage/log/log.h"

int
isolation_of(const struct api_request *r, int8_t level)
{
    if (level == ISOLATION_READ_UNCOMMITTED)
        return LOG_READ_VISIBLE;
    if (level == ISOLATION_READ_COMMITTED)
        return LOG_READ_STABLE;
    if (level == ISOLATION_READ_DURABLE && r->session->listener_kind == API_LISTENER_UNIX)
        return LOG_READ_DURABLE;
    return err_set(BUS_ERR_INVALID_REQUEST, "invalid isolation level %d", level);
}

int64_t
isolation_end(int isolation, const struct log_bounds *bounds)
{
    if (isolation == LOG_READ_STABLE)
        return bounds->stable_offset;
    if (isolation != LOG_READ_DURABLE)
        return bounds->visible_offset;
    return min_i64(
        bounds->visible_offset, min_i64(bounds->durable_offset, bounds->replicated_offset));
}

bool
isolation_awaits_flush(const struct api_request *r, int8_t level)
{
    return level == ISOLATION_READ_COMMITTED && r->session->listener_kind == API_LISTENER_TCP;
}
