// SPDX-License-Identifier: Apache-2.0
//! Consumed records, which point into the log.

use crate::client::Owned;
use crate::error::{c_string, check, to_slice, to_str};
use crate::progress::Progress;
use crate::{sys, Consumer, Error, ErrorCode, Result};
use std::ffi::CString;
use std::os::raw::c_void;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::{fmt, iter, mem, ops, ptr};

/// A record in the log. It is only available by a reference that borrows its consumer, so it cannot
/// be used after the next poll:
///
/// ```compile_fail,E0499
/// # fn f(mut consumer: shmbus::Consumer) -> shmbus::Result<()> {
/// let value = consumer.poll(None)?.as_slice()[0].value();
/// consumer.poll(None)?;
/// println!("{value:?}");
/// # Ok(()) }
/// ```
///
/// Nor after a seek, an assignment, or the end of the consumer:
///
/// ```compile_fail,E0505
/// # fn f(mut consumer: shmbus::Consumer) -> shmbus::Result<()> {
/// let records = consumer.poll(None)?;
/// drop(consumer);
/// println!("{:?}", records[0]);
/// # Ok(()) }
/// ```
///
/// Use [`copy`](Self::copy) or [`Records::hold`] to keep a record.
#[repr(transparent)]
pub struct Record(pub(crate) sys::bus_record);

// SAFETY: A record refers to immutable bytes, which any thread may read.
unsafe impl Sync for Record {}

impl Record {
    /// Returns the name of the topic.
    pub fn topic(&self) -> &str {
        // SAFETY: Here and below, the pointers are valid while the consumer or hold is borrowed.
        unsafe { to_str(self.0.topic) }
    }

    /// Returns the partition.
    #[inline]
    pub fn partition(&self) -> i32 {
        self.0.partition
    }

    /// Returns the offset in the partition.
    #[inline]
    pub fn offset(&self) -> i64 {
        self.0.offset
    }

    /// Returns the timestamp in milliseconds since the Unix epoch, or -1 if the record has none.
    #[inline]
    pub fn timestamp_ms(&self) -> i64 {
        self.0.timestamp_ms
    }

    /// Returns the key, if the record has one.
    #[inline]
    pub fn key(&self) -> Option<&[u8]> {
        // SAFETY: See `topic`.
        unsafe { to_slice(self.0.key.cast(), self.0.key_size as usize) }
    }

    /// Returns the value, or `None` for a tombstone. It is aligned only with `value.alignment`.
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        // SAFETY: See `topic`.
        unsafe { to_slice(self.0.value.cast(), self.0.value_size as usize) }
    }

    /// Returns the headers in order. Fails if they are corrupt.
    pub fn headers(&self) -> Result<Vec<Header<'_>>> {
        let mut copy = self.0;
        (0..self.0.header_count).map(|_| self.next_header(&mut copy)).collect()
    }

    /// Returns the last header with this key, if there is one. Fails if the headers are corrupt.
    pub fn header(&self, key: &str) -> Result<Option<Header<'_>>> {
        Ok(self.headers()?.into_iter().rfind(|header| header.key == key.as_bytes()))
    }

    fn size(&self) -> usize {
        self.0.value_size as usize + self.0.key_size as usize + self.0.headers_size as usize
    }

    fn next_header(&self, copy: &mut sys::bus_record) -> Result<Header<'_>> {
        let mut raw = sys::bus_record_header::default();
        // SAFETY: See `topic`. A header is valid as long as its record.
        unsafe {
            check(sys::bus_record_next_header(copy, &mut raw))?;
            let key = to_slice(raw.key.cast(), raw.key_size).unwrap_or_default();
            Ok(Header { key, value: to_slice(raw.value.cast(), raw.value_size) })
        }
    }

    /// Returns how often a share group has got the record, starting at 1; otherwise 0.
    pub fn deliveries(&self) -> i32 {
        // SAFETY: The call reads only the struct.
        unsafe { sys::bus_record_deliveries(&self.0) }
    }

    /// Returns the verified name of the user that has sent a request to a server. Returns `None` if
    /// busd cannot vouch for one, if it is not UTF-8, and for any other record; see
    /// `bus_request_user(3)`.
    pub fn user(&self) -> Option<String> {
        let mut name = [0u8; sys::BUS_USER_BYTES as usize];
        // SAFETY: See `topic`. The buffer has the size that the call needs.
        if unsafe { sys::bus_request_user(&self.0, name.as_mut_ptr().cast()) } == 0 {
            return None;
        }
        String::from_utf8(name.split(|&byte| byte == 0).next()?.to_vec()).ok()
    }

    /// Returns a copy that does not borrow the consumer. Fails if the headers are corrupt.
    pub fn copy(&self) -> Result<OwnedRecord> {
        let own = |header: Header<'_>| (header.key.to_vec(), header.value.map(<[u8]>::to_vec));
        Ok(OwnedRecord {
            topic: self.topic().to_owned(),
            partition: self.partition(),
            offset: self.offset(),
            timestamp_ms: self.timestamp_ms(),
            key: self.key().map(<[u8]>::to_vec),
            value: self.value().map(<[u8]>::to_vec),
            headers: self.headers()?.into_iter().map(own).collect(),
        })
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Record({}-{} at {})", self.topic(), self.partition(), self.offset())
    }
}

