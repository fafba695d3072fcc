/* SPDX-License-Identifier: Apache-2.0
 * Recovery: rebuilds the state of a log from its files and its shared memory, after a restart, a
 * crash or corruption. Used by storage/manager only.
 */
#ifndef STORAGE_RECOVERY_RECOVERY_H
#define STORAGE_RECOVERY_RECOVERY_H

#include "storage/log/log_internal.h"

/** Creates the folder of the partition. One that belongs to another topic is set aside first. */
int partition_metadata_ensure(struct log *log);

/** Whether the folder is there and belongs to another topic than `log`, whose id goes to `owner`.
 */
int partition_metadata_check(
    const struct log *log, bool *mismatch, uint8_t topic_id[STORAGE_ID_BYTES]);

/* ---- recover.c, verify_tail.c: the caller holds both locks of the log ------------------------ */

/** Whether a writer of this or an earlier generation is still alive: each holds a shared lock. */
int log_writers_alive(struct log *log, bool *alive);

/** Builds the table and the generation from what is on disk and in shared memory. */
int log_recover(struct log *log);

/** What a scan found: the log ends here. */
struct recovery_result {
    int64_t offset;
    bool reusable; /* the last segment in the table is open at its end and nobody else has it */
};

struct recovery_options {
    bool writers_alive; /* evicted writers may still have the files mapped */
    bool rewrite;       /* a flush failed: write what is verified once more, to be flushed again */
};

/**
 * Builds the table from the folder and verifies everything behind the checkpoint; cuts at the first
 * batch that is not right. What is kept was flushed, or log->flush_failed is set.
 */
int log_verify_tail(
    struct log *log, const struct recovery_options *options, struct recovery_result *end);

/** How much of a segment file can be in use: a writer may have made it longer than that. */
int64_t segment_usable_bytes(const struct files_entry *entry);

/** Builds the table from the segment files in `list`. */
int log_load_segments(struct log *log, const struct files_list *list);

/** Takes over a generation of this boot (a reference). CORRUPT_MESSAGE: it does not fit the files;
 * the generation is then the caller's. */
int log_adopt(struct log *log, struct generation *generation);

/** Discards a damaged generation: fences, scans, starts a new one. */
int log_rebuild(struct log *log);

/* ---- quarantine.c: corrupt data that recovery removes from a log --------------------------- */

/** A path for what is cut from a segment, which no file has yet. Owned by the caller. */
int quarantine_path(const char *dir, int64_t base_offset, char **path);

/** Sets a segment aside under such a name and removes its indexes: nobody reads it any more. One in
 * which nothing was ever written is removed. */
int quarantine_segment(const char *dir, int64_t base_offset);

/** Removes what was set aside long ago, and the oldest of what takes up too much space: see
 * shmbus-format(7). `clock` gives their age. */
int quarantine_prune(const char *dir, const struct age_clock *clock);

#endif
