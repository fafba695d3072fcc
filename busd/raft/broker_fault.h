/* SPDX-License-Identifier: Apache-2.0
 * The faults of a broker that is running but cannot do its work. Unlike a fenced broker, it still
 * serves its unreplicated partitions, and leads those that no healthy broker can take.
 *
 * Thread: any. No function blocks.
 */
#ifndef RAFT_BROKER_FAULT_H
#define RAFT_BROKER_FAULT_H

#include <stdbool.h>
#include <stdint.h>

enum broker_fault {
    FAULT_NONE = 0,
#define X(number, NAME, ...) FAULT_##NAME = number,
#include "raft/broker_fault.def"
#undef X
    FAULT_COUNT
};

/** Which ISRs a faulty broker leaves, where enough healthy replicas remain. */
enum fault_isr_rule {
    FAULT_STAYS,      /* none: it can follow any healthy leader */
    FAULT_LEAVES_LED, /* those that it has led; it joins them again if it catches up */
    FAULT_LEAVES_ALL, /* all, until the fault ends */
};

struct fault_info {
    enum fault_isr_rule isr_rule;
    const char *cause, *hint;
};

/** Returns the static description of a fault. FAULT_NONE has FAULT_STAYS and empty strings. */
const struct fault_info *fault_info(enum broker_fault fault);

/** Returns true if a number from a peer or a file is an enum broker_fault, or FAULT_NONE. */
static inline bool
fault_is_valid(int64_t number)
{
    return number >= FAULT_NONE && number < FAULT_COUNT;
}

#endif
