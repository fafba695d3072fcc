/* SPDX-License-Identifier: Apache-2.0
 * Confirming acknowledgements without a wait; see confirmation.h.
 */
#include "share/confirmation.h"

#include "base/check.h"
#include "share/leader_state.h"

bool
share_acks_are_stored(const struct share_handle *handle)
{
    if (handle->losses != handle->reported_losses)
        return false;
    return !handle->leader || handle->ack_serial <= handle->leader->stored_serial;
}

void
share_set_confirmed(struct share_handle *handle)
{
    MUST(share_acks_are_stored(handle));
    handle->confirmed_serial = handle->ack_serial;
}

bool
share_leaders_have_confirmed(const struct share_leaders *leaders)
{
    for (const struct share_leader *l = leaders->by_key; l; l = l->hh.next)
        for (const struct share_handle *handle = l->handles; handle; handle = handle->next)
            if (handle->may_claim && handle->confirmed_serial < handle->ack_serial)
                return false;
    return true;
}
