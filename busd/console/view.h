/* SPDX-License-Identifier: Apache-2.0
 * The views: the JSON documents from which the console builds its pages. A view describes what one
 * broker knows, as far as the client may see it. Internal to console/.
 *
 * A long view is divided into pages, so that none occupies the event loop. It consists of entries,
 * such as topics, which have items, such as partitions. A page can end within an entry; the next
 * page then repeats the entry with the remaining items.
 *
 * Thread: event loop, unless stated otherwise.
 */
#ifndef CONSOLE_VIEW_H
#define CONSOLE_VIEW_H

#include "api/request/request.h"
#include "protocol/messages.h"

#include <jansson.h>

struct async_job;
struct jobs_query;
struct progress_page;

enum {
    VIEW_ITEMS_MAX = 1000,      /* per page */
    VIEW_RECORDS_MAX = 500,     /* per request */
    VIEW_TIME_NS = 2 * 1000000, /* after which a page ends early */
};

/** One page of a view while it is being built. */
struct view {
    /* Has only what authorization needs, and an arena. It is never dispatched. */
    struct api_request request;
    const struct peer_console_request *query;
    json_t *page;          /* the result, an object */
    struct async_job *job; /* set by view_records(), whose result comes from view_records_end() */
    struct async_job *previous_job; /* that view_records() continues; may be NULL */
    struct jobs_query **jobs_query; /* where view_jobs() keeps its progress */
    struct progress_page **progress_page; /* likewise for view_progress() */
    struct task *task; /* on which a builder that returns VIEW_PENDING is called again */
    bool has_failed;   /* an allocation has failed */

    /* Paging. */
    int32_t entry, item; /* the current entry, and its next item */
    int32_t items;       /* on this page */
    int64_t end_ns;
    bool is_full;
};

/** Fills in view->page. Returns 0, VIEW_PENDING, or an error with a message for the client. */
typedef int view_builder(struct view *view);

/** Returns the builder of the view with this name, or NULL. */
view_builder *view_find(const char *name);

/** An evaluation of a view, from the query to the JSON text. It starts zeroed. */
struct view_run {
    struct async_job *job;
    struct jobs_query *jobs_query;
    struct progress_page *progress_page;
    struct view_run **list, *prev, *next; /* the list that it is in while it has a job, or NULL */
    char principal[API_PRINCIPAL_BYTES];  /* of its client, while it is in a list */
};

enum { VIEW_PENDING = 1 };

/**
 * Appends a page of query->view to `out` and returns 0, or returns an error with a message for the
 * client. Returns VIEW_PENDING if it waits for `worker` or for another broker; it must then be
 * called again with the same arguments when `task` runs. Blocks: to open logs and to read from
 * them.
 */
int view_run(struct view_run *run, struct api *api, struct session *session,
    const struct peer_console_request *query, struct worker *worker, struct task *task,
    struct buf *out);

/** Abandons an evaluation, if one is pending. */
void view_cancel(struct view_run *run);

/* ---- for builders ---------------------------------------------------------------------------- */

/** Starts the next entry. Returns false if it belongs to another page. */
bool view_next_entry(struct view *view);

/** Counts an item of the current entry. Returns false if it belongs to another page. */
bool view_next_item(struct view *view);

/** Sets a member of an object, and returns `value`. Takes over the reference. Accepts NULLs. */
json_t *view_set(struct view *view, json_t *object, const char *name, json_t *value);

/** Appends to an array, like view_set(). */
json_t *view_append(struct view *view, json_t *array, json_t *value);

/**
 * Notes in a page or an entry that the client's rights hide a part of its lists, so that the
 * console shows no count of them as complete. It does not say what is hidden, or how much.
 */
void view_mark_hidden(struct view *view, json_t *object);

/** Returns an array of `count` integers, or NULL if out of memory. */
json_t *view_integers(const int32_t *values, int32_t count);

/**
 * Returns a string for text that a client has chosen, or null for NULL. If the text is not UTF-8,
 * its bytes above 127 are written as \xNN. Thread: any.
 */
json_t *view_text(const char *text);

/** Appends a value as JSON text. Returns 0 or NO_MEMORY. Thread: any. */
int view_dump(const json_t *value, struct buf *out);

/* ---- the builders ---------------------------------------------------------------------------- */

/** Describes the brokers and the controller. */
int view_cluster(struct view *view);

/** Describes this broker: its resources and its problems. */
int view_broker(struct view *view);

/** Lists the clients of this broker, or only the writers of query->topic if that is given. */
int view_clients(struct view *view);

/** Lists all topics, with the leaders and replicas of their partitions. */
int view_topics(struct view *view);

/** Lists the offsets and sizes of the partitions that this broker leads. */
int view_offsets(struct view *view);

/** Lists the groups that this broker coordinates, with their members and committed offsets. */
int view_groups(struct view *view);

/** Lists the positions and ages in the partitions of the consumer group query->topic. */
[[nodiscard]] int view_progress(struct view *view);

/** Frees the state of view_progress(), and sets `*page` to NULL. Accepts NULL there. */
void view_progress_free(struct progress_page **page);

/** Lists the settings of the topic query->topic, with their values and sources. */
int view_topic_settings(struct view *view);

/** Lists the settings of the group whose id is in query->topic. The group need not exist. */
int view_group_settings(struct view *view);

/** Lists the transactional ids that this broker coordinates, with their partitions. */
int view_transactions(struct view *view);

/**
 * Lists the running, failed and dead jobs of the queue query->topic, which this broker
 * coordinates. A job is listed as dead only until its dead letter is written.
 */
int view_jobs(struct view *view);

/** Frees the progress of view_jobs(), and sets `*query` to NULL. Accepts NULL there. */
void view_jobs_free(struct jobs_query **query);

/** Finds records of a partition that this broker leads, and sets view->job to decode them. */
int view_records(struct view *view);

/**
 * Appends the page that a finished job of view_records() has built. Returns 0, its error, or
 * VIEW_PENDING if view_records() has to continue the job.
 */
int view_records_end(const struct async_job *job, struct buf *out);

#endif
