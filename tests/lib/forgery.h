/* SPDX-License-Identifier: Apache-2.0
 * Appends what a faulty direct writer might: a batch with any bytes changed, whose CRC is still
 * valid. The CRC would stop nearly all random bytes before they reach a decoder.
 */
#ifndef TESTS_FORGERY_H
#define TESTS_FORGERY_H

#include "shm/control.h"

/** Describes one batch. All values are allowed, and zeros describe a valid batch of one record. */
struct forgery {
    uint8_t more_records;
    uint8_t edit_count;
    struct {
        uint8_t position, mask; /* the bits of `mask` are flipped in that byte */
    } edits[3];
    uint8_t miscount; /* a few values publish a wrong number of offsets or bytes */
};

/**
 * Writes the batch to `fd`, which is the file of the active segment, and publishes it without the
 * append lock. Returns false if the segment is sealed or full.
 */
bool forgery_append(
    struct shm_control *control, int fd, const struct forgery *forgery, int64_t timestamp_ms);

/** Works like forgery_append(). Unless `user` is NULL, each record names it as its sender. */
bool forgery_append_request(struct shm_control *control, int fd, const struct forgery *forgery,
    int64_t timestamp_ms, const char *user);

#endif
