/* SPDX-License-Identifier: Apache-2.0
 * What busd and busctl tell the operator when a second host joins.
 */
#ifndef TEXT_TWO_BROKERS_H
#define TEXT_TWO_BROKERS_H

#define TWO_BROKERS_ADVICE                                                                         \
    "with only two brokers, queues, groups and replicated topics stop on both while either is "    \
    "unplugged: add a third, which may be a witness (node.roles=voter), or link two separate "     \
    "buses with shmbus-forward. A host that comes and goes should join without roles "             \
    "(cluster invite --no-roles); see the guide \"A second computer\""

#endif
