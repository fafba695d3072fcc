// SPDX-License-Identifier: Apache-2.0
//! Loans: the application writes a value directly into the log.

use crate::context::{debug_as_name, Context};
use crate::error::check;
use crate::{sys, Delivery, Error, ErrorCode, Message, Result};
use std::cell::Cell;
use std::io;
use std::mem::MaybeUninit;
use std::ops::{Deref, DerefMut};
use std::slice;

/// Owns an open loan. It stays on the stack of `Topic::loan`, where it cannot be leaked: a loan
/// holds locks, which its thread must release before the log is unmapped.
pub(crate) struct Scope(Cell<sys::bus_loan>);

impl Scope {
    /// Runs `write` with a loan. `topic` must stay open, and the thread's context must be `Ready`.
    #[inline]
    pub unsafe fn run<T, E: From<Error>>(
        topic: *mut sys::bus_topic,
        message: &Message<'_>,
        capacity: usize,
        write: impl FnOnce(Loan<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        if !message.0.value.is_null() {
            let text = "the message of a loan must have no value";
            return Err(Error::new(ErrorCode::INVALID_ARGUMENT, text).into());
        }

        let message = sys::bus_message { value_size: capacity, ..message.0 };
        let mut raw = sys::bus_loan::default();
        // SAFETY: Guaranteed by the caller.
        check(unsafe { sys::bus_loan_begin(topic, &message, &mut raw) })?;

        let scope = Self(Cell::new(raw));
        Context::Loan.enter();
        write(Loan { scope: &scope, data: raw.value.cast(), capacity, len: 0 })
    }

    /// Returns the C loan, unless it has ended. The caller must end it.
    #[inline]
    fn take(&self) -> Option<sys::bus_loan> {
        let raw = self.0.take();
        (!raw.owner.is_null()).then(|| {
            Context::Ready.enter();
            raw
        })
    }

    #[inline]
    fn abort(&self) {
        if let Some(mut raw) = self.take() {
            // SAFETY: The loan is open, and `Scope` is neither `Send` nor `Sync`.
            unsafe { sys::bus_loan_abort(&mut raw) }
        }
    }
}

impl Drop for Scope {
    #[inline]
    fn drop(&mut self) {
        self.abort();
    }
}

/// Space in the log for one value; see [`Topic::loan`](crate::Topic::loan).
///
/// It works like a `Vec<u8>` with a fixed capacity: it starts empty, dereferences to the bytes
/// written so far, and implements [`io::Write`]. The space is aligned to 16 bytes. Dropping a loan
/// aborts it.
///
/// A loan cannot leave its closure:
///
/// ```compile_fail,E0521
/// # fn f(topic: shmbus::Topic) -> shmbus::Result<()> {
/// let mut kept = None;
/// topic.loan(&shmbus::Message::new(), 8, |loan| Ok(kept = Some(loan)))
/// # }
/// ```
///
/// It cannot leave its thread:
///
/// ```compile_fail,E0277
/// # fn f(loan: shmbus::Loan<'_>) {
/// std::thread::scope(|scope| drop(scope.spawn(move || loan.commit())));
/// # }
/// ```
///
/// Its bytes cannot be used after the commit:
///
/// ```compile_fail,E0505
/// # fn f(mut loan: shmbus::Loan<'_>) {
/// let bytes = &mut loan[..];
/// loan.commit().unwrap();
/// bytes[0] = 1;
/// # }
/// ```
pub struct Loan<'a> {
    scope: &'a Scope,
    data: *mut u8,
    capacity: usize,
    len: usize, // of the initialized prefix
}

debug_as_name!(Loan<'_>);

impl Loan<'_> {
    /// Returns the size of the reserved space.
    #[inline]
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Appends bytes to the value. Fails, and appends nothing, if they do not fit.
    #[inline]
    pub fn extend_from_slice(&mut self, bytes: &[u8]) -> Result<()> {
        self.check_fits(self.len + bytes.len())?;
        // SAFETY: The range is within the space, and `bytes` cannot borrow from `self`.
        unsafe { self.data.add(self.len).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.len += bytes.len();
        Ok(())
    }

    /// Sets the length of the value, and fills new bytes with `byte`. Fails if it does not fit.
    #[inline]
    pub fn resize(&mut self, len: usize, byte: u8) -> Result<()> {
        self.check_fits(len)?;
        // SAFETY: The range is within the space.
        unsafe { self.data.add(self.len).write_bytes(byte, len.saturating_sub(self.len)) };
        self.len = len;
        Ok(())
    }

    /// Returns the space after the value, for writing it without initializing it first.
    #[inline]
    pub fn spare_capacity_mut(&mut self) -> &mut [MaybeUninit<u8>] {
        // SAFETY: The range is within the space, which is valid until `self` is consumed.
        unsafe {
            slice::from_raw_parts_mut(self.data.add(self.len).cast(), self.capacity - self.len)
        }
    }

    /// Sets the length of the value.
    ///
    /// # Safety
    ///
    /// `len` must not exceed the capacity, and the first `len` bytes must be initialized.
    #[inline]
    pub unsafe fn set_len(&mut self, len: usize) {
        debug_assert!(len <= self.capacity);
        self.len = len;
    }

    /// Publishes the bytes written so far, and waits for the acknowledgment according to `acks`.
    /// Fails with [`ErrorCode::EVICTED`] if busd has revoked the loan.
    #[inline]
    pub fn commit(self) -> Result<Delivery> {
        let mut raw = self.scope.take().expect("a loan is open until it is consumed");
        raw.value_size = self.len;

        let mut delivery = sys::bus_delivery::default();
        // SAFETY: The loan is open and belongs to this thread.
        check(unsafe { sys::bus_loan_commit(&mut raw, &mut delivery) })?;
        Ok(Delivery::from_c(&delivery))
    }

    #[inline]
    fn check_fits(&self, len: usize) -> Result<()> {
        if len <= self.capacity {
            return Ok(());
        }

        let text = format!("a value of {len} bytes does not fit in a loan of {}", self.capacity);
        Err(Error::new(ErrorCode::INVALID_ARGUMENT, &text))
    }
}

impl Drop for Loan<'_> {
    #[inline]
    fn drop(&mut self) {
        self.scope.abort();
    }
}

impl Deref for Loan<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        // SAFETY: The first `len` bytes are initialized, and valid until `self` is consumed.
        unsafe { slice::from_raw_parts(self.data, self.len) }
    }
}

impl DerefMut for Loan<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: As in `deref`.
        unsafe { slice::from_raw_parts_mut(self.data, self.len) }
    }
}

impl io::Write for Loan<'_> {
    /// Appends as many bytes as fit.
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.capacity - self.len);
        self.extend_from_slice(&bytes[..count]).expect("the bytes fit");
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
