// SPDX-License-Identifier: Apache-2.0
//! Rust's standard library cannot handle signals, and the examples use no other crates. With the
//! crate `ctrlc` and its feature `termination`, this is `set_handler(move || stopper.stop())`.

use shmbus::Stopper;
use std::os::raw::c_int;
use std::sync::atomic::{AtomicPtr, Ordering::SeqCst};

const SIGINT: c_int = 2;
const SIGTERM: c_int = 15;

static STOPPER: AtomicPtr<Stopper> = AtomicPtr::new(std::ptr::null_mut());

extern "C" {
    fn signal(number: c_int, handler: extern "C" fn(c_int)) -> usize;
}

extern "C" fn handle_signal(_: c_int) {
    // SAFETY: The pointer is set before this handler is installed, and is never freed.
    unsafe { &*STOPPER.load(SeqCst) }.stop();
}

/// Calls `stopper.stop()` at Ctrl-C and at SIGTERM.
pub fn stop_on_signal(stopper: Stopper) {
    STOPPER.store(Box::into_raw(Box::new(stopper)), SeqCst);
    for number in [SIGINT, SIGTERM] {
        // SAFETY: `Stopper::stop` is async-signal-safe.
        unsafe { signal(number, handle_signal) };
    }
}
