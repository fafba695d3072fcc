/* SPDX-License-Identifier: Apache-2.0
 * The state of a client session, the responses sent to it, and the dependencies of the api. These
 * types are shared by the request handlers, the network layer and the daemon.
 */
#ifndef API_REQUEST_SESSION_H
#define API_REQUEST_SESSION_H

#include "base/buf.h"
#include "base/trace.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

struct user_resolver;
struct api;
struct api_attachment;
struct file_region;
struct api_request;
struct api_sasl;
struct clock_source;
struct controller;
struct coordinator;
struct group_pending_id;
struct log_cache;
struct offsets;
struct producer_trackers;
struct resource_limit;
struct log_manager;
struct task_queue;
struct client_quota;
struct worker;

enum {
    API_GROUPS_MAX = 64,        /* groups of a peer that count */
    API_ATTACHMENTS_MAX = 4096, /* partitions that one peer may have attached */
    API_SEGMENT_FDS_MAX = 8,    /* segments that come with an attachment */
    API_FDS_MAX = 4 + API_SEGMENT_FDS_MAX,
    API_PIPELINED_MAX = 32,    /* requests of a peer that wait while others are handled */
    API_MISSING_NAMES_MAX = 8, /* names that api/request/missing_log.h remembers of a peer */
    API_PRINCIPAL_BYTES = 264, /* "User:" and a name of 255 bytes, with its NUL */
};

/** The answer to one request. */
struct encoded_response {
    struct buf frame;            /* with its size prefix; empty: nothing is to be sent (acks=0) */
    struct file_region *regions; /* owned, ascending; the size prefix counts them */
    size_t region_count;
    int fds[API_FDS_MAX]; /* owned by the answer; they go with the frame's first byte */
    int fd_count;
    bool close; /* close the connection once the frame is sent; err_text() told why */
    int64_t
        mute_ms; /* handle no other request of the peer for so long; see api/request/throttle.h */
};

/** Releases what an answer holds: bytes, pieces, and the fds by closing them. Also when zeroed. */
void encoded_response_fini(struct encoded_response *response);

struct session;

/** What a door does for the api. */
struct session_ops {
    /**
     * The answer to the oldest request that has none yet. The door takes the contents (and ends
     * with api_answer_fini() or its equivalent). Called exactly once for each request that
     * api_dispatch() accepted, either inside that call or later. It must not call api_dispatch():
     * the next frame of the peer is dispatched when control is back in the door's own loop.
     */
    void (*respond)(struct session *session, struct encoded_response *response);
    /**
     * The request that was dispatched last only waits, for its flush or for the answers before it:
     * the next frame may be dispatched, if api_passes() allows that. Called as answer() is, either
     * inside of api_dispatch() or later, and may call it as little. NULL: the door has one request
     * handled at a time.
     */
    void (*pipeline)(struct session *session);
    /**
     * The eventfd that the peer's process kicks when a log wants room; made on first use, owned by
     * the door, which calls api_kicked() when it is readable. Negative with the error text set when
     * there is none to be had. NULL on doors that pass no fds.
     */
    int (*kick_fd)(struct session *session);
};

/** The listener that a peer came through: what it is told of this node, and what it must do first.
 */
struct listener_info {
    const char *name; /* as configured: "SASL_PLAINTEXT://0.0.0.0:9092" */
    const char *host; /* advertised to those who came in here, with `port` */
    int32_t port;
    bool loopback; /* bound to an address that only this machine reaches */
    bool tls;      /* what is said cannot be overheard */
    bool sasl;     /* who comes in has to authenticate */
};

/**
 * Somebody at a door. The door zeroes it, fills the upper half and calls api_peer_gone() when the
 * connection ends.
 */
struct session {
    const struct session_ops *ops;
    unsigned listener_kind;       /* one of API_DOOR_* */
    uid_t uid;                    /* as the kernel says; (uid_t)-1: it does not */
    gid_t groups[API_GROUPS_MAX]; /* the peer's own first, then those of SO_PEERGROUPS */
    int group_count;
    bool groups_loaded;      /* api/request/authorize.c has looked for them */
    pid_t pid;               /* for the trace only; 0 unknown */
    bool same_pid_namespace; /* its ids of threads are busd's as well: without, it may not append in
                       place, since the append lock tells threads apart by their ids */
    struct resource_limit
        *limits;         /* charged for attachments and for parked requests; may be NULL */
    const char *name;    /* for people: "uid 7, pid 12", "192.0.2.1:4711"; owned by the door */
    const char *address; /* "/192.0.2.1", as Kafka shows members of groups; "" on the Unix door */
    uint64_t network;    /* who guesses passwords is known by it; see security/login_limiter.h */
    const struct listener_info *listener; /* owned by the door; NULL on the Unix door */

    /* Set by the door at first, then by the api. */
    char principal[API_PRINCIPAL_BYTES]; /* "User:anna"; "User:ANONYMOUS" for who need not say */
    bool
        authenticated; /* false: all but ApiVersions and the requests of SASL ends the connection */

    /* Private to the api. */
    struct api_request *requests;       /* list of those without an answer, in order */
    int request_count;                  /* so many are in it */
    struct api_attachment *attachments; /* hash table by partition key */
    int attachment_count;
    struct api *attached_to; /* not NULL: in its list of peers with attachments */
    struct session *attached_next, *attached_previous;
    struct api_sasl *sasl;                /* owned; NULL until the first handshake */
    struct group_pending_id *pending_ids; /* member ids that it has to join with; list */
    struct client_quota *client_quota; /* what its user has used; NULL: nothing that is limited */

    struct log_limit bad_data_limit; /* log lines about its rejected record batches */

    /* Hashes of the names that the trace has told of, a ring; see api/request/missing_log.h. */
    uint32_t missing_logged[API_MISSING_NAMES_MAX];
    unsigned missing_count;
};

/** What became of a frame. */
enum api_status {
    API_RESPONDED = 0, /* ops->answer was called; go on with the next frame */
    API_PARKED = 1, /* ops->answer comes later; dispatch no other frame of this peer before that, or
                       before ops->pass */
};

/** What the daemon does for the api. */
struct api_daemon_ops {
    /** For DaemonStatus: how many clients, and where Kafka clients are served ("" nowhere). */
    int (*connections)(void *context);
    const char *(*listeners)(void *context);
};

/** What the daemon gives; borrowed, lives longer than the api. */
struct api_deps {
    const struct api_daemon_ops *ops;
    void *context;
    /** Has the keeper run store_service() soon; NULL: room is made in place, blocking (tests). */
    void (*wake_maintenance)(void *context);
    struct controller *controller; /* the cluster's state, and where it is changed */
    struct log_manager *manager;
    const struct clock_source *clock;
    struct task_queue *tasks;
    struct log_cache *cache;
    struct producer_trackers *trackers; /* state of idempotent producers */
    struct offsets *offsets;            /* committed offsets and stored group metadata */
    struct coordinator *coordinator;
    struct worker *checker;            /* checks large batches */
    struct worker *auth_worker;        /* compares passwords */
    const struct user_resolver *names; /* users and groups of access lists */
    uid_t own_uid;                     /* busd's */
    const char *version;
    const char *data_dir;
};

#endif
