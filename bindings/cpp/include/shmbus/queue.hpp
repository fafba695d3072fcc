// SPDX-License-Identifier: Apache-2.0
/** @file
 * Job queues. For batches, use Consumer::subscribe_shared() instead. */
#pragma once

#include <shmbus/consumer.hpp>

#include <condition_variable>
#include <unistd.h>

namespace shmbus {

/// @cond
namespace detail {

// Opens a worker of a queue or a service. It does not inherit `group.id` from the connection,
// because workers in different groups would each run every job.
inline Consumer
open_worker(const Bus &bus, const std::string &name, const Config &config)
{
    Config settings{{"group.id", name}};
    for (const auto &[key, value] : config.entries())
        settings.set(key, value);

    Consumer consumer(bus, settings);
    consumer.subscribe_shared({name});
    return consumer;
}

// run() cannot fail while its own thread hangs, so only the end of the process frees the worker. On
// another thread than the main one, the worker may be a small part of the program, which goes on.
inline bus_hang_action
hang_action_of_this_thread() noexcept
{
    return ::gettid() == ::getpid() ? BUS_HANG_EXIT : BUS_HANG_LOG;
}

// What a Queue shares with its jobs. Closing the worker would give the running jobs to other
// workers, so that is left to the Queue or its last job, whichever ends later.
struct Worker {
    std::shared_ptr<BusState> bus;
    bus_consumer *raw = nullptr; // open while a job is unanswered

    std::mutex mutex; // protects the following
    std::condition_variable idle;
    std::size_t unanswered = 0;
    std::optional<Consumer> orphan; // the consumer, if the Queue has ended first

    void begin_job()
    {
        std::lock_guard lock(mutex);
        unanswered++;
    }

    void end_job() noexcept
    {
        std::optional<Consumer> closing; // destroyed after the unlock, because that blocks
        std::lock_guard lock(mutex);
        if (--unanswered > 0)
            return;

        closing.swap(orphan);
        idle.notify_all();
    }

    // Ends the watch of a handler that has passed its job on. Without unanswered jobs, that has
    // happened already, and `raw` may be closed.
    void end_watch(const bus_record &job) noexcept
    {
        std::lock_guard lock(mutex);
        if (unanswered > 0)
            bus_watch_handler(raw, &job, BUS_HANG_IGNORE);
    }

    bool wait_until_idle(Timeout timeout)
    {
        std::unique_lock lock(mutex);
        auto is_idle = [this] { return unanswered == 0; };
        if (timeout.milliseconds() >= 0)
            return idle.wait_for(lock, std::chrono::milliseconds(timeout.milliseconds()), is_idle);

        idle.wait(lock, is_idle);
        return true;
    }
};

// The scope of a handler of Queue::run(), which libbus watches.
class JobWatch {
public:
    JobWatch(Worker &worker, const bus_record &job, bus_hang_action action)
        : worker_(worker), job_(job)
    {
        check(bus_watch_handler(worker.raw, &job, action));
    }
    JobWatch(const JobWatch &) = delete;
    ~JobWatch()
    {
        worker_.end_watch(job_);
    }

private:
    Worker &worker_;
    const bus_record &job_;
};

struct JobState : Resource {
    HeldRecord record;
    std::shared_ptr<Worker> worker; // null once the job is answered

    JobState(HeldRecord held, std::shared_ptr<Worker> owner)
        : record(std::move(held)), worker(std::move(owner))
    {
        worker->begin_job();
    }

    ~JobState() override
    {
        if (!worker)
            return;

        Call call;
        bus_watch_handler(worker->raw, &raw(), BUS_HANG_IGNORE); // a lost lock needs no answer
        retry_dropped_job(*worker->bus, worker->raw, raw());
        worker->end_job();
    }

    const bus_record &raw() const noexcept
    {
        return record.state_->raw;
    }
};

struct QueueState : Resource {
    Consumer consumer;
    std::shared_ptr<Worker> worker = std::make_shared<Worker>();

    explicit QueueState(Consumer opened) : consumer(std::move(opened))
    {
        worker->bus = consumer.state_->bus;
        worker->raw = consumer.state_->raw;
    }

    ~QueueState() override
    {
        try {
            close(worker->bus->implicit_timeout());
        } catch (const Error &) { // libbus logs the answers that may be lost
        }
    }

