/* SPDX-License-Identifier: Apache-2.0
 * How the operator changes the metadata.
 */
#ifndef SIM_CLUSTER_OPERATOR_PROPOSAL_H
#define SIM_CLUSTER_OPERATOR_PROPOSAL_H

#include "metadata/record.h"

enum { SIM_SETTINGS_MAX = 16 };

/** The settings of a record. Empty when zeroed. */
struct sim_settings {
    struct setting_change changes[SIM_SETTINGS_MAX];
    size_t count;
    char values[SIM_SETTINGS_MAX][24];
};

/** Adds a setting with a number as its value. `name` is borrowed. */
void sim_settings_add(struct sim_settings *settings, const char *name, int64_t value);

/** Proposes a record through a broker, if that is running, and ignores the result. */
void sim_propose(int32_t via, const struct metadata_record *record);

/** Works like sim_propose(), with a record that changes one setting of all brokers. */
void sim_propose_setting(int32_t via, const char *name, int64_t value);

#endif
