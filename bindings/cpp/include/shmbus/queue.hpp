// SPDX-License-Identifier: Apache-2.0
/** @file
 * Job queues. For batches, use Consumer::subscribe_shared() instead. */
#pragma once

#include <shmbus/consumer.hpp>

namespace shmbus {

/**
 * A record that is locked for this worker while a handler of Queue::run() runs. The functions throw
 * BUS_ERR_INVALID_RECORD_STATE if the lock has ended.
 */
class Job {
public:
    Job(const Job &) = delete;
    Job &operator=(const Job &) = delete;

    /** Returns the record. */
    const Record &operator*() const noexcept SHMBUS_LIFETIMEBOUND
    {
        return record_;
    }

    /** Accesses the record, for example its value() and deliveries(). */
    const Record *operator->() const noexcept SHMBUS_LIFETIMEBOUND
    {
        return &record_;
    }

    /** Returns false once this worker no longer has the job. A long handler should then stop. */
    bool is_locked() const
    {
        return consumer_.is_locked(record_);
    }

    /** Has the job delivered again after `delay` or, with 0, after the group's backoff. */
    void retry(std::chrono::milliseconds delay = {})
    {
        is_running_ = false;
        consumer_.retry(record_, delay);
    }

    /** Sends the job to the group's dead-letter topic. */
    void reject()
    {
        is_running_ = false;
        consumer_.ack(record_, BUS_REJECT);
    }

    /** Restarts `max.job.duration.ms` (30 minutes), for which the lock is renewed. */
    void renew()
    {
        consumer_.ack(record_, BUS_RENEW);
    }

private:
    friend class Queue;

    Job(Consumer &consumer, const Record &record) noexcept : consumer_(consumer), record_(record)
    {
    }

    void finish(bus_ack_type type)
    {
        try {
            if (is_running_)
                consumer_.ack(record_, type);
        } catch (const Error &error) { // the job is delivered again, and a commit reports that
            if (error.code() != BUS_ERR_INVALID_RECORD_STATE)
                throw;
        }
    }

    Consumer &consumer_;
    const Record &record_;
    bool is_running_ = true;
};

/**
 * A worker of a share group. Any number of workers share the jobs of a topic. Each job is delivered
 * at least once, in no particular order.
 */
class Queue {
public:
    /**
     * Joins the group that `group.id` names in `config` or `bus`, or else the one with the name of
     * the first topic. Unless `config` sets it, `max.poll.records` is 1.
     */
    Queue(const Bus &bus, const std::vector<std::string> &topics, const Config &config = {})
        : consumer_(bus, with_defaults(bus, topics, config))
    {
        consumer_.subscribe_shared(topics);
    }

    /** Takes the jobs of a list such as `{"mail", "sms"}`. */
    Queue(const Bus &bus, std::initializer_list<std::string> topics, const Config &config = {})
        : Queue(bus, std::vector<std::string>(topics), config)
    {
    }

    /** Takes the jobs of one topic. */
    Queue(const Bus &bus, const std::string &topic, const Config &config = {})
        : Queue(bus, std::vector<std::string>{topic}, config)
    {
    }

    /**
     * Calls `handler(job)` for each Job, and accepts it unless the handler has retried or rejected
     * it. If the handler throws, this releases the unfinished jobs of the poll and rethrows.
     * Returns after Waker::wake(). Throws the errors of a poll.
     */
    template <class Handler>
    void run(Handler &&handler)
    {
        for (Records records; !(records = consumer_.poll()).empty();) {
            for (std::size_t i = 0; i < records.size(); i++) {
                const Record &record = records[i];
                Job job(consumer_, record);
                try {
                    handler(job);
                } catch (...) {
                    job.finish(BUS_RELEASE);
                    while (++i < records.size())
                        Job(consumer_, records[i]).finish(BUS_RELEASE);
                    throw;
                }
                job.finish(BUS_ACCEPT);
            }
        }
    }

    /** Waits until the answers are stored, and leaves the group. Throws like Consumer::close(). */
    void close(Timeout timeout = forever)
    {
        consumer_.close(timeout);
    }

    /** Returns the consumer, for example for its waker() or to commit(). */
    Consumer &consumer() noexcept SHMBUS_LIFETIMEBOUND
    {
        return consumer_;
    }

private:
    static Config with_defaults(
        const Bus &bus, const std::vector<std::string> &topics, const Config &config)
    {
        if (topics.empty())
            detail::fail(BUS_ERR_INVALID_ARGUMENT, "a queue needs a topic");
        Config result{
            {"group.id", topics[0]}, {"max.poll.records", "1"}, {"enable.auto.commit", "false"}};
        for (const auto &[name, value] : bus.state()->config.entries())
            if (name == "group.id")
                result.set(name, value);
        for (const auto &[name, value] : config.entries())
            result.set(name, value);
        return result;
    }

    Consumer consumer_;
};

} // namespace shmbus
