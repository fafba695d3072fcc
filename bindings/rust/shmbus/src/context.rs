// SPDX-License-Identifier: Apache-2.0
//! Enforces libbus's rules about what a thread may call in a callback or during a loan. The types
//! cannot, because a closure may reach any handle.

// Clippy 1.63 reports the constant that thread_local! itself defines.
#![allow(clippy::declare_interior_mutable_const)]

use crate::{Error, ErrorCode, Result};
use std::any::Any;
use std::cell::Cell;
use std::mem::{self, ManuallyDrop};
use std::ops::{Deref, DerefMut};
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::thread;

/// What a thread is doing. Each context permits fewer calls than the one before.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Context {
    Ready,
    Delivery,
    Loan,
    Locked, // in a log callback or a partitioner
}

thread_local!(static CURRENT: Cell<Context> = const { Cell::new(Context::Ready) });

impl Context {
    /// Fails unless the thread's context is this one or a milder one.
    #[inline]
    pub fn permit(self) -> Result<()> {
        match CURRENT.with(Cell::get) {
            current if current <= self => Ok(()),
            current => Err(current.violation()),
        }
    }

    #[cold]
    fn violation(self) -> Error {
        let message = match self {
            Self::Locked => "a log callback or a partitioner must not use the bus",
            Self::Loan => "this thread has an open loan: commit or drop it before using a producer",
            _ => "a delivery callback may use a producer only for start_send()",
        };
        Error::new(ErrorCode::WRONG_STATE, message)
    }

    /// Makes this the thread's context, and returns the previous one.
    #[inline]
    pub fn enter(self) -> Self {
        CURRENT.with(|current| current.replace(self))
    }
}

/// Fails in the context `Locked`. Every call to libbus without a stricter rule starts with this.
#[inline]
pub(crate) fn permit_call() -> Result<()> {
    Context::Loan.permit()
}

/// The first panic of a callback, which must not unwind through libbus and is resumed later.
#[derive(Default)]
pub(crate) struct CaughtPanic(Option<Box<dyn Any + Send>>);

impl CaughtPanic {
    /// Runs a callback. Returns false if it panicked.
    pub fn run(&mut self, callback: impl FnOnce()) -> bool {
        match catch_unwind(AssertUnwindSafe(callback)) {
            Ok(()) => return true,
            Err(payload) if self.0.is_none() => self.0 = Some(payload),
            Err(payload) => drop(Self(Some(payload))),
        }
        false
    }

    #[inline]
    pub fn is_caught(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the message of the panic. Only that of `panic_any` may have none.
    pub fn text(&self) -> &str {
        let text = self.0.as_ref().and_then(|payload| match payload.downcast_ref::<String>() {
            Some(formatted) => Some(formatted.as_str()),
            None => payload.downcast_ref::<&str>().copied(),
        });
        text.unwrap_or("no message")
    }

    pub fn resume(mut self) {
        if let Some(payload) = self.0.take() {
            std::panic::resume_unwind(payload);
        }
    }
}

impl Drop for CaughtPanic {
    fn drop(&mut self) {
        // The destructor of a payload may panic too.
        if let Some(payload) = self.0.take() {
            if let Err(second) = catch_unwind(AssertUnwindSafe(|| drop(payload))) {
                mem::forget(second);
            }
        }
    }
}

thread_local!(static DROPS_FOR_PANIC: Cell<bool> = const { Cell::new(false) });

/// Like `thread::panicking`, but also true on the thread to which a `Resource` has moved its drop.
pub(crate) fn is_unwinding() -> bool {
    thread::panicking() || DROPS_FOR_PANIC.with(Cell::get)
}

/// A value whose destructor calls libbus. A destructor cannot fail, so in a callback or during a
/// loan it runs on a new thread. So it does during a panic, when Rust 1.63 would abort the process
/// if a callback panicked too; the dropping thread then waits for it.
pub(crate) struct Resource<T: Send + 'static>(ManuallyDrop<T>);

impl<T: Send> Resource<T> {
    pub fn new(value: T) -> Self {
        Self(ManuallyDrop::new(value))
    }
}

impl<T: Send> Deref for Resource<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Send> DerefMut for Resource<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Send> Drop for Resource<T> {
    fn drop(&mut self) {
        // SAFETY: The field is not used again.
        let value = unsafe { ManuallyDrop::take(&mut self.0) };

        let is_restricted = CURRENT.with(Cell::get) != Context::Ready;
        if is_restricted || thread::panicking() {
            let value = ManuallyDrop::new(value); // leaked if the thread cannot start
            let is_for_panic = is_unwinding();
            let closing = thread::Builder::new().spawn(move || {
                DROPS_FOR_PANIC.with(|flag| flag.set(is_for_panic));
                drop(ManuallyDrop::into_inner(value));
            });

            // The close may wait for this thread's callback or loan, so a join would deadlock.
            if !is_restricted {
                drop(closing.map(thread::JoinHandle::join));
            }
        }
    }
}

/// Implements `Debug` for a handle, which has nothing to show.
macro_rules! debug_as_name {
    ($($name:ty),+) => {$(
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )+};
}
pub(crate) use debug_as_name;
