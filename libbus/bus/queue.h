/* SPDX-License-Identifier: Apache-2.0
 * libbus: job queues, which give each record to one of any number of workers.
 *
 *     struct bus *bus;
 *     struct bus_consumer *worker;
 *     struct bus_config *config = bus_config_new();
 *     if (!config || bus_config_set(config, "group.id", "jobs") < 0 || bus_open(NULL, &bus) < 0 ||
 *         bus_consumer_open(bus, config, &worker) < 0 ||
 *         bus_subscribe_shared(worker, (const char *[]){"jobs"}, 1) < 0)
 *         errx(1, "%s", bus_error());
 *     bus_config_free(&config);
 *     struct bus_record job;
 *     while (bus_poll(worker, &job, 1, -1) > 0) {
 *         if (printf("%.*s\n", (int)job.value_size, (const char *)job.value) >= 0 &&
 *             fflush(stdout) == 0)
 *             bus_ack(worker, &job, BUS_ACCEPT);
 *         else
 *             bus_retry(worker, &job, 0, "cannot print");
 *     }
 *     errx(1, "%s", bus_error());
 *
 * A queue is a topic with a share group of the same name. A sender creates it with
 * bus_queue_ensure() of <bus/admin.h>, and sends jobs as ordinary records, or schedules them for
 * later. A worker is a consumer, so <bus/consumer.h> has the functions that poll, stop and close
 * it. <bus/groups.h> lists and cancels jobs. See "Queues" in libbus(3).
 */
#ifndef BUS_QUEUE_H
#define BUS_QUEUE_H

#include <bus/consumer.h>
#include <bus/producer.h>

