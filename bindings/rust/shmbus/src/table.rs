// SPDX-License-Identifier: Apache-2.0
//! Tables; see that section of `libbus(3)`.

use crate::client::{timeout_ms, Owned};
use crate::context::{debug_as_name, Context, Resource};
use crate::error::{c_string, check, check_unit, to_slice};
use crate::{sys, Bus, Config, Result, Stopper, Waker};
use std::os::raw::{c_int, c_void};
use std::os::unix::io::BorrowedFd;
use std::ptr::{null, null_mut};
use std::time::Duration;

type Put =
    unsafe extern "C" fn(*mut sys::bus_table, *const c_void, usize, *const c_void, usize) -> c_int;
type Delete = unsafe extern "C" fn(*mut sys::bus_table, *const c_void, usize) -> c_int;

struct TableState {
    raw: *mut sys::bus_table,
    stopper: Stopper,
    bus: Bus,
}

// SAFETY: Any thread may use a table. The calls that allow only one at a time take `&mut Table`.
unsafe impl Send for TableState {}
// SAFETY: As above.
unsafe impl Sync for TableState {}

impl TableState {
    /// Leaves a null pointer, for which a second call does nothing.
    fn close(&mut self, timeout_ms: c_int) -> c_int {
        self.stopper.0.disconnect();
        // SAFETY: This is the only reference, and no stop is in progress.
        unsafe { sys::bus_table_close(&mut self.raw, timeout_ms) }
    }
}

impl Drop for TableState {
    fn drop(&mut self) {
        if self.raw.is_null() {
            return;
        }

        // SAFETY: The table is open, and `Resource` runs this outside of callbacks.
        let flush = |timeout| unsafe { sys::bus_table_flush(self.raw, timeout) };
        if let Err(error) = self.bus.drain(flush) {
            self.bus.log_undrained(&error);
        }
        self.close(0);
    }
}

/// Borrows the key and the value of an entry, which must be valid for `'a`.
unsafe fn parts<'a>(entry: &sys::bus_entry) -> (&'a [u8], Option<&'a [u8]>) {
    // SAFETY: Guaranteed by the caller.
    unsafe {
        let key = to_slice(entry.key.cast(), entry.key_size).unwrap_or_default();
        (key, to_slice(entry.value.cast(), entry.value_size))
    }
}

/// The latest value of each key, which all programs that open the table share. Like
/// `<bus/table.h>`, it may still change in any release.
///
/// The handle holds a copy of all entries, so a read is local. It shows the writes of this handle,
/// and after [`sync`](Self::sync) those of all programs. While busd is down, it returns the old
/// contents. Dropping the table is like [`close`](Self::close) without a limit, but only logs
/// errors, and gives up once busd has been unreachable for 10 s.
///
/// A read first applies the new records, and so needs `&mut self`. Its result borrows the table:
///
/// ```compile_fail,E0499
/// # fn f(mut table: shmbus::Table) -> shmbus::Result<()> {
/// let arm = table.get("arm")?;
/// table.get("leg")?;
/// println!("{arm:?}");
/// # Ok(()) }
/// ```
pub struct Table(Resource<TableState>);

debug_as_name!(Entries, Table);

// SAFETY, for all blocks below: The table is open, and libbus borrows the arguments only for the
// call. Any thread may write. A read has `&mut self`, which its entry borrows until the next one.
impl Table {
    /// Opens a table and reads its entries; see [`ensure_table`](crate::Admin::ensure_table).
    /// Fails with `UNKNOWN_TOPIC_OR_PARTITION`, with `INVALID_CONFIG` if the topic is not a table,
    /// or with `LIMIT_REACHED` if the entries exceed `table.max.bytes`.
    pub fn new(bus: &Bus, name: &str, config: &Config) -> Result<Self> {
        Context::Ready.permit()?;

        let (name, config, mut raw) = (c_string(name)?, config.to_c()?, null_mut());
        // SAFETY: The state keeps the connection open. The other arguments are copied.
        check(unsafe { sys::bus_table_open(bus.as_raw(), name.as_ptr(), config.raw, &mut raw) })?;

        let stopper = Stopper(Waker::of_table(raw));
        Ok(Self(Resource::new(TableState { raw, stopper, bus: bus.clone() })))
    }

    fn raw(&self) -> Result<*mut sys::bus_table> {
        Context::Ready.permit().map(|()| self.0.raw)
    }

