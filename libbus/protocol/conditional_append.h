/* SPDX-License-Identifier: Apache-2.0
 * The constants of AppendIf.
 */
#ifndef PROTOCOL_CONDITIONAL_APPEND_H
#define PROTOCOL_CONDITIONAL_APPEND_H

/** The header in which a record has the WriteId of its request. */
#define APPEND_IF_HEADER "bus_write"

enum append_if_status {
    /* The log has lost records that the client has read, or some after those. This attempt has
     * appended nothing, but an earlier one may have. */
    APPEND_IF_UNDECIDED = 0,
    /* This attempt or an earlier one has appended the record, and it is committed. */
    APPEND_IF_APPENDED = 1,
    /* A committed record is in the way. No attempt has appended anything, and none will. */
    APPEND_IF_CONFLICT = 2,
};

#endif
