// SPDX-License-Identifier: Apache-2.0
//! The loop over single records.

use crate::{Consumer, Record, Result};

/// A loop over the records of a consumer; see [`Consumer::records`]. It is not an `Iterator`,
/// because a record is valid only until the next one is requested:
///
/// ```compile_fail,E0499
/// # fn f(mut consumer: shmbus::Consumer) -> shmbus::Result<()> {
/// let mut records = consumer.records();
/// let first = records.next_record()?;
/// records.next_record()?;
/// println!("{first:?}");
/// # Ok(()) }
/// ```
///
/// Each step is a poll for one record. So a group's member commits and follows rebalances between
/// any two records, however slow the loop is.
///
/// A record is handled once the same loop requests the next one, or the program commits. If the
/// loop is dropped before that, as by `?`, `break` or a panic, the record is not committed, and the
/// next loop or poll returns it again. So create the loop before the `while`, and not in its head.
#[derive(Debug)]
#[must_use = "the loop reads nothing until next_record() is called"]
pub struct RecordLoop<'c> {
    consumer: &'c mut Consumer,
    has_record: bool, // the consumer's last poll has returned this loop's current record
}

impl<'c> RecordLoop<'c> {
    pub(crate) fn new(consumer: &'c mut Consumer) -> Self {
        Self { consumer, has_record: false }
    }

    /// Counts the previous record as handled, and waits for the next one. Returns `None` after a
    /// [`stop`](Consumer::stop) or a [`Waker::wake`](crate::Waker::wake). Fails like
    /// [`Consumer::poll`].
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<&Record>> {
        if std::mem::take(&mut self.has_record) {
            self.consumer.progress().mark_handled();
        }

        // An iterator leaves its record unhandled. After `first()`, any poll would pass it.
        let record = self.consumer.poll_up_to(1, None)?.iter().next();
        self.has_record = record.is_some();
        Ok(record)
    }

    /// Returns the consumer, as for a commit after the last use of the current record.
    #[inline]
    pub fn consumer(&self) -> &Consumer {
        self.consumer
    }
}