/// A header of a consumed record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    /// The key. Kafka specifies UTF-8, but does not check it.
    pub key: &'a [u8],
    /// The value, which may be null.
    pub value: Option<&'a [u8]>,
}

/// A copy of a record, which owns its data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OwnedRecord {
    /// The name of the topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset in the partition.
    pub offset: i64,
    /// Milliseconds since the Unix epoch, or -1 if the record has no timestamp.
    pub timestamp_ms: i64,
    /// The key, if the record has one.
    pub key: Option<Vec<u8>>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The keys and values of the headers, in order.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// A [`Record`] that stays valid and unchanged in the log until it is dropped; see
/// [`Records::hold`]. Put it in an `Arc` to share it.
pub struct HeldRecord {
    record: Record,
    _topic: CString, // `record` points here, because a hold does not keep the name
    hold: Owned<sys::bus_hold>,
    copy: Vec<Block>, // its spare capacity has the bytes, unless `hold` keeps them
}

/// Has the largest `value.alignment`.
#[repr(C, align(16))]
struct Block([u8; 16]);

/// A hold costs two system calls, which take longer than copying this much.
const COPY_BYTES_MAX: usize = 16384;

impl HeldRecord {
    /// The result still borrows the record's bytes, so the caller must hold or copy them.
    fn borrowing(record: &Record) -> Result<Self> {
        let topic = c_string(record.topic())?;
        Ok(Self {
            record: Record(sys::bus_record { topic: topic.as_ptr(), ..record.0 }),
            _topic: topic,
            hold: Owned { raw: ptr::null_mut(), free: sys::bus_hold_release },
            copy: Vec::new(),
        })
    }

    fn copy_of(record: &Record) -> Result<Self> {
        let mut this = Self::borrowing(record)?;
        this.copy.reserve_exact(record.size() / mem::size_of::<Block>() + 1);

        let mut next = this.copy.as_mut_ptr().cast::<u8>();
        let mut relocate = |part: &mut *const c_void, size: u32| {
            if !part.is_null() {
                // SAFETY: The record is valid, and the buffer has room for all its parts.
                unsafe { ptr::copy_nonoverlapping(part.cast::<u8>(), next, size as usize) };
                *part = next.cast();
                next = next.wrapping_add(size as usize);
            }
        };

        let raw = &mut this.record.0;
        relocate(&mut raw.value, raw.value_size); // first, so that it is aligned
        relocate(&mut raw.key, raw.key_size);
        relocate(&mut raw.headers, raw.headers_size);
        Ok(this)
    }
}

// SAFETY: The bytes are immutable, and any thread may read them or release the hold.
unsafe impl Send for HeldRecord {}
unsafe impl Sync for HeldRecord {}

impl ops::Deref for HeldRecord {
    type Target = Record;

    #[inline]
    fn deref(&self) -> &Record {
        &self.record
    }
}

impl fmt::Debug for HeldRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.record.fmt(f)
    }
}

/// The result of one poll: records from one partition, in the order of offsets.
///
/// A record is handled once an iteration requests the next one, or the program commits. The next
/// poll returns the unhandled records again, and no automatic commit includes them. So an iteration
/// that ends early, as with `?`, `take` or `find`, repeats its current record and those after it.
/// Of several passes, the last one counts; a pass within another one does not.
///
/// Without an iteration, the records up to the highest index that was used are handled at the next
/// poll or commit. A result that is not read at all is returned again, unless the program commits
/// it.
///
/// A consumer that is dropped does not commit these records, because the work on them may have
/// failed after the loop; see [`Consumer`].
#[derive(Clone, Copy, Debug)]
#[must_use = "records that are not read are returned again"]
pub struct Records<'c> {
    pub(crate) consumer: &'c Consumer,
    pub(crate) records: &'c [Record],
}