    fn put_with(&self, put: Put, key: &[u8], value: &[u8]) -> Result<()> {
        check_unit(unsafe {
            put(self.raw()?, key.as_ptr().cast(), key.len(), value.as_ptr().cast(), value.len())
        })
    }

    fn delete_with(&self, delete: Delete, key: &[u8]) -> Result<()> {
        check_unit(unsafe { delete(self.raw()?, key.as_ptr().cast(), key.len()) })
    }

    /// Sets the value of a key, and waits until that is on stable storage. Fails with
    /// `INVALID_ARGUMENT` for an empty key, and like [`Topic::send`](crate::Topic::send).
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.put_with(sys::bus_table_put, key.as_ref(), value.as_ref())
    }

    /// Removes a key, which need not exist. Waits and fails like [`put`](Self::put).
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<()> {
        self.delete_with(sys::bus_table_delete, key.as_ref())
    }

    /// Like [`put`](Self::put), but only queues the write, so that many share a
    /// [`flush`](Self::flush).
    pub fn start_put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.put_with(sys::bus_table_put_async, key.as_ref(), value.as_ref())
    }

    /// Like [`delete`](Self::delete), but only queues the write.
    pub fn start_delete(&self, key: impl AsRef<[u8]>) -> Result<()> {
        self.delete_with(sys::bus_table_delete_async, key.as_ref())
    }

    /// Waits for the queued writes. Fails with `TIMED_OUT`, or the first failure among them.
    pub fn flush(&self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        let timeout = timeout_ms(timeout.into());
        check_unit(unsafe { sys::bus_table_flush(self.raw()?, timeout) })
    }

    /// Sets a key only if it has the value `expected`, atomically, and returns whether it did. With
    /// `None`, `expected` requires that the key is absent, and `value` removes it. Fails with
    /// `IN_DOUBT` if the write may have taken effect. After the other errors of
    /// `bus_table_put_if()`, it has not.
    pub fn compare_and_set(
        &mut self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<bool> {
        let to_c =
            |bytes: Option<&[u8]>| bytes.map_or((null(), 0), |b| (b.as_ptr().cast(), b.len()));
        let (key, old, new) = (to_c(Some(key.as_ref())), to_c(expected), to_c(value));
        let raw = self.raw()?;
        let rc = unsafe { sys::bus_table_put_if(raw, key.0, key.1, old.0, old.1, new.0, new.1) };
        Ok(check(rc)? == 1)
    }

    /// Adds to a counter atomically, and returns the new number. The value is decimal text, and an
    /// absent key counts as 0. Fails with `INVALID_ARGUMENT` if the value is not a number or the
    /// sum would overflow, and like [`compare_and_set`](Self::compare_and_set).
    pub fn add(&mut self, key: impl AsRef<[u8]>, amount: i64) -> Result<i64> {
        let (key, raw, mut sum) = (key.as_ref(), self.raw()?, 0);
        check(unsafe {
            sys::bus_table_add(raw, key.as_ptr().cast(), key.len(), amount, &mut sum)
        })?;
        Ok(sum)
    }

    /// Returns the value of a key, or `None` if the table does not have the key.
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<&[u8]>> {
        let (key, mut entry) = (key.as_ref(), sys::bus_entry::default());
        let raw = self.raw()?;
        match check(unsafe { sys::bus_table_get(raw, key.as_ptr().cast(), key.len(), &mut entry) })?
        {
            0 => Ok(None),
            _ => Ok(unsafe { parts(&entry) }.1),
        }
    }

    /// Returns the number of keys.
    pub fn count(&mut self) -> Result<usize> {
        let mut count = 0;
        check(unsafe { sys::bus_table_count(self.raw()?, &mut count) })?;
        Ok(count)
    }

    /// Returns a snapshot of all entries, as in `for (key, value) in &table.entries()?`.
    pub fn entries(&mut self) -> Result<Entries> {
        let mut snapshot = Owned { raw: null_mut(), free: sys::bus_entries_free };
        check(unsafe { sys::bus_table_list(self.raw()?, &mut snapshot.raw) })?;
        Ok(Entries(snapshot))
    }

    /// Waits until reads show every write that any program had completed before this call. Fails
    /// with `TIMED_OUT` after the timeout or, without one, after `request.timeout.ms`, and with the
    /// other errors of `bus_table_sync()`. It thus fails while busd is down.
    pub fn sync(&mut self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        let timeout = timeout_ms(timeout.into());
        check_unit(unsafe { sys::bus_table_sync(self.raw()?, timeout) })
    }

    /// Returns false if the contents cannot advance: busd is down, this host is cut off from its
    /// cluster, or the last read could not get the new records. Only reads try again.
    pub fn is_connected(&self) -> Result<bool> {
        Ok(unsafe { sys::bus_table_connected(self.raw()?) })
    }

    /// Returns the next change, or `None` after the timeout or a stop. The first calls return all
    /// entries. A slow caller gets only the newest state of each key.
    pub fn watch(&mut self, timeout: impl Into<Option<Duration>>) -> Result<Option<Change>> {
        let (timeout, mut entry) = (timeout_ms(timeout.into()), sys::bus_entry::default());
        if check(unsafe { sys::bus_table_watch(self.raw()?, &mut entry, timeout) })? == 0 {
            return Ok(None);
        }

        // The change is a copy, so that the body of a loop can use the table.
        let (key, value) = unsafe { parts(&entry) };
        Ok(Some(Change { key: key.to_vec(), value: value.map(<[u8]>::to_vec) }))
    }

    /// Makes [`watch`](Self::watch) begin again with all entries.
    pub fn rewind(&mut self) -> Result<()> {
        check_unit(unsafe { sys::bus_table_rewind(self.raw()?) })
    }

    /// Returns a descriptor for an event loop. When it is readable, watch with a timeout of zero
    /// until there is no change. It stays the same and open as long as the table.
    pub fn fd(&mut self) -> Result<BorrowedFd<'_>> {
        unsafe { Ok(BorrowedFd::borrow_raw(check(sys::bus_table_fd(self.raw()?))?)) }
    }

    /// Makes every [`watch`](Self::watch) return `None` at once. Reads and writes still work.
    pub fn stop(&self) {
        self.0.stopper.stop();
    }

    /// Returns true after a stop.
    pub fn is_stopped(&self) -> bool {
        self.0.stopper.is_stopped()
    }

    /// Returns a handle with which another thread or a signal handler can stop the table.
    pub fn stopper(&self) -> Stopper {
        self.0.stopper.clone()
    }

    /// Waits for the queued writes, and closes the table. Fails like [`flush`](Self::flush).
    pub fn close(mut self, timeout: impl Into<Option<Duration>>) -> Result<()> {
        let timeout = timeout_ms(timeout.into());
        Context::Ready.permit()?;
        check_unit(self.0.close(timeout))
    }
}

