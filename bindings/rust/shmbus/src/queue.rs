// SPDX-License-Identifier: Apache-2.0
//! Job queues.

use crate::answer::{run_handler, Answers};
use crate::context::{debug_as_name, permit_call, Resource};
use crate::{Ack, Bus, Config, Consumer, HeldRecord, Record, Result, Stopper, Waker};
use std::os::unix::io::BorrowedFd;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, ops};

/// What a queue shares with its jobs. Closing the worker would give the running jobs to other
/// workers, so that is left to the queue or its last job, whichever ends later.
struct Worker {
    answers: Answers, // open while a job exists
    bus: Bus,
    jobs: Mutex<Jobs>,
    idle: Condvar,
}

#[derive(Default)]
struct Jobs {
    count: usize,
    is_awaited: bool, // a notification costs a system call, even without a waiter
    orphan: Option<Consumer>, // the consumer, if the queue has ended first
}

impl Worker {
    fn jobs(&self) -> MutexGuard<'_, Jobs> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end_job(&self) {
        let mut jobs = self.jobs();
        jobs.count -= 1;
        if jobs.count > 0 {
            return;
        }

        if jobs.is_awaited {
            self.idle.notify_all();
        }

        // If the queue has ended first, dropping its consumer closes the worker.
        jobs.orphan = None;
    }
}

struct QueueState {
    consumer: Option<Consumer>, // `None` after the close
    worker: Arc<Worker>,
}

impl QueueState {
    fn close(&mut self, timeout: Option<Duration>) -> Result<()> {
        let consumer = match self.consumer.take() {
            Some(consumer) => consumer,
            None => return Ok(()),
        };
        if self.worker.jobs().count == 0 {
            return consumer.close(timeout);
        }

        // The process may exit before the last job closes the worker, so store the answers so far.
        // Errors other than a timeout may be about jobs that have long since run again.
        let stored = match consumer.commit(timeout) {
            Err(error) if error.is_timeout() => Err(error),
            _ => Ok(()),
        };

        // The last job may have ended during the commit, and would then not close the orphan.
        let mut jobs = self.worker.jobs();
        if jobs.count == 0 {
            return consumer.close(timeout);
        }
        jobs.orphan = Some(consumer);
        stored
    }
}

impl Drop for QueueState {
    fn drop(&mut self) {
        drop(self.close(self.worker.bus.implicit_timeout()));
    }
}

/// A worker of a job queue. Any number of workers share the jobs. Each job is delivered at least
/// once, in no particular order. For batches, use [`Consumer::subscribe_shared`].
///
/// Dropping it is like [`close`](Self::close), but only logs errors.
pub struct Queue(Resource<QueueState>);

debug_as_name!(Queue);

impl Queue {
    /// Takes the jobs of the topic `name`, in the share group of that name. Only `config` can name
    /// another `group.id`; that of `bus` does not apply. Does not block.
    pub fn new(bus: &Bus, name: &str, config: &Config) -> Result<Self> {
        let consumer = Consumer::worker(bus, name, config)?;
        let worker = Arc::new(Worker {
            answers: Answers(consumer.raw()?),
            bus: bus.clone(),
            jobs: Mutex::default(),
            idle: Condvar::new(),
        });
        Ok(Self(Resource::new(QueueState { consumer: Some(consumer), worker })))
    }

    fn consumer(&self) -> &Consumer {
        self.0.consumer.as_ref().expect("closing consumes the queue")
    }

    /// Waits up to `timeout` for a job; `None` is no limit. Also waits while `max.poll.records`
    /// jobs are unanswered, or 16 if that is not set. Returns `None` after a timeout, a
    /// [`stop`](Self::stop) or a [`Waker::wake`].
    pub fn poll(&mut self, timeout: impl Into<Option<Duration>>) -> Result<Option<Job>> {
        let consumer = self.0.consumer.as_mut().expect("closing consumes the queue");
        let records = consumer.poll_up_to(1, timeout.into())?;
        let record = match records.first() {
            Some(record) => records.hold_or_copy(record)?,
            None => return Ok(None),
        };

        let worker = self.0.worker.clone();
        worker.jobs().count += 1;
        Ok(Some(Job(Resource::new(JobState { record, worker, is_answered: false }))))
    }

    /// Makes every poll return `None` at once. Running jobs stay locked, and can be answered.
    pub fn stop(&self) {
        self.consumer().stop();
    }

    /// Returns true after a stop.
    pub fn is_stopped(&self) -> bool {
        self.consumer().is_stopped()
    }

    /// Returns a handle with which another thread or a signal handler can stop the queue.
    pub fn stopper(&self) -> Stopper {
        self.consumer().stopper()
    }

    /// Returns a handle with which another thread can interrupt one poll.
    pub fn waker(&self) -> Waker {
        self.consumer().waker()
    }

