/* SPDX-License-Identifier: Apache-2.0
 * Builds and proposes metadata records.
 */
#include "sim/cluster/operator/proposal.h"

#include "base/check.h"
#include "controller/controller.h"
#include "sim/cluster/busd.h"

#include <inttypes.h>
#include <stdio.h>

enum { PROPOSAL_TIMEOUT_MS = 1000 };

void
sim_settings_add(struct sim_settings *settings, const char *name, int64_t value)
{
    MUST(settings->count < SIM_SETTINGS_MAX);
    char *text = settings->values[settings->count];
    snprintf(text, sizeof settings->values[0], "%" PRId64, value);
    settings->changes[settings->count++] = (struct setting_change){name, text, SETTING_OP_SET};
}

void
sim_propose(int32_t via, const struct metadata_record *record)
{
    struct broker *broker = sim_broker_enter(via);
    if (broker && controller_check(broker->controller, record) == 0)
        (void)controller_propose(
            broker->controller, record, sim_now() + PROPOSAL_TIMEOUT_MS, NULL, NULL, NULL);
    sim_broker_leave();
}

void
sim_propose_setting(int32_t via, const char *name, int64_t value)
{
    struct sim_settings s = {0};
    sim_settings_add(&s, name, value);
    sim_propose(via, &(struct metadata_record){.type = METADATA_BROKER_ALTER,
                         .node = -1,
                         .settings = s.changes,
                         .setting_count = s.count});
}
