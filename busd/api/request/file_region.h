/* SPDX-License-Identifier: Apache-2.0
 * A part of a response that is sent directly from a segment file.
 */
#ifndef API_REQUEST_FILE_REGION_H
#define API_REQUEST_FILE_REGION_H

#include "storage/log/log.h"

/** Record batches that are part of a frame but are sent directly from their segment file. */
struct file_region {
    size_t at;              /* inserted before this byte of the frame */
    struct log_slice slice; /* owned; never empty */
};

#endif
