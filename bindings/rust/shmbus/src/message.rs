// SPDX-License-Identifier: Apache-2.0
//! Records to send, and their outcome.

use crate::context::debug_as_name;
use crate::error::c_string;
use crate::{sys, Result};
use std::marker::PhantomData;
use std::os::raw::c_void;
use std::ptr::null;

/// A record to send, such as `Message::new().key("k").value(&bytes)`. It borrows its data, which
/// the send calls copy before they return.
///
/// ```compile_fail,E0597
/// let message = {
///     let value = vec![1, 2, 3];
///     shmbus::Message::new().value(&value)
/// };
/// ```
#[derive(Clone, Copy, Default)]
#[repr(transparent)]
#[must_use]
pub struct Message<'a>(pub(crate) sys::bus_message, PhantomData<&'a [u8]>);

// SAFETY: The pointers stand for shared references to bytes and to `Headers`.
unsafe impl Send for Message<'_> {}
// SAFETY: As above.
unsafe impl Sync for Message<'_> {}

impl<'a> Message<'a> {
    /// Creates a message without a key, a value or headers.
    #[inline]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the key, which selects the partition as in Kafka's Java client.
    #[inline]
    pub fn key(mut self, key: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        let key = key.as_ref();
        self.0.key = key.as_ptr().cast();
        self.0.key_size = key.len();
        self
    }

    /// Sets the value. A record without one is a tombstone.
    #[inline]
    pub fn value(mut self, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        let value = value.as_ref();
        self.0.value = value.as_ptr().cast();
        self.0.value_size = value.len();
        self
    }

    /// Sets the headers.
    #[inline]
    pub fn headers(mut self, headers: &'a Headers) -> Self {
        self.0.headers = headers.raw.as_ptr();
        self.0.header_count = headers.raw.len();
        self
    }

    /// Sets the partition, instead of choosing it by the key.
    #[inline]
    pub fn partition(mut self, partition: i32) -> Self {
        self.0.partition = partition;
        self.0.has_partition = true;
        self
    }

    /// Sets the timestamp in milliseconds since the Unix epoch, instead of the current time.
    #[inline]
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.0.timestamp_ms = timestamp_ms;
        self.0.has_timestamp = true;
        self
    }

    /// Sets a number that identifies the record in the delivery callback. The default is 0.
    #[inline]
    pub fn opaque(mut self, opaque: usize) -> Self {
        self.0.opaque = opaque as *mut c_void;
        self
    }

    /// Lets the delivery callback run once the record is in the log, so that records share a flush
    /// of the disk. Flushing the producer still waits for that flush. If it fails, the callback is
    /// called once more, with the error and the number 0.
    #[inline]
    pub fn defer_flush(mut self) -> Self {
        self.0.defers_flush = true;
        self
    }
}

/// A list of headers to send, which owns its data and may be used for many messages.
#[derive(Default)]
pub struct Headers {
    raw: Vec<sys::bus_header>,
    storage: Vec<Vec<u8>>, // for each header: the key, a NUL and the value
}

// SAFETY: The pointers refer to `storage`, whose bytes never change.
unsafe impl Send for Headers {}
// SAFETY: As above.
unsafe impl Sync for Headers {}

debug_as_name!(Message<'_>, Headers);

impl Headers {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a header. Keys may repeat. Fails if the key contains a NUL character.
    pub fn with(self, key: &str, value: impl AsRef<[u8]>) -> Result<Self> {
        self.append(key, Some(value.as_ref()))
    }

    /// Appends a header whose value is null.
    pub fn with_null(self, key: &str) -> Result<Self> {
        self.append(key, None)
    }

    fn append(mut self, key: &str, value: Option<&[u8]>) -> Result<Self> {
        let mut bytes = c_string(key)?.into_bytes_with_nul();
        bytes.extend_from_slice(value.unwrap_or_default());

        // Moving `bytes` into `storage` does not move its buffer, so these pointers stay valid.
        self.raw.push(sys::bus_header {
            key: bytes.as_ptr().cast(),
            value: value.map_or(null(), |_| bytes[key.len() + 1..].as_ptr().cast()),
            value_size: value.map_or(0, <[u8]>::len),
        });
        self.storage.push(bytes);
        Ok(self)
    }
}

/// Where a record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// The record's partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its timestamp in the log, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
}

impl Delivery {
    #[inline]
    pub(crate) fn from_c(raw: &sys::bus_delivery) -> Self {
        Self { partition: raw.partition, offset: raw.offset, timestamp_ms: raw.timestamp_ms }
    }
}
