// SPDX-License-Identifier: Apache-2.0
//! The calls on a worker's jobs, which `Consumer` and `Job` share.

use crate::client::timeout_ms;
use crate::context::{is_unwinding, permit_call, CaughtPanic};
use crate::error::{c_string, check_unit};
use crate::{sys, Ack, Bus, Record, Result};
use std::error::Error;
use std::os::raw::c_int;
use std::process;
use std::ptr::null;
use std::time::Duration;

/// A consumer that its user keeps open, and whose subscription does not change during a call. The
/// calls keep its records valid.
#[derive(Clone, Copy)]
pub(crate) struct Answers(pub *mut sys::bus_consumer);

// SAFETY: Any thread may make these calls, also while the owner polls.
unsafe impl Send for Answers {}
// SAFETY: As above.
unsafe impl Sync for Answers {}

impl Answers {
    pub fn ack(self, job: &Record, ack: Ack) -> Result<()> {
        permit_call()?;
        // SAFETY: The invariant of this type.
        check_unit(unsafe {
            match ack {
                Ack::Accept => sys::bus_ack(self.0, &job.0, sys::BUS_ACCEPT),
                Ack::Retry(delay) => {
                    sys::bus_retry(self.0, &job.0, timeout_ms(Some(delay)), null())
                }
                Ack::Reject => sys::bus_ack(self.0, &job.0, sys::BUS_REJECT),
                Ack::Renew => sys::bus_ack(self.0, &job.0, sys::BUS_RENEW),
                Ack::PutBack => sys::bus_ack(self.0, &job.0, sys::BUS_PUT_BACK),
            }
        })
    }

    pub fn retry(self, job: &Record, delay: Duration, reason: &str) -> Result<()> {
        permit_call()?;

        let text = c_string(&reason.replace('\0', " "))?;
        let pointer = if reason.is_empty() { null() } else { text.as_ptr() };
        // SAFETY: The invariant of this type. The reason is borrowed only for the call.
        check_unit(unsafe { sys::bus_retry(self.0, &job.0, timeout_ms(Some(delay)), pointer) })
    }

    pub fn reject(self, job: &Record, reason: &str) -> Result<()> {
        permit_call()?;

        let text = c_string(&reason.replace('\0', " "))?;
        let pointer = if reason.is_empty() { null() } else { text.as_ptr() };
        // SAFETY: The invariant of this type. The reason is borrowed only for the call.
        check_unit(unsafe { sys::bus_reject(self.0, &job.0, pointer) })
    }

    pub fn is_locked(self, job: &Record) -> bool {
        // SAFETY: The invariant of this type.
        permit_call().is_ok() && unsafe { sys::bus_record_lock_ms(self.0, &job.0) } > 0
    }

    /// Has libbus watch the handler of a job until the result is dropped.
    pub fn watch(self, job: &Record, action: sys::bus_hang_action) -> Result<Watch<'_>> {
        // SAFETY: The invariant of this type.
        check_unit(unsafe { sys::bus_watch_handler(self.0, &job.0, action) })?;
        Ok(Watch { answers: self, job })
    }

    /// Releases a job that the program can no longer answer, unless its lock has ended.
    pub fn retry_dropped(self, job: &Record, bus: &Bus) {
        let reason = if is_unwinding() {
            "the worker panicked"
        } else {
            "the worker dropped the job without an answer"
        };
        if self.is_locked(job) && self.retry(job, Duration::ZERO, reason).is_ok() {
            let (topic, partition, offset) = (job.topic(), job.partition(), job.offset());
            bus.warn(&format!(
                "{topic}-{partition}: the job at offset {offset} was dropped without an answer, \
                 and will be retried: accept, retry or reject each job"
            ));
        }
    }
}

/// Calls the handler of a job or a request, and turns its panic into an error. If the panic ended
/// the worker, the job would go to the next one, and one bad job would end each worker in turn.
pub(crate) fn run_handler(
    handler: impl FnOnce() -> Result<(), Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let (mut result, mut panic) = (Ok(()), CaughtPanic::default());
    if panic.run(|| result = handler()) {
        return result;
    }
    Err(format!("the handler panicked: {}", panic.text()).into())
}

/// The scope of a handler.
pub(crate) struct Watch<'a> {
    answers: Answers,
    job: &'a Record,
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        // SAFETY: The borrowed record keeps the consumer open.
        unsafe { sys::bus_watch_handler(self.answers.0, &self.job.0, sys::BUS_HANG_IGNORE) };
    }
}

/// A run cannot fail while its own thread hangs, so only the end of the process frees the server.
/// On another thread than the main one, the server may be a small part of a program that goes on.
pub(crate) fn hang_action_of_this_thread() -> sys::bus_hang_action {
    extern "C" {
        fn gettid() -> c_int;
    }

    // SAFETY: The call has no preconditions.
    if unsafe { gettid() } as u32 == process::id() {
        sys::BUS_HANG_EXIT
    } else {
        sys::BUS_HANG_LOG
    }
}
