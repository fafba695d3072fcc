/* SPDX-License-Identifier: Apache-2.0
 * A part of a response that is sent directly from a segment file.
 */
#ifndef API_REQUEST_FILE_REGION_H
#define API_REQUEST_FILE_REGION_H

#include "storage/log/log.h"

/** Batches that belong into a frame and are sent from where they lie. */
struct file_region {
    size_t at;              /* in front of this byte of the frame */
    struct log_slice slice; /* owned; its bytes are more than 0 */
};

#endif
