/* SPDX-License-Identifier: Apache-2.0
 * One request on its way through the api, and the api itself as its handlers see it.
 */
#ifndef API_REQUEST_REQUEST_H
#define API_REQUEST_REQUEST_H

#include "api/request/session.h"
#include "protocol/arena.h"
#include "protocol/frame.h"
#include "protocol/wire.h"
#include "runtime/task.h"

struct metadata_image;
struct login_limiter;

enum {
    REQUEST_ARENA_BYTES_MAX = 256 << 20,    /* decoded request and response without records */
    REQUEST_RESPONSE_BYTES_MAX = 256 << 20, /* encoded, without records */
    REQUEST_DECODED_BYTES_MAX = 32 << 20, /* of them the request: what is decoded keeps the loop */
    REQUEST_TIME_SLICE_MS = 20,           /* how long one, or all of a tick, keep the loop */
};

struct api {
    struct api_deps deps;
    int64_t producer_id, producer_id_end; /* the block that new producers get their ids from */
    int64_t started_ms;
    uint8_t sasl_secret[32]; /* see security/scram.h; made with the first exchange */
    bool has_sasl_secret;
    struct login_limiter *limiter;      /* owned */
    struct client_quota *quotas;        /* owned; hash table of users; see api/request/throttle.h */
    struct session *attached;           /* list of those with partitions attached */
    uint64_t reauthorize_pass;          /* how many there were */
    struct task reauthorize_task;       /* retries revocations that had to be postponed */
    struct wait_list validator_waiters; /* requests that wait for a slot at the validator */

    /* Rate limits for log lines. */
    struct log_limit server_error_limit; /* errors that the operator has to fix */
    struct log_limit bad_data_limit;     /* rejected record batches */
    struct log_limit missing_limit;      /* see api/request/missing_log.h */
    struct log_limit throttled_limit;    /* users that exceed a quota */
};

/** What a handler did. */
enum handled {
    HANDLED_DONE = 0,   /* the response is complete */
    HANDLED_PARKED = 1, /* `wake` will be called until it says otherwise */
    HANDLED_SILENT = 2, /* nothing is to be sent */
    HANDLED_LAST = 4,   /* the response is complete, and the connection ends behind it */
    HANDLED_CLOSE = 3,  /* nothing is to be sent and the connection ends; err_text() tells why */
};

/** Lives from the dispatch until it is answered or its peer is gone. */
struct api_request {
    struct api *api;
    struct session *session;
    const struct api_info *info;
    struct request_header header;
    struct arena arena; /* owns `message`, `response` and what hangs on them */
    void *message;      /* the decoded request; struct bytes in it end with the dispatch */
    void *response;     /* after wire_init(); the handler fills it. In RECORDS fields bytes.data
                           is a struct log_slice with that many bytes, which the answer takes */
    struct encoded_response encoded; /* fds that the handler adds go with the response */

    /* What quotas count. */
    size_t bytes;     /* of its frame; for a Fetch of the records in the answer */
    int64_t since_ms; /* when its turn began; -1: time is not limited */

    /* Parking. */
    int (*wake)(struct api_request *r); /* looks again; returns as a handler does */
    void (*end)(struct api_request *r); /* releases what `state` holds; may be NULL */
    void *state;                        /* the handler's */
    int64_t deadline_ms;                /* when to wake at the latest; -1 never */
    bool parked;
    bool raw;             /* a SASL token without a header; the frame of the answer is complete */
    int64_t charged;      /* bytes of QUOTA_BYTES while it waits */
    struct task task;     /* calls `wake` while the request is parked */
    struct waiter waiter; /* for request_wait() */

    /* Its place among those of its peer: answers leave in the order of the requests. */
    bool can_pipeline;        /* the handler's: others may be handled while this one waits */
    bool pipelined;           /* the door knows of that */
    bool queued;              /* in the peer's list */
    bool completed;           /* `answer` is complete, and waits for those before it */
    bool discarded;           /* an answer before it ends the connection: nothing follows that */
    const char *close_reason; /* in words, when that answer ends the connection */
    struct api_request *queue_next; /* the next in line */
    struct api_request *prev;       /* see base/list.h */
};

/** Answers the request of a key. Returns enum handled, or a failure that ends the connection. */
typedef int request_handler(struct api_request *r);

/**
 * Makes the request wake when `list` is woken, instead of any list of an earlier call. The wait
 * ends with the wake-up, so a handler calls this each time it parks the request. A handler that
 * waits for several events at once adds waiters of its own for r->task.
 */
void request_wait(struct api_request *r, struct wait_list *list);

/** The monotonic clock, ms. */
int64_t request_now_ms(const struct api_request *r);

/**
 * Whether a handler that began at `since_ms` has kept the loop for long: then it parks the request,
 * `wake` being set, and is called again when others had their turn. What the response borrows from
 * the cluster or from a group may be gone then: such a handler copies it.
 */
bool request_yields(struct api_request *r, int64_t since_ms);

/** The wall clock, ms. */
int64_t request_wall_ms(const struct api_request *r);

/** The state of the cluster. Borrowed. */
const struct metadata_image *request_cluster(const struct api_request *r);

/** Adds an fd to the answer, which takes it. False, with the fd closed, when there is no room. */
bool request_add_fd(struct api_request *r, int fd);

/** An arena copy of this thread's error text, for ErrorMessage fields; NULL without memory. */
const char *request_error_text(struct api_request *r);

/* For dispatch.c. */

/** A request without content, NULL without memory. */
struct api_request *request_new(struct api *api, struct session *session);

/** Does what a handler's result asks for; the request is parked or gone then. Returns as
 * api_dispatch(). */
int request_handle_result(struct api_request *r, int rc);

/** Has the handler of a parked request look again. */
void request_wake(struct api_request *r);

/** Ends a parked request without an answer. */
void request_cancel(struct api_request *r);

#endif
