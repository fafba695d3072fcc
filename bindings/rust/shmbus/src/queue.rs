// SPDX-License-Identifier: Apache-2.0
//! Job queues.

use crate::context::debug_as_name;
use crate::{Ack, Bus, Config, Consumer, Error, ErrorCode, Record, Result, Waker};
use std::time::Duration;
use std::{mem, ops};

/// A worker of a share group, which takes one job at a time. Any number of workers share the jobs
/// of a topic. Each job is delivered at least once, in no particular order. For batches, use
/// [`Consumer::subscribe_shared`].
pub struct Queue(Consumer);

debug_as_name!(Queue);

impl Queue {
    /// Joins the group that `group.id` names in `config` or `bus`, or else the one with the name
    /// of the first topic. Does not block.
    pub fn new(bus: &Bus, topics: &[&str], config: &Config) -> Result<Self> {
        let no_topic = || Error::new(ErrorCode::INVALID_ARGUMENT, "a queue needs a topic");
        let defaults = Config::new().set("group.id", topics.first().ok_or_else(no_topic)?);
        let settings = bus.settings(defaults, config);
        let settings = settings.set("max.poll.records", 1).set("enable.auto.commit", false);
        let mut consumer = Consumer::new(bus, &settings)?;
        consumer.subscribe_shared(topics)?;
        Ok(Self(consumer))
    }

    /// Waits up to `timeout` for a job; `None` is no limit. Returns `None` after a timeout or a
    /// [`Waker::wake`].
    pub fn poll(&mut self, timeout: impl Into<Option<Duration>>) -> Result<Option<Job<'_>>> {
        let records = self.0.poll(timeout)?;
        Ok(records.as_slice().first().map(|record| Job { consumer: records.consumer(), record }))
    }

    /// Waits until the answers so far are on stable storage. Fails if one may be lost.
    pub fn commit(&self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        self.0.commit(timeout)
    }

    /// Waits until the answers are stored, and leaves the group. Fails like [`Consumer::close`].
    pub fn close(self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        self.0.close(timeout)
    }

    /// Returns a handle with which another thread or a signal handler can interrupt a poll.
    pub fn waker(&self) -> Waker {
        self.0.waker()
    }
}

/// A [`Record`] that is locked for this worker. Dropping it, as after `?` or a panic, has it
/// delivered again. The methods fail with `INVALID_RECORD_STATE` if the lock has ended.
#[derive(Debug)]
#[must_use = "a job that is dropped is delivered again"]
pub struct Job<'q> {
    consumer: &'q Consumer,
    record: &'q Record,
}

impl Job<'_> {
    /// Finishes the job.
    pub fn accept(self) -> Result<()> {
        mem::ManuallyDrop::new(self).ack(Ack::Accept)
    }

    /// Has the job delivered again after `delay` or, with zero, after the group's backoff.
    pub fn retry(self, delay: Duration) -> Result<()> {
        mem::ManuallyDrop::new(self).ack(Ack::Retry(delay))
    }

    /// Sends the job to the group's dead-letter topic.
    pub fn reject(self) -> Result<()> {
        mem::ManuallyDrop::new(self).ack(Ack::Reject)
    }

    /// Restarts `max.job.duration.ms` (30 minutes), for which the lock is renewed.
    pub fn renew(&self) -> Result<()> {
        self.ack(Ack::Renew)
    }

    /// Returns false once this worker no longer has the job. A long handler should then stop.
    pub fn is_locked(&self) -> bool {
        self.consumer.is_locked(self.record)
    }

    fn ack(&self, ack: Ack) -> Result<()> {
        self.consumer.ack(self.record, ack)
    }
}

impl ops::Deref for Job<'_> {
    type Target = Record;

    fn deref(&self) -> &Record {
        self.record
    }
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        // It fails only if the lock has ended, which has the same effect.
        drop(self.ack(Ack::Retry(Duration::ZERO)));
    }
}
