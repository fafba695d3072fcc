/* SPDX-License-Identifier: Apache-2.0
 * The interface between one process of the device, in device.c, and the systems that it measures.
 *
 * The main thread publishes, and a second thread receives. Any error ends the process.
 */
#ifndef BENCH_COMPARE_DEVICE_H
#define BENCH_COMPARE_DEVICE_H

#include <stdbool.h>
#include <stddef.h>

enum {
    TOPICS_MAX = 64, /* that one process publishes, or subscribes to */
    NAME_BYTES = 4,  /* of each topic, with the terminator */
};

struct publication {
    char topic[NAME_BYTES];
    int period, first; /* in ticks */
    int bytes;
};

struct subscription {
    char topic[NAME_BYTES];
    int publisher; /* the number of its process */
};

/** One process of the device. */
struct node {
    const char *address; /* of the server */
    int number;
    struct publication publications[TOPICS_MAX];
    struct subscription subscriptions[TOPICS_MAX];
    int publication_count, subscription_count;
};

struct device_system {
    const char *name;

    /** Connects, and prepares all publications and subscriptions of `node`, which stays valid. */
    void (*open)(const struct node *node);

    /** Sends a message, which begins with the name of its topic. Waits for no acknowledgement. */
    void (*publish)(int publication, const char *message, size_t bytes);

    /** Sends what publish() has buffered during a tick. May be NULL. */
    void (*end_tick)(void);

    /** Waits for messages of any subscription, without a timeout. Passes each to on_message(). */
    void (*receive)(void);
};

/** Returns the system that has this name, or NULL. */
const struct device_system *find_device_system(const char *name);

/** Reads a message, and records its delay. Thread: the receiving one. */
void on_message(const void *message);

/** Unless `is_ok`, prints `reason` and ends the process. */
void require(bool is_ok, const char *reason);

#endif
