/* SPDX-License-Identifier: Apache-2.0
 * Where segments go that retention and compaction have removed. The kernel frees the pages and the
 * blocks of a file in the system call that lets go of it last, and may take a second for a
 * gigabyte. That must not be a call of the keeper, for whom writers wait, nor one of a reader. So a
 * segment gets a second name in <data>/trash before it loses its own, and the remover frees it from
 * there, a piece at a time: store_empty_trash(). The folder is all the state there is, so a crash
 * forgets nothing.
 */
#ifndef STORAGE_LOG_TRASH_H
#define STORAGE_LOG_TRASH_H

#include <stdint.h>

struct log;

/**
 * Before a segment loses its name. Nothing fails: without a second name it is freed by whoever lets
 * go of it last. So it is, too, where its space is needed at once: in memory, and on a disk that is
 * nearly full. Under log->service. Blocks: for the disk.
 */
void trash_add(const struct log *log, int64_t base_offset);

/** The same for any file in the folder of the log. */
void trash_add_file(const struct log *log, const char *name);

/** After segments have lost their names and were closed: wakes the remover. */
void trash_wake_deleter(const struct log *log);

#endif