    /// Returns a descriptor for an event loop. When it is readable, poll with a timeout of zero
    /// until there is no job, and then check [`is_stopped`](Self::is_stopped). It stays the same
    /// and open as long as the queue.
    pub fn fd(&self) -> Result<BorrowedFd<'_>> {
        self.consumer().fd()
    }

    /// Blocks until other threads have answered or dropped all jobs of this queue. Call it before
    /// the process exits, unless the program joins those threads or tasks. Returns false after the
    /// timeout; `None` is no limit.
    pub fn wait_for_jobs(&self, timeout: impl Into<Option<Duration>>) -> bool {
        let (worker, timeout) = (&self.0.worker, timeout.into().unwrap_or(Duration::MAX));
        let mut jobs = worker.jobs();
        jobs.is_awaited = true;

        let waited = worker.idle.wait_timeout_while(jobs, timeout, |jobs| jobs.count > 0);
        let (mut jobs, _) = waited.unwrap_or_else(PoisonError::into_inner);
        jobs.is_awaited = false;
        jobs.count == 0
    }

    /// Waits until the answers so far are on stable storage. Fails if one may be lost.
    pub fn commit(&self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        self.consumer().commit(timeout)
    }

    /// Waits until the answers so far are stored, and closes the queue. Does not wait for
    /// unanswered jobs: they stay locked, and the worker leaves its group after the last one. Fails
    /// like [`Consumer::close`].
    pub fn close(mut self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        permit_call()?;
        self.0.close(timeout.into())
    }
}

struct JobState {
    record: HeldRecord,
    worker: Arc<Worker>,
    is_answered: bool,
}

impl Drop for JobState {
    fn drop(&mut self) {
        if !self.is_answered {
            self.worker.answers.retry_dropped(&self.record, &self.worker.bus);
        }
        self.worker.end_job();
    }
}

/// A [`Record`] that is locked for this worker until it is answered. A job owns its record, so it
/// may move to another thread or task, and outlive its [`Queue`]. Dropping it without an answer, as
/// after `?` or a panic, retries it and logs a warning. To keep the error of a `?` as the reason,
/// use [`handle`](Self::handle).
///
/// The methods fail with `INVALID_RECORD_STATE` if the lock has ended. They do not wait for busd,
/// except that the last answer after the end of the queue closes the worker.
#[must_use = "a job that is dropped is delivered again"]
pub struct Job(Resource<JobState>);

impl Job {
    /// Calls `handler`, and answers the job from its result. `Ok` accepts the job. An error is
    /// logged, and retries the job after the group's backoff, with the error's text as the reason.
    /// A panic counts as an error with the panic's text. Fails only if the answer does.
    pub fn handle(
        self,
        handler: impl FnOnce(&Self) -> Result<(), Box<dyn std::error::Error>>,
    ) -> Result<()> {
        let error = match run_handler(|| handler(&self)) {
            Ok(()) => return self.accept(),
            Err(error) => error,
        };

        let (topic, partition, offset) = (self.topic(), self.partition(), self.offset());
        let warning =
            format!("{topic}-{partition}: the job at offset {offset} has failed: {error}");
        self.0.worker.bus.warn(&warning);
        self.retry_with_reason(Duration::ZERO, error)
    }

    /// Finishes the job.
    pub fn accept(self) -> Result<()> {
        self.answer(|answers, job| answers.ack(job, Ack::Accept))
    }

    /// Has the job delivered again after `delay` (at most 24 days) or, with zero, after the group's
    /// backoff.
    pub fn retry(self, delay: Duration) -> Result<()> {
        self.answer(|answers, job| answers.ack(job, Ack::Retry(delay)))
    }

    /// Like [`retry`](Self::retry), but says why this attempt has failed, usually with an error.
    /// `shmbusctl queue jobs` shows the reason, and the dead letter has that of the last attempt.
    pub fn retry_with_reason(self, delay: Duration, reason: impl fmt::Display) -> Result<()> {
        self.answer(|answers, job| answers.retry(job, delay, &reason.to_string()))
    }

    /// Sends the job to the dead-letter topic, with a short reason; a long one is truncated.
    pub fn reject(self, reason: impl fmt::Display) -> Result<()> {
        self.answer(|answers, job| answers.reject(job, &reason.to_string()))
    }

    /// Returns a job that the program has not started, as when it shuts down. It is delivered again
    /// at once and, unlike with [`retry`](Self::retry), uses up no attempt.
    pub fn put_back(self) -> Result<()> {
        self.answer(|answers, job| answers.ack(job, Ack::PutBack))
    }

    /// Restarts `max.job.duration.ms` (30 minutes), for which the lock is renewed.
    pub fn renew(&self) -> Result<()> {
        self.0.worker.answers.ack(self, Ack::Renew)
    }

    /// Returns false once this worker no longer has the job. A long handler should then stop.
    pub fn is_locked(&self) -> bool {
        self.0.worker.answers.is_locked(self)
    }

    fn answer(mut self, send: impl FnOnce(Answers, &Record) -> Result<()>) -> Result<()> {
        send(self.0.worker.answers, &self)?;
        self.0.is_answered = true;
        Ok(())
    }
}

impl ops::Deref for Job {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.0.record
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Job").field(&self.0.record).finish()
    }
}
