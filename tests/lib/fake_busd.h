/* SPDX-License-Identifier: Apache-2.0
 * A fake busd for client tests: one thread, a Unix socket in a temporary directory, and one topic
 * "t" whose partition 0 is a shm_fixture. A test can install a hook to handle any request itself.
 */
#ifndef LIB_FAKE_BUSD_H
#define LIB_FAKE_BUSD_H

#include "lib/shm_fixture.h"
#include "protocol/frame.h"

#include <bus/producer.h>
#include <pthread.h>
#include <string.h>

enum { FAKE_CLIENTS_MAX = 8, FAKE_FDS_MAX = 16, FAKE_OTHERS_MAX = 3 };

struct fake_busd;

/** A request, as passed to the hook. */
struct fake_request {
    int fd;       /* the connection */
    int32_t node; /* the broker that the connection is routed to; 0 is the local one */
    const struct api_info *api;
    struct request_header header;
    const void *message; /* the decoded request */
};

/**
 * Intercepts every request except ApiVersions and Route. Returns true if it handled the request.
 * Thread: the fake's.
 */
typedef bool fake_hook(struct fake_busd *fake, const struct fake_request *request);

struct fake_busd {
    struct shm_fixture fixture;
    struct shm_partition mapping; /* the fake's own, writable */
    uint8_t topic_id[16];
    uint32_t generation;
    struct {
        struct shm_fixture fixture;
        struct shm_partition mapping;
    } others[FAKE_OTHERS_MAX]; /* partitions 1, 2, ... */
    _Atomic int other_count;
    bool via_broker; /* deny writable mappings */
    /* With `is_cluster`, set before a client connects, the fake plays brokers 0 (local), 1 and 2.
     */
    _Atomic bool is_cluster;
    _Atomic int32_t leader, leader_epoch; /* of all partitions, as Metadata reports them */
    _Atomic int32_t coordinator;          /* of all groups; -1: not available */
    _Atomic int32_t unreachable;          /* Route to this broker fails; 0: none */
    _Atomic bool is_local_in_sync;        /* Metadata lists broker 0 in the ISRs */
    _Atomic int64_t epoch_end;            /* of a reader's epoch, on attaching; 0: the log's end */
    _Atomic(fake_hook *) hook;            /* may be NULL */
    void *context;                        /* for the hook */
    void (*on_thread_start)(void);        /* may be NULL */
    char dir[64];
    char path[96]; /* of the socket */
    int listen_fd;
    int stop_pipe[2];
    bool running;
    pthread_t thread;
    struct {
        int fd; /* -1: free */
        int32_t node;
        struct frame_reader reader;
    } clients[FAKE_CLIENTS_MAX];
    _Atomic int requests;    /* count, excluding ApiVersions, Route and ReportPositions */
    _Atomic int connections; /* number accepted */
};

/**
 * Creates the directory and the partition, and starts listening. NULL `options` selects 1 MiB
 * segments. Returns 0 or a negative error.
 */
int fake_busd_init(struct fake_busd *fake, const struct shm_fixture_options *options);

/** Like fake_busd_init(), but the fake's thread first calls `on_thread_start`. */
int fake_busd_init_with(struct fake_busd *fake, const struct shm_fixture_options *options,
    void (*on_thread_start)(void));

/** Adds a partition to the topic. Returns 0 or a negative error. Thread: the test's. */
int fake_busd_add_partition(struct fake_busd *fake);

/** Stops the fake and removes all its files. */
void fake_busd_fini(struct fake_busd *fake);

/** Closes the socket and all connections, as if busd were killed. The partition remains. */
void fake_busd_stop(struct fake_busd *fake);

/** Starts listening again. Returns 0 or a negative error. */
int fake_busd_start(struct fake_busd *fake);

/** Sends a response from a hook. The caller keeps ownership of the fds. */
void fake_respond(
    const struct fake_request *request, const void *message, const int *fds, int fd_count);

/** Sends a Produce response for partition 0 from a hook. `code` is an enum bus_err. */
void fake_respond_produce(const struct fake_request *request, int code, int64_t offset);

/** Answers a ConsumerGroupHeartbeat from a hook, with epoch 1 and partition 0, or with `code`. */
void fake_respond_heartbeat(struct fake_busd *fake, const struct fake_request *request, int code);

/** Sends raw bytes from a hook. */
void fake_send(int fd, const void *bytes, size_t size);

/** Returns the message for a loan in partition 0, valid until the next call. `key` may be NULL. */
static inline const struct bus_message *
loan_message(const char *key, size_t value_size)
{
    static _Thread_local struct bus_message message;
    message = (struct bus_message){.has_partition = true,
        .key = key,
        .key_size = key ? strlen(key) : 0,
        .value_size = value_size};
    return &message;
}

#endif
