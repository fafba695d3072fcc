/* SPDX-License-Identifier: Apache-2.0
 * The standard output of all commands. It is written in whole records, unless the process is killed
 * or a request to stop is repeated. Nothing is written after an error. A record is a line, or what
 * is printed between stdout_begin_record() and stdout_end_record().
 *
 * Thread: main. Any thread may call fflush(stdout).
 */
#ifndef BUSCTL_OUTPUT_STDOUT_H
#define BUSCTL_OUTPUT_STDOUT_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

/**
 * Replaces the stream `stdout`. Once `is_stopping` returns true, the reader is given one more
 * second. Returns false if there is no memory.
 */
bool stdout_init(bool (*is_stopping)(void));

/** Returns the original stream, for a library that needs its descriptor. */
FILE *stdout_original(void);

/** Begins a record, which may contain any bytes. Printing it does not block. */
void stdout_begin_record(void);

/** Ends the record and returns the position of its end, in bytes. stdout_wait() writes it. */
uint64_t stdout_end_record(void);

enum stdout_goal {
    STDOUT_HAS_ROOM,  /* the buffer can take another record */
    STDOUT_WRITTEN,   /* the kernel has all records */
    STDOUT_DELIVERED, /* they have also left the pipe or socket */
};

/**
 * Writes until `goal` is reached. Returns false after an error or a timeout. Blocks: up to
 * `timeout_ms` (-1: no limit), and until a partly written record is complete.
 */
bool stdout_wait(enum stdout_goal goal, int timeout_ms);

/** Writes all that was printed, even part of a line. Returns false after an error. Blocks. */
bool stdout_flush(void);

/** Returns the position up to which the reader has taken the output. Blocks: no. */
uint64_t stdout_delivered(void);

/** Returns true if the output has failed, or its reader has closed it. Blocks: no. */
bool stdout_is_closed(void);

/**
 * Returns 0, or the errno value that has ended the output: EPIPE if the reader has closed it, and
 * ECANCELED if the command has stopped waiting for the reader.
 */
int stdout_error(void);

#endif
