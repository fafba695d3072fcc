// SPDX-License-Identifier: Apache-2.0
//! Locks; see that section of `libbus(3)`.

use crate::client::timeout_ms;
use crate::context::{debug_as_name, Context, Resource};
use crate::error::{c_string, check, check_unit};
use crate::{sys, Bus, Config, ErrorCode, Result};
use std::os::raw::c_int;
use std::ptr::null_mut;
use std::time::Duration;

struct LockState {
    raw: *mut sys::bus_lock,
    _bus: Bus,
}

// SAFETY: Any thread may use a lock. Only the release needs exclusive access, and takes `&mut`.
unsafe impl Send for LockState {}
// SAFETY: As above.
unsafe impl Sync for LockState {}

impl LockState {
    /// Leaves a null pointer, for which a second call does nothing.
    fn release(&mut self) -> c_int {
        // SAFETY: This is the only reference.
        unsafe { sys::bus_lock_release(&mut self.raw, -1) }
    }
}

impl Drop for LockState {
    fn drop(&mut self) {
        self.release();
    }
}

/// Holds a lock that one program on the hosts of a bus has at a time. Like `<bus/lock.h>`, it may
/// still change in any release.
///
/// A thread of libbus renews the lock. If that fails for the ttl (`session.timeout.ms`, by default
/// 10 s), the lock is lost for good, so check [`is_held`](Self::is_held) between steps of the work.
/// Dropping the lock is like [`release`](Self::release), but ignores a loss.
#[must_use = "dropping the lock releases it"]
pub struct Lock(Resource<LockState>);

debug_as_name!(Lock);

impl Lock {
    /// Waits for the lock without a limit, and takes it. Fails like `bus_lock_acquire()`.
    pub fn acquire(bus: &Bus, name: &str, config: &Config) -> Result<Self> {
        Self::acquire_within(bus, name, config, -1)
    }

    /// Like [`acquire`](Self::acquire), but returns `None` after the timeout. With a timeout of
    /// zero, it takes a lock that is free.
    pub fn try_acquire(
        bus: &Bus,
        name: &str,
        config: &Config,
        timeout: Duration,
    ) -> Result<Option<Self>> {
        match Self::acquire_within(bus, name, config, timeout_ms(Some(timeout))) {
            Err(error) if error.code() == ErrorCode::TIMED_OUT => Ok(None),
            result => result.map(Some),
        }
    }

    fn acquire_within(bus: &Bus, name: &str, config: &Config, timeout_ms: c_int) -> Result<Self> {
        Context::Ready.permit()?;

        let (name, config, mut raw) = (c_string(name)?, config.to_c()?, null_mut());
        // SAFETY: The state keeps the connection open. The other arguments are copied.
        check(unsafe {
            sys::bus_lock_acquire(bus.as_raw(), name.as_ptr(), config.raw, timeout_ms, &mut raw)
        })?;
        Ok(Self(Resource::new(LockState { raw, _bus: bus.clone() })))
    }

    /// Returns false once the lock is lost, and in a forked child.
    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Returns for how long the lock stays held without a renewal. Makes no request.
    pub fn remaining(&self) -> Duration {
        // SAFETY: The handle is valid until the release, which consumes `self`.
        let ms = unsafe { sys::bus_lock_remaining_ms(self.0.raw) };
        Duration::from_millis(ms.unsigned_abs().into())
    }

    /// Returns the fencing token: a number above those of all earlier holders.
    pub fn token(&self) -> i64 {
        // SAFETY: As in `remaining`.
        unsafe { sys::bus_lock_token(self.0.raw) }
    }

    /// Releases the lock, and waits up to two seconds for busd. Fails with `FENCED_MEMBER_EPOCH` if
    /// the lock was lost.
    pub fn release(mut self) -> Result<()> {
        Context::Ready.permit()?;
        check_unit(self.0.release())
    }
}