    void close(Timeout timeout)
    {
        if (!consumer.state_ || worker->wait_until_idle(std::chrono::seconds(0)))
            return consumer.close(timeout);

        // The process may exit before the last job closes the worker, so store the answers so far.
        // Errors other than a timeout may be about jobs that have long since run again.
        std::optional<Error> error;
        int rc = bus_commit_sync(consumer.call()->raw, timeout.milliseconds());
        if (detail::is_timeout(rc))
            error = last_error(rc);

        // The last job may have ended during the commit, and would then not close the orphan.
        if (std::lock_guard lock(worker->mutex); worker->unanswered > 0)
            worker->orphan = std::move(consumer);
        consumer.close(timeout); // does nothing after the move
        if (error)
            throw *error;
    }
};

} // namespace detail
/// @endcond

/**
 * A record that is locked for this worker until accept(), retry() or reject() answers it. A job
 * owns its record. It may move to another thread and outlive its Queue; one thread may use it at a
 * time. Destroying it without an answer retries it, and logs a warning.
 *
 * The answers and renew() throw BUS_ERR_INVALID_RECORD_STATE if the job was answered before or its
 * lock has ended. They do not wait for busd, except that the last answer after the end of the Queue
 * closes the worker.
 */
class Job {
public:
    /** Returns the record, which is valid as long as the job, even after the answer. */
    const Record &operator*() const SHMBUS_LIFETIMEBOUND
    {
        return *state().record;
    }

    /** Accesses the record, for example its value() and deliveries(). */
    const Record *operator->() const SHMBUS_LIFETIMEBOUND
    {
        return &**this;
    }

    /** Finishes the job. */
    void accept()
    {
        answer(bus_ack, BUS_ACCEPT);
    }

    /**
     * Has the job delivered again after `delay` (at most 24 days) or the group's backoff. `reason`
     * says why this attempt has failed; see bus_retry().
     */
    void retry(std::chrono::milliseconds delay = {}, const std::string &reason = {})
    {
        int delay_ms = Timeout(delay).milliseconds();
        if (delay_ms < 0)
            detail::fail(BUS_ERR_INVALID_ARGUMENT, "cannot delay a job for more than 24 days");
        answer(bus_retry, delay_ms, reason.empty() ? nullptr : reason.c_str());
    }

    /** Sends the job to the dead-letter topic, with a short reason; a long one is truncated. */
    void reject(const std::string &reason = {})
    {
        answer(bus_reject, reason.empty() ? nullptr : reason.c_str());
    }

    /**
     * Returns a job that the program has not started, as when it shuts down. It is delivered again
     * at once and, unlike with retry(), uses up no attempt.
     */
    void put_back()
    {
        answer(bus_ack, BUS_PUT_BACK);
    }

    /** Restarts `max.job.duration.ms` (30 minutes), for which the lock is renewed. */
    void renew() const
    {
        detail::Call call;
        bus_consumer *consumer = worker().raw;
        detail::check(bus_ack(consumer, &state_->raw(), BUS_RENEW));
    }

    /** Returns false once this worker no longer has the job. A long handler should then stop. */
    bool is_locked() const
    {
        detail::Call call;
        return needs_answer() && bus_record_lock_ms(worker().raw, &state_->raw()) > 0;
    }

private:
    friend class Queue;

    Job(HeldRecord record, std::shared_ptr<detail::Worker> owner)
        : state_(new detail::JobState(std::move(record), std::move(owner)))
    {
    }

    bool needs_answer() const noexcept
    {
        return state_ && state_->worker;
    }

    detail::JobState &state() const
    {
        if (!state_)
            detail::fail(BUS_ERR_WRONG_STATE, "the job was moved from");
        return *state_;
    }

    detail::Worker &worker() const
    {
        if (!state().worker)
            detail::fail(BUS_ERR_INVALID_RECORD_STATE, "the job was answered before");
        return *state_->worker;
    }

    template <class Function, class... Arguments>
    void answer(Function function, Arguments... arguments)
    {
        detail::Call call;
        bus_consumer *consumer = worker().raw;
        std::optional<Error> error;
        if (int rc = function(consumer, &state_->raw(), arguments...); rc < 0)
            error = detail::last_error(rc);

        // After a failure, the worker no longer has the job either.
        std::exchange(state_->worker, nullptr)->end_job();
        if (error)
            throw *error;
    }

    std::unique_ptr<detail::JobState, detail::Destroy> state_;
};

/**
 * A worker of a job queue. Any number of workers share the jobs. Each job is delivered at least
 * once, in no particular order. One thread may use a Queue at a time, except for stop() and
 * is_stopped(). The destructor is like close(), but only logs errors.
 */
class Queue {
public:
    /**
     * Takes the jobs of the topic `name`, in the share group of that name. Only `config` can name
     * another `group.id`; that of `bus` does not apply. Does not block.
     */
    Queue(const Bus &bus, const std::string &name, const Config &config = {})
        : state_(new detail::QueueState(detail::open_worker(bus, name, config))),
          stopper_(state_->consumer.stopper())
    {
    }

