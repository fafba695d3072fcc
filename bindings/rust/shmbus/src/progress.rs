// SPDX-License-Identifier: Apache-2.0
//! Tracks how far the program has got in the result of a poll. `Records` states the rules.

use crate::Stopper;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// The records of a poll are, in this order: handled, current, and not reached.
///
/// The fields are atomic only so that an iterator is `Send`, as a loop with an `.await` needs. They
/// publish nothing, so all operations are relaxed, and cost as much as plain ones.
#[derive(Debug)]
pub(crate) struct Progress {
    pub stopper: Stopper,
    len: AtomicUsize,     // of the result; a stop may lower it
    step: AtomicUsize,    // 2i + 1 at record i, 2i + 2 after it; 0 without an iteration
    indexed: AtomicUsize, // one more than the highest index so far
    handled_by_index: AtomicUsize,
    confirmed: AtomicUsize, // see `confirm`
    is_len_fixed: AtomicBool,
    is_in_loop: AtomicBool,
}

impl Progress {
    pub fn new(stopper: Stopper) -> Self {
        Self {
            stopper,
            len: 0.into(),
            step: 0.into(),
            indexed: 0.into(),
            handled_by_index: 0.into(),
            confirmed: 0.into(),
            is_len_fixed: false.into(),
            is_in_loop: false.into(),
        }
    }

    /// Starts on the result of a poll.
    #[inline]
    pub fn reset(&mut self, len: usize) {
        self.len = len.into();
        self.step = 0.into();
        self.indexed = 0.into();
        self.handled_by_index = 0.into();
        self.confirmed = 0.into();
        self.is_len_fixed = false.into();
        self.is_in_loop = false.into();
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len.load(Relaxed)
    }

    /// A program that knows the length or the last record may commit that record's offset after its
    /// loop. So from now on, a stop must not end the loop early.
    #[inline]
    pub fn fix_len(&self) -> usize {
        self.is_len_fixed.store(true, Relaxed);
        self.len()
    }

    /// Returns true if a new iterator counts, and must call `leave_loop`. Until then, other
    /// iterators do not count, so that a search within the loop's body is not taken for handling.
    #[inline]
    pub fn enter_loop(&self) -> bool {
        let is_outermost = !self.is_in_loop.load(Relaxed);
        self.is_in_loop.store(true, Relaxed);
        is_outermost
    }

    #[inline]
    pub fn leave_loop(&self) {
        self.is_in_loop.store(false, Relaxed);
    }

    /// The loop gets the record at `index`.
    #[inline]
    pub fn advance(&self, index: usize) {
        self.step.store(2 * index + 1, Relaxed);
    }

    /// Ends the result before `index` after a stop. Returns false if the loop must continue.
    #[cold]
    pub fn truncate(&self, index: usize) -> bool {
        // The first record stays, because the program may have seen that the result is not empty.
        if index == 0 || self.is_len_fixed.load(Relaxed) {
            return false;
        }

        self.len.store(index, Relaxed);
        true
    }

    #[inline]
    pub fn finish(&self) {
        self.step.store(2 * self.fix_len(), Relaxed);
    }

    /// The program takes a record by its index.
    #[inline]
    pub fn index(&self, index: usize) {
        let indexed = self.indexed.load(Relaxed);

        // Only the sequence 0, 1, 2... shows that the program has finished the earlier records.
        if index == indexed && index == self.handled_by_index.load(Relaxed) + 1 {
            self.handled_by_index.store(index, Relaxed);
        }
        self.indexed.store(indexed.max(index + 1), Relaxed);
    }

    /// The program takes all records at once. Returns their number.
    #[inline]
    pub fn index_all(&self) -> usize {
        let len = self.fix_len();
        self.indexed.store(len, Relaxed);
        len
    }

    /// The program shows that its work on the handled records has succeeded. Within a loop, that
    /// work may still be to come.
    pub fn confirm(&self) {
        if !self.is_in_loop.load(Relaxed) {
            self.confirmed.store(self.handled(), Relaxed);
        }
    }

    /// The program declares all records handled, whatever follows.
    pub fn mark_handled(&self) {
        self.finish();
        self.confirmed.store(self.len(), Relaxed);
    }

    /// Returns the number of records that a drop commits. A loop may only have collected its
    /// records for work that has then failed, and a drop cannot distinguish `?` from a return.
    pub fn handled_at_drop(&self) -> usize {
        self.confirmed.load(Relaxed).min(self.handled())
    }

    /// Returns the number of records from which the program has moved on.
    pub fn handled(&self) -> usize {
        match self.step.load(Relaxed) {
            0 => self.handled_by_index.load(Relaxed),
            step => step / 2,
        }
    }

    /// Returns the number of records that are handled or current.
    pub fn reached(&self) -> usize {
        match self.step.load(Relaxed) {
            0 => self.indexed.load(Relaxed),
            step => (step + 1) / 2,
        }
    }

    /// Returns the number of records that the next poll does not repeat. A program that uses
    /// indexes has no other way to request the next record than that poll.
    #[inline]
    pub fn handled_at_poll(&self) -> usize {
        match self.step.load(Relaxed) {
            0 => self.indexed.load(Relaxed),
            step => step / 2,
        }
    }

    /// Returns the number of records that a commit by the program covers.
    pub fn handled_at_commit(&self) -> usize {
        match self.reached() {
            // A commit right after the poll is meant for the whole result, unless the program has
            // left the result unread because of a stop.
            0 if !self.stopper.is_stopped() => self.len(),
            reached => reached,
        }
    }
}
