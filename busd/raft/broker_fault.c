/* SPDX-License-Identifier: Apache-2.0
 * The table of broker faults.
 */
#include "raft/broker_fault.h"

#include "base/check.h"
#include "base/programs.h"

const struct fault_info *
fault_info(enum broker_fault fault)
{
    static const struct fault_info table[FAULT_COUNT] = {
        [FAULT_NONE] = {FAULT_STAYS, "", ""},
#define X(number, NAME, CHECK, ISR, cause, hint) [number] = {FAULT_##ISR, cause, hint},
#include "raft/broker_fault.def"
#undef X
    };
    MUST(fault_is_valid(fault));
    return &table[fault];
}