impl<'c> Records<'c> {
    /// Returns an iterator, which tracks the records that the program has handled.
    #[inline]
    pub fn iter(&self) -> RecordIter<'c> {
        let progress = self.consumer.progress();
        let records = &self.records[..progress.len()];
        RecordIter {
            records,
            next: 0,
            progress,
            is_stopped: progress.stopper.flag(),
            is_outermost: progress.enter_loop(),
        }
    }

    /// Returns the number of records. Afterwards, a stop no longer shortens the result.
    #[inline]
    pub fn len(&self) -> usize {
        self.consumer.progress().fix_len()
    }

    /// Returns true if the poll timed out or was woken, or the consumer is stopped.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the record at an index, or `None` if that is out of range.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&'c Record> {
        let progress = self.consumer.progress();
        let record = self.records[..progress.len()].get(index)?;
        progress.index(index);
        Some(record)
    }

    /// Returns the record at index 0, if there is one.
    #[inline]
    pub fn first(&self) -> Option<&'c Record> {
        self.get(0)
    }

    /// Returns the record at the highest index, if there is one.
    #[inline]
    pub fn last(&self) -> Option<&'c Record> {
        self.as_slice().last()
    }

    /// Returns all records as one batch. The crate cannot follow a loop over the slice, so the next
    /// poll or commit counts all of them as handled, and a close without either counts none.
    #[inline]
    pub fn as_slice(&self) -> &'c [Record] {
        &self.records[..self.consumer.progress().index_all()]
    }

    /// Counts all records as handled, for example to skip those that a search has not reached.
    pub fn mark_handled(&self) {
        self.consumer.progress().mark_handled();
    }

    /// Returns the consumer, for the calls that keep the records valid, such as a commit.
    #[inline]
    pub fn consumer(&self) -> &'c Consumer {
        self.consumer
    }

    /// Keeps one of these records valid, without copying it, even after the consumer is dropped.
    /// That keeps its whole segment from being freed, so copy what is to be kept for long. Fails
    /// with [`ErrorCode::INVALID_ARGUMENT`] for any other record, and like `bus_record_hold`.
    pub fn hold(&self, record: &Record) -> Result<HeldRecord> {
        if !self.records.as_ptr_range().contains(&(record as *const Record)) {
            let message = "the record is not from this consumer's last poll";
            return Err(Error::new(ErrorCode::INVALID_ARGUMENT, message));
        }

        let mut held = HeldRecord::borrowing(record)?;
        // SAFETY: The record is from the consumer's last poll, and only this thread can use that.
        check(unsafe {
            sys::bus_record_hold(self.consumer.raw()?, &record.0, &mut held.hold.raw)
        })?;
        self.consumer.keep_job(record);
        Ok(held)
    }

    /// Unlike `hold`, this also succeeds beyond `max.held.segments`.
    pub(crate) fn hold_or_copy(&self, record: &Record) -> Result<HeldRecord> {
        if record.size() > COPY_BYTES_MAX {
            if let Ok(held) = self.hold(record) {
                return Ok(held);
            }
        }

        let copy = HeldRecord::copy_of(record)?;
        self.consumer.keep_job(record);
        Ok(copy)
    }
}

impl ops::Index<usize> for Records<'_> {
    type Output = Record;

    #[inline]
    fn index(&self, index: usize) -> &Record {
        self.get(index).expect("the index of the record is out of range")
    }
}

impl<'c> IntoIterator for Records<'c> {
    type Item = &'c Record;
    type IntoIter = RecordIter<'c>;

    #[inline]
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'c> IntoIterator for &Records<'c> {
    type Item = &'c Record;
    type IntoIter = RecordIter<'c>;

    #[inline]
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// An iterator over [`Records`]. Each call of `next` counts the previous record as handled.
#[derive(Debug)]
#[must_use = "records that are not read are returned again"]
pub struct RecordIter<'c> {
    records: &'c [Record],
    next: usize,
    progress: &'c Progress,
    is_stopped: &'c AtomicBool, // relaxed: it publishes nothing
    is_outermost: bool,
}

impl<'c> Iterator for RecordIter<'c> {
    type Item = &'c Record;

    #[inline]
    fn next(&mut self) -> Option<&'c Record> {
        let index = self.next;
        if self.is_outermost {
            let is_stopped = self.is_stopped.load(Relaxed);
            if index >= self.records.len() || (is_stopped && self.progress.truncate(index)) {
                self.next = self.records.len();
                self.progress.finish();
                return None;
            }
            self.progress.advance(index);
        }

        let record = self.records.get(index)?;
        self.next += 1;
        Some(record)
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.records.len() - self.next)) // a stop may end the iteration early
    }
}

impl iter::FusedIterator for RecordIter<'_> {}

impl Drop for RecordIter<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.is_outermost {
            self.progress.leave_loop();
        }
    }
}