    /** A queue has one name. `{"a", "b"}` would otherwise compile, as an invalid std::string. */
    Queue(const Bus &, std::initializer_list<const char *>, const Config & = {}) = delete;

    /**
     * Calls `handler(job)` with each `Job &`, and returns after stop() or Waker::wake().
     *
     * A return accepts the job. A std::exception is logged and retries the job with its what() as
     * the reason, and the loop continues. Neither answers a job that the handler has answered or
     * moved from. Throws the errors of poll(), and the handler's exceptions of other types.
     *
     * A handler hangs if it has not answered five seconds after it has both exceeded
     * `max.job.duration.ms` and lost its lock. That is logged. On the main thread, the process then
     * ends with _exit(1), so that a supervisor can restart it.
     */
    template <class Handler>
    void run(Handler &&handler)
    {
        static_assert(std::is_void_v<std::invoke_result_t<Handler &, Job &>>,
            "the handler must return void: any return accepts the job, even of false or a future");

        auto worker = state().worker;
        bus_hang_action action = detail::hang_action_of_this_thread();
        while (std::optional<Job> job = poll()) {
            HeldRecord record = job->state_->record; // the handler may move the job
            detail::JobWatch watch(*worker, record.state_->raw, action);
            try {
                handler(*job);
                if (job->needs_answer())
                    job->accept();
            } catch (const std::exception &error) {
                detail::warn_about(*worker->bus, record.state_->raw, "has failed: ", error.what());
                retry_failed_job(*job, error);
            }
        }
    }

    /**
     * Waits up to `timeout` for a job. Also waits while `max.poll.records` jobs are unanswered, or
     * 16 if that is not set. Returns nothing after the timeout, stop() or Waker::wake(). Throws the
     * errors of bus_poll().
     */
    [[nodiscard]] std::optional<Job> poll(Timeout timeout = forever)
    {
        detail::QueueState &self = state();
        Records records = self.consumer.poll_up_to(1, timeout);
        if (records.empty())
            return std::nullopt;

        detail::ConsumerCall consumer(self.consumer.state_);
        Job job(HeldRecord::hold_or_copy(consumer->raw, consumer->records[0]), self.worker);
        consumer->keep_job(consumer->records);
        return job;
    }

    /**
     * Ends run() after the current job, and makes every poll() return nothing. Running jobs stay
     * locked, and can be answered. Thread-safe and async-signal-safe.
     */
    void stop() const noexcept
    {
        stopper_.stop();
    }

    /** Returns true after stop(). Thread-safe. */
    bool is_stopped() const noexcept
    {
        return stopper_.is_stopped();
    }

    /** Returns a handle for stop() that may outlive the queue. */
    [[nodiscard]] Stopper stopper() const noexcept
    {
        return stopper_;
    }

    /** Returns a handle with which another thread can interrupt one poll(). */
    [[nodiscard]] Waker waker()
    {
        return state().consumer.waker();
    }

    /**
     * Returns a descriptor for an event loop, which the queue owns. When it is readable, poll with
     * a timeout of 0 until there is no job, and then check is_stopped().
     */
    int fd()
    {
        return state().consumer.fd();
    }

    /**
     * Waits until other threads have answered or destroyed all jobs of this queue. Call it before
     * the process exits, unless the program joins those threads. Returns false after the timeout.
     */
    bool wait_for_jobs(Timeout timeout = forever)
    {
        return state().worker->wait_until_idle(timeout);
    }

    /** Waits until the answers so far are on stable storage. Throws if one may be lost. */
    void commit(Timeout timeout = forever)
    {
        state().consumer.commit(timeout);
    }

    /**
     * Waits until the answers so far are stored, and closes the queue. Does not wait for unanswered
     * jobs: they stay locked, and the worker leaves its group after the last one. Throws like
     * Consumer::close(). Does nothing if the queue is closed.
     */
    void close(Timeout timeout = forever)
    {
        if (state_)
            state_->close(timeout);
    }

private:
    detail::QueueState &state() const
    {
        if (!state_)
            detail::fail(BUS_ERR_WRONG_STATE, "the queue was moved from");
        return *state_;
    }

    static void retry_failed_job(Job &job, const std::exception &error)
    {
        try {
            if (job.needs_answer())
                job.answer(bus_retry, 0, error.what());
        } catch (const Error &) { // the lock has ended, which has the same effect
        }
    }

    std::unique_ptr<detail::QueueState, detail::Destroy> state_;
    Stopper stopper_;
};

} // namespace shmbus
