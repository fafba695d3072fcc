// SPDX-License-Identifier: Apache-2.0
//! Wake-ups of consumers and requesters.

use crate::context::debug_as_name;
use crate::sys;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, AtomicUsize, Ordering::SeqCst};
use std::sync::Arc;

enum Kind {
    Consumer,
    Requester,
}

/// Lets a wake-up race with the close, without a lock. All operations are `SeqCst`: either `wake`
/// sees the null pointer, or `disconnect` sees the caller and waits for it.
struct State {
    kind: Kind,
    raw: AtomicPtr<()>,
    callers: AtomicUsize,
}

/// Interrupts a consumer or a requester from another thread. It may outlive them.
#[derive(Clone)]
pub struct Waker(Arc<State>);

debug_as_name!(Waker);

impl Waker {
    pub(crate) fn of_consumer(raw: *mut sys::bus_consumer) -> Self {
        Self::new(Kind::Consumer, raw.cast())
    }

    pub(crate) fn of_requester(raw: *mut sys::bus_requester) -> Self {
        Self::new(Kind::Requester, raw.cast())
    }

    fn new(kind: Kind, raw: *mut ()) -> Self {
        Self(Arc::new(State { kind, raw: AtomicPtr::new(raw), callers: AtomicUsize::new(0) }))
    }

    /// Makes a blocked poll, or else the next one with a nonzero timeout, return nothing. Does
    /// nothing if the handle is closed. Async-signal-safe.
    pub fn wake(&self) {
        self.0.callers.fetch_add(1, SeqCst);
        let raw = self.0.raw.load(SeqCst);
        if !raw.is_null() {
            // SAFETY: The close waits for this call, which any thread may make at any time.
            unsafe {
                match self.0.kind {
                    Kind::Consumer => sys::bus_consumer_wakeup(raw.cast()),
                    Kind::Requester => sys::bus_requester_wakeup(raw.cast()),
                }
            }
        }
        self.0.callers.fetch_sub(1, SeqCst);
    }

    /// Waits for the running wake-ups, and disables later ones. It must precede the close.
    pub(crate) fn disconnect(&self) {
        self.0.raw.store(null_mut(), SeqCst);
        while self.0.callers.load(SeqCst) > 0 {
            std::thread::yield_now();
        }
    }
}
