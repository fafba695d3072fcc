/* SPDX-License-Identifier: Apache-2.0
 * The values of MediatedReason in the response to AttachPartition.
 */
#ifndef PROTOCOL_MEDIATED_H
#define PROTOCOL_MEDIATED_H

/** Why a client may write only with Produce requests. */
enum mediated_reason {
    MEDIATED_NONE = 0, /* it may write directly */
    MEDIATED_ACCESS = 1,
    MEDIATED_PID_NAMESPACE = 2,
    MEDIATED_TIMESTAMP_BOUNDS = 3,
    MEDIATED_FLUSH_MESSAGES = 4,
    MEDIATED_MIN_INSYNC_REPLICAS = 5,
    MEDIATED_DISK_FULL = 6,
};

#endif