#ifdef __cplusplus
extern "C" {
#endif

/* ---- becoming a worker ----------------------------------------------------------------------- */

/**
 * Makes the consumer a worker of the share group `group.id` (KIP-932). Any number of workers take
 * records from the same partitions, at least once each and in no particular order.
 *
 * bus_poll() locks up to `max_records` records for this worker, which acknowledges each with
 * bus_ack() or bus_retry(). A record is delivered again if its worker ends first, or loses the
 * lock, which libbus renews for up to `max.job.duration.ms`. libbus never accepts a job by itself,
 * whatever `enable.auto.commit` is. bus_unsubscribe() and bus_consumer_close() release the
 * unanswered jobs with a warning, and wait like bus_commit_sync().
 *
 * So that one worker does not take the jobs that others could run, its unanswered jobs are limited:
 * to `max.poll.records` if that is set, and otherwise to the largest of 16, the poll's
 * `max_records`, and bus_consumer_set_concurrency(). At the limit, a poll waits for an answer.
 *
 * A queue is a topic with a group of the same name. Such a group cannot have a second topic here,
 * since it would run the jobs of that topic's own queue again. Use a consumer for each queue.
 *
 * Unless the group has other settings, a record that fails is retried for about two hours, and is
 * then kept in the topic GROUP.dead. A new group starts according to `auto.offset.reset`, unless it
 * has `share.auto.offset.reset`. A worker waits while a topic does not exist or busd is down.
 *
 * bus_poll() fails if the group rejects the worker: with GROUP_ID_NOT_FOUND (it is not a share
 * group), GROUP_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED, GROUP_MAX_SIZE_REACHED or
 * SHARE_SESSION_LIMIT_REACHED. A batch that cannot be decoded fails the poll, and counts as
 * delivered. Functions for positions and offsets fail with WRONG_STATE.
 *
 * Fails with INVALID_GROUP_ID (no group.id), INVALID_ARGUMENT (not 1 to 1000 topics, a pattern, or
 * a queue among several topics), INVALID_CONFIG, or WRONG_STATE (there is a subscription or an
 * assignment). Thread: owner. Blocks: no.
 */
int bus_subscribe_shared(struct bus_consumer *consumer, const char *const *topics, size_t count);

/**
 * Declares how many jobs a worker runs at once, so that it may hold that many even if it polls for
 * one at a time; 0 restores the default. `max.poll.records` takes precedence. Fails with
 * INVALID_ARGUMENT if `concurrency` is negative. Thread: owner. Blocks: no.
 */
int bus_consumer_set_concurrency(struct bus_consumer *consumer, int concurrency);

/* ---- answering jobs -------------------------------------------------------------------------- */

/** What a worker has done with a record. */
enum bus_ack_type {
    BUS_ACCEPT = 1,   /* it is finished */
    BUS_RELEASE = 2,  /* deliver it again, unless it has reached share.delivery.count.limit */
    BUS_REJECT = 3,   /* it cannot be processed: send it to the dead-letter topic */
    BUS_RENEW = 4,    /* it needs more time: restart its lock and max.job.duration.ms */
    BUS_PUT_BACK = 5, /* it was not started: deliver it again at once, and do not count this time */

    /* For a framework that acknowledges a job before it starts, as Celery does: like BUS_ACCEPT,
     * but the records of the process neither delay nor undo the acceptance. */
    BUS_ACCEPT_EARLY = 6,
};

/**
 * Acknowledges a record of a worker. `record` may be a copy, and its bytes need not be valid any
 * more. The acknowledgement is sent with the next poll or within 10 ms, and is stored soon after;
 * bus_commit_sync() waits for that.
 *
 * An acceptance is sent only when the earlier records of this process with acks=all are safe, which
 * can take 100 ms longer than their flush; see bus_producer_open(). If some have failed while the
 * job ran, it is retried instead.
 *
 * Fails with INVALID_RECORD_STATE if the record's lock has ended or it was accepted, released or
 * rejected before; with WRONG_STATE if the consumer is not a worker; or with INVALID_ARGUMENT.
 * Thread: any, but not while the owner subscribes, unsubscribes or closes. Blocks: only while a
 * poll maps a segment.
 */
int bus_ack(struct bus_consumer *consumer, const struct bus_record *record, enum bus_ack_type type);

/**
 * Releases a record like bus_ack(), so that it is delivered again after `delay_ms`. With 0, the
 * group's `share.retry.backoff.ms` applies.
 *
 * `reason` says why this attempt has failed, as for bus_reject(), or is NULL. bus_jobs_fetch()
 * shows it to those users that may read the topic. After the last attempt, the dead letter has it.
 * Thread: like bus_ack(). Blocks: like bus_ack().
 */
int bus_retry(struct bus_consumer *consumer, const struct bus_record *record, int delay_ms,
    const char *reason);

/**
 * Rejects a record like bus_ack(), and adds `reason` to the header `__dlq.errors.message` of its
 * dead letter. `reason` is one line of UTF-8, or NULL; its first 255 bytes are copied. The letter
 * lacks the reason if the broker restarts or fails before it has written the letter.
 * Thread: like bus_ack(). Blocks: like bus_ack().
 */
int bus_reject(struct bus_consumer *consumer, const struct bus_record *record, const char *reason);

/**
 * Returns how often a worker's record has been delivered to its group, starting at 1; or 0 for the
 * record of another consumer. A count may repeat after a fail-over. Thread: any. Blocks: no.
 */
int32_t bus_record_deliveries(const struct bus_record *record);

/* ---- long jobs ------------------------------------------------------------------------------- */

/**
 * Returns the milliseconds, at least 1, for which a record stays locked for this worker even
 * without a further renewal. Fails like bus_ack() once the lock is lost: another worker may then
 * run the job, so the caller should stop. Thread: like bus_ack(). Blocks: like bus_ack().
 */
int bus_record_lock_ms(struct bus_consumer *consumer, const struct bus_record *record);

/** What libbus does about a handler that hangs. */
enum bus_hang_action {
    BUS_HANG_IGNORE = 0, /* nothing: this ends an earlier watch */
    BUS_HANG_LOG = 1,    /* it logs a warning */
    BUS_HANG_EXIT = 2,   /* it also calls _exit(1), so that a supervisor can restart the process */
};

/**
 * Watches the handler that is about to run a worker's record. A job that hangs once usually hangs
 * in each attempt, and would stop one worker after the other.
 *
 * The handler hangs if `max.job.duration.ms` has passed since this call or since BUS_RENEW, the
 * record has lost its lock, and it has no answer five seconds later. A thread of libbus then takes
 * `action`. The watch ends with an attempt to accept, release or reject the record, or with the
 * subscription.
 *
 * Fails with WRONG_STATE if the consumer is not a worker, INVALID_ARGUMENT or NO_MEMORY.
 * Thread: like bus_ack(). Blocks: like bus_ack().
 */
int bus_watch_handler(
    struct bus_consumer *consumer, const struct bus_record *record, enum bus_hang_action action);

/* ---- jobs for later -------------------------------------------------------------------------- */

/** The size of a buffer for the id of a scheduled job, including its NUL. */
#define BUS_JOB_ID_BYTES 256

/**
 * Schedules a job: busd appends it to `topic` at `due_ms`, in milliseconds since the Unix epoch, or
 * at once if that time has passed. Until then, the job waits in the topic TOPIC.later, which busd
 * creates on first use. The right to write to `topic` suffices.
 *
 * The job's id is the text "DUE_MS/NAME", which becomes its key. It is stored in `id`, which is
 * NULL or has BUS_JOB_ID_BYTES. `name` has 1 to 200 bytes and no control characters; NULL chooses a
 * random one. A job replaces a waiting job with the same id. `job` needs a value, which may be
 * empty, and may have headers. It must have no key and no partition. In a transaction, the job is
 * scheduled only if the transaction commits.
 *
 * Fails like bus_producer_topic() and bus_send(), or with INVALID_ARGUMENT for an invalid name or
 * job, or for a time that is negative, after the year 9999, or evidently in seconds. After
 * REQUEST_TIMED_OUT, the job may or may not be scheduled, and `id` is set, so the caller can cancel
 * it or schedule it again under the same name. Thread: any. Blocks: like bus_send().
 */
int bus_schedule(struct bus_producer *producer, const char *topic, int64_t due_ms, const char *name,
    const struct bus_message *job, char *id);

/**
 * Cancels the scheduled job of `topic` that has this id, if it is not due yet. Otherwise the call
 * succeeds too, but the job may still run; bus_job_cancel() also covers a job that is due and waits
 * for a worker. In a transaction, the job is cancelled only if the transaction commits. Fails like
 * bus_schedule(), with INVALID_ARGUMENT if `id` is malformed. Thread: any. Blocks: like bus_send().
 */
int bus_unschedule(struct bus_producer *producer, const char *topic, const char *id);

#ifdef __cplusplus
}
#endif
#endif
