/* SPDX-License-Identifier: Apache-2.0
 * The two ends of a link. Each interface has a local implementation, with libbus, and a remote one,
 * with librdkafka. --to combines the local source with the remote sink, and --from the other two.
 */
#ifndef FORWARD_ENDS_H
#define FORWARD_ENDS_H

#include "forward/partition.h"

/** Starts the metadata of our commits in the group that shows the lag. A reset has none. */
#define OWN_COMMIT "forwarded"

struct leader {
    int32_t id;    /* -1 if there is none */
    int32_t epoch; /* -1 if it is unknown */
};

/**
 * Receives the number of a topic's partitions and the leader of each. The number
 * is 0 if the topic does not exist, and negative for the error in err_text().
 */
typedef void topic_visitor(
    struct link *link, const char *name, int32_t partitions, const struct leader *leaders);

typedef void setting_visitor(
    struct link *link, const char *topic, const char *name, const char *value);

/* The last settings of a new target, which Kafka knows only from 3.6 on. */
enum { OPTIONAL_SETTINGS = 2 };

enum { TARGET_SETTINGS_MAX = 9 };

struct new_target {
    struct topic *topic;
    int32_t partitions;
    struct bus_setting settings[TARGET_SETTINGS_MAX];
    size_t setting_count;
    char message_bytes[24]; /* the value of one of the settings */
};

/** The topics of a cluster. Blocks: for a number of round trips that is independent of `count`. */
struct cluster_ops {
    /** Visits at least the named topics or, if `names` is NULL, all that the link may see. */
    int (*lookup)(struct link *link, const char **names, size_t count, topic_visitor *visit);
    /** Visits the settings of those topics for which the link may read them. */
    int (*describe)(struct link *link, const char **names, size_t count, setting_visitor *visit);
    /** Creates topics, and calls topic_fail_write() for each one that the cluster rejects. */
    int (*create)(struct link *link, const struct new_target *targets, size_t count);
    /** Returns true if the cluster responds. */
    bool (*probe)(struct link *link);
};

/** Reads records into the queues. An error ends the session; that of a partition delays it. */
struct source_ops {
    /** Sets link->reader. close() follows, also after an error. */
    int (*open)(struct link *link);
    void (*close)(struct link *link);
    /** Follows topics_refresh(): updates the end offsets, and applies an operator's resets. */
    int (*refresh)(struct link *link);
    /** Reads what has arrived. Sets `*fd` if there is a descriptor to wait for. */
    int (*poll)(struct link *link, int *fd);
    /** Prepares a queue for a batch of `bytes`. A failure may leave it empty. May be NULL. */
    void (*fill)(struct link *link, struct partition *p, int64_t bytes);
    /** Commits the positions that have changed to the group that shows the lag. */
    void (*publish)(struct link *link);
};

enum channel_kind {
    CHANNEL_MAIN,
    CHANNEL_ISOLATED, /* for one batch at a time, which may fail or take long */
    CHANNELS,
};

/*
 * A transaction cannot end while one of its partitions has no leader, and its id is unusable
 * meanwhile. A producer that has not started within ID_WAIT_MS therefore takes a spare id. The ids
 * of a channel end with its kind, plus CHANNELS for each spare.
 */
enum { ID_WAIT_MS = 4000, IDS_PER_CHANNEL = 4 };

/** A producer for the target. If the link is exactly once, it always has an open transaction. */
struct sink_ops {
    /** Sets `*sink`, unless it fails. */
    int (*open)(struct link *link, enum channel_kind kind, void **sink);
    /** Abandons all batches and the transaction. No report follows. */
    void (*close)(void *sink);
    /** Serves the producer. Returns 1 if it can send, 0 while it connects, or an error. */
    int (*poll)(void *sink);
    /**
     * Sends p->batch to the target, and calls partition_report() for all its
     * records, now or later. No record becomes visible after one that has failed.
     */
    void (*send)(void *sink, struct partition *p);
    /**
     * Commits the batches of `channel`, which have all arrived. After an error, only the next
     * session can find out whether it has. Blocks: for the target.
     */
    int (*commit)(void *sink, const struct channel *channel);
    /** After BATCH_CANCELLED, sets err_text() to the cause, and returns the status for it. */
    enum batch_status (*explain)(void *sink);
    /** Returns a count that grows while a batch crosses the network. May be NULL. */
    int64_t (*wire_bytes)(void *sink);
};

extern const struct cluster_ops local_cluster, remote_cluster;
extern const struct source_ops local_source, remote_source;
extern const struct sink_ops local_sink, remote_sink;

#endif