/// A result of [`Table::watch`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The key, which is never empty.
    pub key: Vec<u8>,
    /// The new value, or `None` if the key was deleted or has expired.
    pub value: Option<Vec<u8>>,
}

/// The entries that a [`Table`] had at one time, in the order of their last puts. The snapshot
/// shares their bytes with the table, but outlasts later changes and the table itself.
pub struct Entries(Owned<sys::bus_entries>);

// SAFETY: Any thread may read a snapshot, also concurrently, and any one thread may free it.
unsafe impl Send for Entries {}
// SAFETY: As above.
unsafe impl Sync for Entries {}

impl Entries {
    /// Returns an iterator over the keys and their values.
    pub fn iter(&self) -> EntryIter<'_> {
        EntryIter { entries: self, indexes: 0..self.len() }
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        // SAFETY: The snapshot is valid until it is dropped.
        unsafe { sys::bus_entries_count(self.0.raw) }
    }

    /// Returns true if there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<'a> IntoIterator for &'a Entries {
    type Item = (&'a [u8], &'a [u8]);
    type IntoIter = EntryIter<'a>;

    fn into_iter(self) -> EntryIter<'a> {
        self.iter()
    }
}

/// The iterator of [`Entries`].
#[derive(Clone, Debug)]
pub struct EntryIter<'a> {
    entries: &'a Entries,
    indexes: std::ops::Range<usize>,
}

impl<'a> Iterator for EntryIter<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (index, mut entry) = (self.indexes.next()?, sys::bus_entry::default());
        // SAFETY: The index is in range, and the bytes live as long as the borrowed snapshot.
        let (key, value) = unsafe {
            sys::bus_entries_get(self.entries.0.raw, index, &mut entry);
            parts(&entry)
        };
        Some((key, value.unwrap_or_default()))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }
}

impl ExactSizeIterator for EntryIter<'_> {}
