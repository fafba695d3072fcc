// SPDX-License-Identifier: Apache-2.0
//! Errors, and the conversion of strings for libbus.

use crate::sys;
use std::ffi::{CStr, CString};
use std::fmt;
use std::os::raw::{c_char, c_int};

/// The result of a call that can fail.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error code of libbus. The constants can be used as patterns. Codes below 1000 are Kafka's.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ErrorCode(pub i32);

include!("generated.rs");

impl ErrorCode {
    /// Returns the name of the code, such as `TOPIC_ALREADY_EXISTS`.
    pub fn name(self) -> &'static str {
        // SAFETY: The result is a static string for any argument.
        unsafe { to_str(sys::bus_err_name(self.0)) }
    }
}

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A failure, with libbus's code and message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    code: ErrorCode,
    message: Box<str>,
}

impl Error {
    #[cold]
    pub(crate) fn new(code: ErrorCode, message: &str) -> Self {
        Self { code, message: message.into() }
    }

    /// Returns the error of this thread's last call to libbus, which returned `rc`.
    #[cold]
    fn last(rc: c_int) -> Self {
        // SAFETY: The message is valid until this thread's next call to libbus.
        Self::new(ErrorCode(-rc), &unsafe { to_string(sys::bus_error()) })
    }

    /// Returns the code, such as [`ErrorCode::TOPIC_ALREADY_EXISTS`].
    pub fn code(&self) -> ErrorCode {
        self.code
    }

    /// Returns the message, which says what failed and, where possible, how to fix it.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns true if the call may succeed when it is retried unchanged, and is not a request to a
    /// service that may have run.
    pub fn is_retriable(&self) -> bool {
        let message = std::ffi::CString::new(self.message()).unwrap_or_default();
        // SAFETY: The message is a C string that outlasts the call.
        unsafe { sys::bus_error_retriable(self.code.0, message.as_ptr()) }
    }

    /// Returns true if the call has run out of time. While its socket leads to another bus, the
    /// code differs.
    pub(crate) fn is_timeout(&self) -> bool {
        [ErrorCode::TIMED_OUT, ErrorCode::INCONSISTENT_CLUSTER_ID].contains(&self.code)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

#[inline]
pub(crate) fn check(rc: c_int) -> Result<c_int> {
    if rc < 0 {
        Err(Error::last(rc))
    } else {
        Ok(rc)
    }
}

#[inline]
pub(crate) fn check_unit(rc: c_int) -> Result<()> {
    check(rc).map(drop)
}

pub(crate) fn c_string(text: &str) -> Result<CString> {
    CString::new(text).map_err(|_| {
        Error::new(ErrorCode::INVALID_ARGUMENT, &format!("{text:?} contains a NUL character"))
    })
}

/// Borrows a string that libbus guarantees to be ASCII. `text` must be valid for `'a`.
pub(crate) unsafe fn to_str<'a>(text: *const c_char) -> &'a str {
    // SAFETY: Guaranteed by the caller.
    unsafe { CStr::from_ptr(text) }.to_str().unwrap_or("")
}

/// Copies a string. `text` must be valid or null.
pub(crate) unsafe fn to_string(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }
    // SAFETY: Guaranteed by the caller.
    unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned()
}

/// Borrows an array, unless `data` is null. It must otherwise be valid for `'a`.
#[inline]
pub(crate) unsafe fn to_slice<'a, T>(data: *const T, count: usize) -> Option<&'a [T]> {
    // SAFETY: Guaranteed by the caller.
    (!data.is_null()).then(|| unsafe { std::slice::from_raw_parts(data, count) })
}
