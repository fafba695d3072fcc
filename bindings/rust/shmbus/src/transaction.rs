// SPDX-License-Identifier: Apache-2.0
//! Transactions, for exactly-once processing.

use crate::client::timeout_ms;
use crate::consumer::Assignments;
use crate::error::check_unit;
use crate::{sys, Consumer, Error, Producer, Result, TopicPartition};
use std::panic::{catch_unwind, resume_unwind, AssertUnwindSafe};
use std::ptr::null_mut;
use std::thread;
use std::time::Duration;

/// A producer with a `transactional.id` sends only within a transaction, which includes the records
/// of all threads.
impl Producer {
    /// Calls `send` in a transaction, and commits it without a time limit. Aborts if `send` fails
    /// or panics, or if the commit fails. After `TRANSACTION_ABORTABLE`, a repetition may succeed.
    ///
    /// The abort waits at most 10 s. If busd has not responded by then, the transaction still never
    /// commits.
    pub fn transaction<T, E: From<Error>>(
        &self,
        send: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        self.begin_transaction()?;
        self.end_transaction(catch_unwind(AssertUnwindSafe(send)), None)
    }

    /// Like [`transaction`](Self::transaction), but also commits the positions of `consumer`, or
    /// rewinds it. The consumer needs a `group.id`, `isolation.level=read_committed` and
    /// `enable.auto.commit=false`.
    pub fn transaction_with<T, E: From<Error>>(
        &self,
        consumer: &mut Consumer,
        process: impl FnOnce(&mut Consumer) -> Result<T, E>,
    ) -> Result<T, E> {
        self.begin_transaction()?;
        self.end_transaction(catch_unwind(AssertUnwindSafe(|| process(consumer))), Some(consumer))
    }

    fn end_transaction<T, E: From<Error>>(
        &self,
        mut result: thread::Result<Result<T, E>>,
        consumer: Option<&mut Consumer>,
    ) -> Result<T, E> {
        if let Ok(Ok(value)) = result {
            match self.commit_transaction(consumer.as_deref(), None) {
                Ok(()) => return Ok(value),
                Err(error) => result = Ok(Err(error.into())),
            }
        }

        // The abort runs before a panic resumes. After a timeout, the next transaction finishes it,
        // or else busd does. Any other error replaces the original one.
        let aborted = match self.abort_transaction(consumer, self.grace()?) {
            Err(error) if error.is_timeout() => Ok(()),
            other => other,
        };
        let result = result.unwrap_or_else(|payload| resume_unwind(payload));
        aborted?;
        result
    }

    /// Fences earlier producers with this `transactional.id`, as the first transaction would. Call
    /// it before [`Consumer::committed`] finds the offsets for [`Consumer::assign`], which those
    /// producers could otherwise still change. After `TIMED_OUT`, call it again.
    pub fn init_transactions(&self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        let timeout = timeout_ms(timeout.into());
        // SAFETY: As in `begin_transaction`.
        check_unit(unsafe { sys::bus_transaction_init(self.raw()?, timeout) })
    }

    /// Begins a transaction. The first one fences earlier producers, within `max.block.ms`.
    pub fn begin_transaction(&self) -> Result<()> {
        // SAFETY: The producer is open, and libbus rejects calls that overlap.
        check_unit(unsafe { sys::bus_transaction_begin(self.raw()?) })
    }

    /// Flushes and commits the transaction, with the positions of `consumer`. After
    /// `TIMED_OUT`, that may or may not take effect: call it again. After
    /// `TRANSACTION_ABORTABLE`, abort and repeat the transaction. The text of any other error, such
    /// as `PRODUCER_FENCED`, says whether to abort or to close the producer.
    pub fn commit_transaction(
        &self,
        consumer: Option<&Consumer>,
        timeout: impl Into<Option<Duration>>,
    ) -> Result<()> {
        let timeout = timeout_ms(timeout.into());
        let consumer = consumer.map_or(Ok(null_mut()), Consumer::for_commit)?;
        // SAFETY: As in `begin_transaction`. The consumer is open, and its records stay valid.
        check_unit(unsafe { sys::bus_transaction_commit(self.raw()?, consumer, timeout) })
    }

    /// Like [`commit_transaction`](Self::commit_transaction), but commits these offsets of the
    /// consumer instead of its positions.
    pub fn commit_transaction_offsets(
        &self,
        consumer: &Consumer,
        offsets: &[TopicPartition],
        timeout: impl Into<Option<Duration>>,
    ) -> Result<()> {
        let (offsets, timeout) = (Assignments::new(offsets)?, timeout_ms(timeout.into()));
        let (list, count) = (offsets.0.as_ptr(), offsets.0.len());
        let consumer = consumer.for_commit()?;
        // SAFETY: As in `commit_transaction`.
        check_unit(unsafe {
            sys::bus_transaction_commit_offsets(self.raw()?, consumer, list, count, timeout)
        })
    }

    /// Aborts the open transaction, if any, and rewinds `consumer` to its last commit. After
    /// `TIMED_OUT`, call it again.
    pub fn abort_transaction(
        &self,
        consumer: Option<&mut Consumer>,
        timeout: impl Into<Option<Duration>>,
    ) -> Result<()> {
        let timeout = timeout_ms(timeout.into());
        let consumer = consumer.map_or(Ok(null_mut()), Consumer::invalidate)?;
        // SAFETY: As in `begin_transaction`. The consumer is open, and no record is borrowed.
        check_unit(unsafe { sys::bus_transaction_abort(self.raw()?, consumer, timeout) })
    }
}
