/* SPDX-License-Identifier: Apache-2.0
 * Runs the command with which `reply`, `work` and `consume --decode` handle a record.
 */
#ifndef BUSCTL_RECORDS_HANDLER_H
#define BUSCTL_RECORDS_HANDLER_H

#include <bus/consumer.h>

/**
 * Runs `command`, which ends with NULL, with the record's value as its input and the descriptor
 * `output` as its output. Returns 0 if it has exited with status 0, REMOTE_ERROR if it has ended
 * otherwise, or another error if it could not run. Kills the command and its descendants if the
 * worker loses its lock on the record, or if this process dies. If `worker` is NULL, the command is
 * a shell, there is no lock, and an interrupt kills them instead. Thread: main. Blocks: until the
 * command ends.
 */
int handler_run(
    char **command, struct bus_consumer *worker, const struct bus_record *record, int output);

/** What a command has printed. */
struct handler_output {
    const char *bytes; /* never NULL */
    uint32_t size;
};

/**
 * Works like handler_run(), and after a success sets `output`, which the caller releases with
 * handler_output_fini(). Kills the command and fails with MESSAGE_TOO_LARGE if its output exceeds
 * `bytes_max` or 2 GiB.
 */
int handler_capture(char **command, struct bus_consumer *worker, const struct bus_record *record,
    size_t bytes_max, struct handler_output *output);

/** Releases the bytes. */
void handler_output_fini(struct handler_output *output);

/**
 * Sets client.id to a name such as "node worker.js", unless it is set or `command` is empty. An
 * operator can then tell which program holds a job. Thread: main.
 */
void handler_name_client(char **command, struct bus_config *config);

#endif
