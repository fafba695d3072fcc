# SPDX-License-Identifier: Apache-2.0
"""Tables; see that section of libbus(3), and src/table.c for the rules on threads."""

from __future__ import annotations

import collections
import itertools
import threading
import time
import weakref
from typing import (
    TYPE_CHECKING,
    Any,
    Callable,
    ItemsView,
    Iterable,
    Iterator,
    KeysView,
    Mapping,
    MutableMapping,
    Optional,
    TypeVar,
    Union,
    ValuesView,
    overload,
)

from . import _native
from ._asyncio import Worker, new_future, result_of, wait_readable
from ._client import (
    ErrorCode,
    Wait,
    check_name,
    copy_config,
    deadline_of,
    forward_logs,
    interruptible,
    slice_ms,
    to_timeout_ms,
)
from ._consumer import YIELD_INTERVAL
from ._errors import AuthorizationError, NotFoundError
from ._native import Error, fork_count
from ._reopen import ReopeningClient

if TYPE_CHECKING:
    from concurrent.futures import Future

    from ._producer import Data

T = TypeVar("T")
Key = Union[str, bytes]
Change = tuple[str, Optional[bytes]]
Writes = tuple[tuple[bytes, Optional[bytes]], ...]
Backlog = collections.deque[tuple[int, Writes, "Future[None]"]]

_MISSING: Any = object()


def _encode_key(key: Key) -> bytes:
    if isinstance(key, str):
        return key.encode("utf-8", "surrogateescape")
    if isinstance(key, bytes):
        return key
    raise TypeError(f"the key of a table must be a str or bytes, not {type(key).__name__}")


def _encode_value(value: Data) -> bytes:
    """Returns an immutable value, because a thread may send it after its caller was interrupted."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return value.encode()
    if value is None:
        raise TypeError("the value of a key cannot be None: to remove the key, call delete()")

    try:
        return memoryview(value).tobytes()
    except TypeError:
        raise TypeError(
            f"the value of a key must be bytes-like or a str, not {type(value).__name__}: "
            "encode it first, for example with json.dumps()"
        ) from None


def _encode_optional(value: Data | None) -> bytes | None:
    return None if value is None else _encode_value(value)


def _encode_all(other: Any, values: Mapping[str, Data]) -> Writes:
    """Converts the arguments of update()."""
    pairs: Iterable[tuple[Key, Data]] = other.items() if hasattr(other, "items") else other
    pairs = itertools.chain(pairs, values.items())
    return tuple((_encode_key(key), _encode_value(value)) for key, value in pairs)


def _is_topic_missing(result: int | Error) -> bool:
    return isinstance(result, Error) and result.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def _get(native: _native.Table, may_wait: bool, key: bytes) -> bytes | None:
    """libbus rejects an empty key. For a mapping, it is just a key that no table has."""
    return native.get(may_wait, key) if key or native.is_closed() else None


class Table(ReopeningClient, MutableMapping[str, bytes]):
    """The latest value of each key, which all programs that open the table `name` share.

    A table is a mapping from str to bytes. A key may also be given as bytes, and a value as a str
    (stored as UTF-8) or any bytes-like object. A key that is not UTF-8 is returned with surrogates,
    as by os.listdir(). `config` holds the settings of libbus(3), such as `table.max.bytes`.

    The constructor reads all entries into memory. If the table does not exist, it creates one whose
    keys never expire, or raises NotFoundError if `create` is false. For keys that expire, first
    call AdminClient.ensure_table().

    A read is local, and shows the writes of this object; see sync() for those of others. While busd
    is down, it returns the old contents. A write returns once it is on stable storage, like
    Producer.send(). The last write of a key wins: pop() and setdefault() are not atomic, unlike
    compare_and_set() and add().

    Iteration, keys(), values() and items() use a snapshot, so the table may change meanwhile. But
    dict(table) looks each key up again, and raises KeyError if one has just vanished. Use copy().

    Any threads and tasks may share a table. In a forked child, it opens itself again at its first
    use. The table is as unstable as <bus/table.h>: it may still change in any release.
    """

    def __init__(
        self, name: str, config: Mapping[str, Any] | None = None, *, create: bool = True
    ) -> None:
        self._topic = check_name(name, "table")
        settings = copy_config(config, "Table(name, ", "pass a ttl to AdminClient.ensure_table()")
        self._creates = create
        self._is_stopped = False

        # While busd is down, a write waits and a read must not, so they need separate threads.
        self._writer = Worker(lingers=True)
        self._reader = Worker(lingers=True, is_daemon=True)

        # The writes of tasks that `_writer` has yet to take, each with its fork_count().
        self._backlog: Backlog = collections.deque()
        super().__init__("table", settings)

    def _open(self, connection: _native.Connection) -> None:
        self._native = interruptible(self._open_native, connection)
        self._connection = connection

        self._cursor_lock = threading.Lock()  # held while a Watcher uses the cursor of `_native`
        self._async_waiters: set[Callable[[], object]] = set()
        self._refresh: Future[int] | None = None  # the last read that `connected` has started

    def _open_native(self, connection: _native.Connection) -> _native.Table:
        try:
            return _native.Table(connection, self._topic)
        except NotFoundError as missing:
            if not self._creates:
                raise
            try:
                _native.ensure_table(connection, self._topic, 0, 0, ())
            except AuthorizationError:  # a reader has more use for the first error
                raise missing from None
        return _native.Table(connection, self._topic)

    def __repr__(self) -> str:
        return f"<shmbus.Table {self._topic!r}>"

    def __enter__(self) -> Table:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Table:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        wait = Wait(None)
        if kind is not None:
            wait.make_implicit(self._connection)
        await self._close_async(wait)

    @property
    def connected(self) -> bool:
        """Whether the table is open and can get new records. Never waits.

        It is false while busd is down, the leader is unreachable, or this host is cut off from its
        cluster. The table recovers by itself. Only sync() proves that its contents are current.
        """
        if not self._is_connected():
            return False

        # Only a read notices a stall or its end, and a program that is not ready may make none.
        try:
            needs_busd = self._native.count(False) is NotImplemented
        except Error:
            return False
        if needs_busd and (self._refresh is None or self._refresh.done()):
            self._refresh = self._reader.submit(self._native.count, True)
        return self._native.is_connected()

    @property
    def closed(self) -> bool:
        """Whether close() was called."""
        return self._is_closed

    def close(self) -> None:
        """Closes the table, and ends its watchers. Does not wait for the calls of other threads."""
        if self._mark_closed():
            self._release()

    async def close_async(self) -> None:
        """Like close(), but first waits in the asyncio event loop for the writes of tasks."""
        await self._close_async(Wait(None))

    async def _close_async(self, wait: Wait) -> None:
        # The close follows the waiting writes. If those wait for an absent busd after an exception
        # or a cancellation, a close on another thread ends them, so that the program can end.
        def close_after_wait() -> None:
            self._writer.join_within(wait)
            self.close()

        self._writer.post(self.close)
        try:
            await result_of(Worker().submit(close_after_wait), "closing a table")
        finally:
            wait.make_implicit(self._connection)

    # ---- reading --------------------------------------------------------------------------------

    def __getitem__(self, key: Key) -> bytes:
        value = self.get(key)
        if value is None:
            raise KeyError(key)
        return value

    def __contains__(self, key: Any) -> bool:
        return self.get(key) is not None

    def __len__(self) -> int:
        return self._read(_native.Table.count)

    def __iter__(self) -> Iterator[str]:
        return iter(self.copy())

    @overload
    def get(self, key: Key) -> bytes | None:
        ...

    @overload
    def get(self, key: Key, default: T) -> bytes | T:
        ...

    def get(self, key: Key, default: Any = None) -> Any:
        """Returns the value of a key, or `default`. Raises the errors of bus_table_get(3)."""
        value = self._native.try_get(key)
        if value is NotImplemented:
            value = self._read(_get, _encode_key(key))
        return default if value is None else value

    def copy(self) -> dict[str, bytes]:
        """Returns all entries as a dict, in the order of their last puts."""
        return self._read(_native.Table.copy)

    def keys(self) -> KeysView[str]:
        """Returns the keys of copy()."""
        return self.copy().keys()

    def values(self) -> ValuesView[bytes]:
        """Returns the values of copy()."""
        return self.copy().values()

    def items(self) -> ItemsView[str, bytes]:
        """Returns the entries of copy()."""
        return self.copy().items()

    def sync(self, timeout: float | None = None) -> None:
        """Waits until reads show every write that any program had completed before this call.

        Raises TIMED_OUT after the timeout or, without one, after `request.timeout.ms`, and the
        other errors of bus_table_sync(3). It thus fails while busd is down.
        """
        self._ensure_open()
        if to_timeout_ms(timeout) < 0 and (connection := self._connection):
            timeout = int(connection.setting("request.timeout.ms") or 0) / 1000
        deadline = deadline_of(timeout)

        while True:
            remaining = max(deadline - time.monotonic(), 0)
            try:
                return self._call(self._native.sync, to_timeout_ms(remaining))
            except Error as error:
                if error.code != ErrorCode.INTERRUPTED:  # to let another thread read
                    raise

    async def get_async(self, key: Key, default: T | None = None) -> bytes | T | None:
        """Like get(), but waits in the asyncio event loop in the rare case that it needs busd."""
        value = await self._read_async(_get, _encode_key(key))
        return default if value is None else value

    async def copy_async(self) -> dict[str, bytes]:
        """Like copy(), but waits in the asyncio event loop in the rare case that it needs busd."""
        return await self._read_async(_native.Table.copy)

    async def sync_async(self, timeout: float | None = None) -> None:
        """Like sync(), but waits in the asyncio event loop."""
        await result_of(Worker(is_daemon=True).submit(self.sync, timeout), "a sync of a table")

    # ---- writing --------------------------------------------------------------------------------

    def __setitem__(self, key: Key, value: Data) -> None:
        self.put(key, value)

    def __delitem__(self, key: Key) -> None:
        self.pop(key)

    def put(self, key: Key, value: Data) -> None:
        """Sets the value of a key, like table[key] = value. Raises the errors of bus_table_put(3).

        After Ctrl-C, the write may still take effect.
        """
        self._write(((_encode_key(key), _encode_value(value)),))

    def delete(self, key: Key) -> None:
        """Removes a key. Unlike `del table[key]`, this does not require that the key exists."""
        self._write(((_encode_key(key), None),))

    def pop(self, key: Key, default: Any = _MISSING) -> Any:
        """Removes a key and returns its value, like dict.pop(). Two programs may both get it."""
        value = self.get(key)
        if value is not None:
            self.delete(key)
            return value

        if default is _MISSING:
            raise KeyError(key)
        return default

    def popitem(self) -> tuple[str, bytes]:
        """Removes the first entry of a loop, like pop(), and returns its key and value."""
        if type(self).__iter__ is not Table.__iter__:  # a subclass may hide or rename keys
            return super().popitem()

        # The inherited method would copy the table for its first key.
        key = self._read(_native.Table.first_key)
        if key is None:
            raise KeyError("the table is empty")
        value = self[key]
        del self[key]
        return key, value

    def setdefault(self, key: Key, default: Data = None) -> bytes:
        """Returns the value of a key as bytes. If the key is missing, first puts `default`."""
        value = self.get(key)
        if value is None:
            value = _encode_value(default)
            self.put(key, value)
        return value

    def update(self, other: Any = (), /, **values: Data) -> None:
        """Puts many keys, like dict.update(). They share a flush of the disk, which is much faster.

        It is not atomic: readers see the keys one by one, and a failure may leave some of them.
        For example, a value that is too large raises an error after earlier keys were written.
        """
        self._write(_encode_all(other, values))

    def clear(self) -> None:
        """Removes all keys of copy(), in the way of update()."""
        self._write(tuple((_encode_key(key), None) for key in self))

    async def put_async(self, key: Key, value: Data) -> None:
        """Like put(), but waits in the asyncio event loop.

        The writes of coroutines take effect in the order in which they started, and share flushes
        of the disk. Cancelling one does not withdraw it; a failure is then logged.
        """
        await self._write_async(((_encode_key(key), _encode_value(value)),))

    async def delete_async(self, key: Key) -> None:
        """Like delete(), but waits in the asyncio event loop; see put_async()."""
        await self._write_async(((_encode_key(key), None),))

    async def update_async(self, other: Any = (), /, **values: Data) -> None:
        """Like update(), but waits in the asyncio event loop; see put_async()."""
        await self._write_async(_encode_all(other, values))

    # ---- compare-and-set ------------------------------------------------------------------------

    def compare_and_set(self, key: Key, expected: Data | None, value: Data | None) -> bool:
        """Sets a key only if it has the value `expected`, atomically. Returns whether it did.

        An `expected` of None requires that the key is absent, and a `value` of None removes it.

        Waits for up to `delivery.timeout.ms`. After InDoubtError or Ctrl-C, the write may or may
        not take effect. After the other errors of bus_table_put_if(3), nothing was written.
        """
        arguments = _encode_key(key), _encode_optional(expected), _encode_optional(value)
        return self._write_if(_native.Table.put_if, *arguments)

    def add(self, key: Key, amount: int = 1) -> int:
        """Adds to a counter atomically, and returns the new number.

        The value is decimal text, and an absent key counts as 0. Raises InvalidArgumentError if
        the value is not a number or the sum exceeds 64 bits, and the errors of compare_and_set().
        """
        return self._write_if(_native.Table.add, _encode_key(key), amount)

    async def compare_and_set_async(
        self, key: Key, expected: Data | None, value: Data | None
    ) -> bool:
        """Like compare_and_set(), but waits in the event loop. Cancelling does not withdraw it."""
        arguments = _encode_key(key), _encode_optional(expected), _encode_optional(value)
        return await self._write_if_async(_native.Table.put_if, *arguments)

    async def add_async(self, key: Key, amount: int = 1) -> int:
        """Like add(), but waits in the asyncio event loop. Cancelling does not withdraw it."""
        return await self._write_if_async(_native.Table.add, _encode_key(key), amount)

    # ---- watching -------------------------------------------------------------------------------

    def watch(self, timeout: float | None = None) -> Watcher:
        """Returns an iterator, for `for` or `async for`, of all entries and then of each change.

        It yields (key, value), where a value of None means that the key was deleted or has expired.
        A slow loop gets only the newest state of each key. The loop ends after stop() or close(),
        or when it has waited `timeout` for a change. In the last case, another loop over the same
        iterator continues with the next change.

        Each iterator gets all changes. While one exists, each further one holds its own copy of
        the table.
        """
        if isinstance(timeout, (str, bytes)):
            raise TypeError("watch() takes a timeout, not a key: it yields the changes of all keys")
        if self._is_closed:
            raise Error("the table is closed", ErrorCode.WRONG_STATE)
        return Watcher(self, timeout)

    def stop(self) -> None:
        """Ends each loop over watch() after its current change, and all later ones at once.

        Reads and writes still work. A signal handler or any thread may call this; it never blocks.
        """
        self._is_stopped = True
        self._native.stop()
        self._wake_tasks()

    # ---- internals ------------------------------------------------------------------------------

    def _release(self) -> None:
        self._native.close()
        self._wake_tasks()
        connection, self._connection = self._connection, None
        forward_logs(connection)

    def _wake_tasks(self) -> None:
        if not self._is_stale():  # the event loops of a parent process are not ours
            for wake in list(self._async_waiters):
                wake()

    def _call(self, function: Callable[..., T], *arguments: Any) -> T:
        try:
            return interruptible(function, *arguments)
        finally:
            forward_logs(self._connection)

    def _read(self, method: Callable[..., T], *arguments: Any) -> T:
        self._ensure_open()
        result = method(self._native, False, *arguments)
        if result is NotImplemented:
            return self._call(method, self._native, True, *arguments)
        return result

    async def _read_async(self, method: Callable[..., T], *arguments: Any) -> T:
        if not self._is_stale():
            result = method(self._native, False, *arguments)
            if result is not NotImplemented:
                return result

        future = self._reader.submit(lambda: self._read(method, *arguments))
        return await result_of(future, "a read of a table")

    def _write_if(self, method: Callable[..., T], *arguments: Any) -> T:
        self._ensure_open()
        return self._call(method, self._native, *arguments)

    async def _write_if_async(self, method: Callable[..., T], *arguments: Any) -> T:
        self._backlog = collections.deque()  # later puts must not join those before this write
        future = self._writer.submit(lambda: self._write_if(method, *arguments))
        return await result_of(future, "a write to a table")

    def _write(self, writes: Writes) -> None:
        self._ensure_open()
        (result,) = self._native.write(False, (writes,))
        forward_logs(self._connection)

        # A signal cannot end a wait for busd or for space while libbus queues a write. Only such a
        # write, as the first one of a table, needs another thread.
        if _is_topic_missing(result):
            result = 0
        if isinstance(result, int) and result < len(writes):
            (result,) = self._call(self._write_blocking, (writes[result:],))

        if isinstance(result, Error):
            raise result

    def _write_blocking(self, updates: tuple[Writes, ...]) -> list[int | Error]:
        results = self._native.write(True, updates)

        # If the table was created again, the first writes may have gone to the old topic. Those
        # after them are repeated too, so that the last write of a key still wins.
        for index, result in enumerate(results):
            if _is_topic_missing(result):
                return results[:index] + self._native.write(True, updates[index:])
        return results

    async def _write_async(self, writes: Writes) -> None:
        future, backlog = new_future(), self._backlog
        backlog.append((fork_count(), writes, future))
        self._writer.post(lambda: self._write_backlog(backlog))
        await result_of(future, "a write to a table")

    def _write_backlog(self, backlog: Backlog) -> None:
        """Runs on the thread of `_writer`, and makes all waiting writes with one flush."""
        waiting: dict[Future[None], Writes] = {}
        while backlog:
            forks, writes, future = backlog.popleft()
            if forks == fork_count():  # a child must not repeat the writes of its parent
                waiting[future] = writes
        if not waiting:
            return

        results: Iterable[int | BaseException]
        try:
            self._ensure_open()
            results = self._call(self._write_blocking, tuple(waiting.values()))
        except BaseException as error:
            results = itertools.repeat(error)

        for future, result in zip(waiting, results):
            if isinstance(result, BaseException):
                future.set_exception(result)
            else:
                future.set_result(None)


class Watcher:
    """The iterator of Table.watch(), for `for` or `async for`. One thread or task may use it.

    Ctrl-C, or the cancellation of a task, while it waits loses no change.
    """

    def __init__(self, table: Table, timeout: float | None) -> None:
        self._table = table
        self._timeout = timeout
        self._changes: list[Change] = []  # taken from libbus, and not yet returned
        self._next_yield = 0.0

        self._start_lock = threading.Lock()  # a thread may still start it for an interrupted call
        self._origin: _native.Table | None = None  # the table's handle, when this one started
        self._native: _native.Table | None = None  # `_origin`, or a handle of this watcher's own

    def __iter__(self) -> Watcher:
        return self

    def __next__(self) -> Change:
        deadline = deadline_of(self._timeout)
        try:
            while not self._has_ended():
                if not self._changes and not self._take_change(False):
                    interruptible(self._take_change, True)
                if self._changes:
                    return self._changes.pop(0)

                if not (wait_ms := slice_ms(deadline)):
                    break
                if self._native:
                    self._native.wait(wait_ms)
        except Error:
            if not self._has_ended():  # close() ends the loop without an error
                raise
        raise StopIteration

    def __aiter__(self) -> Watcher:
        return self

    async def __anext__(self) -> Change:
        import asyncio

        # With many entries, no step has to wait, so other tasks would never run without this.
        if time.monotonic() >= self._next_yield:
            await asyncio.sleep(0)
            self._next_yield = time.monotonic() + YIELD_INTERVAL

        table, deadline = self._table, deadline_of(self._timeout)
        try:
            while not self._has_ended():
                if not self._changes and not self._take_change(False):
                    await result_of(table._reader.submit(self._take_change, True), "a watch")
                if self._changes:
                    return self._changes.pop(0)

                if time.monotonic() >= deadline:
                    break
                if self._native:
                    fd = self._native.duplicate_fd()
                    await wait_readable(fd, deadline, table._async_waiters, self._has_ended)
        except Error:
            if not self._has_ended():
                raise
        raise StopAsyncIteration

    def _has_ended(self) -> bool:
        table = self._table
        if table._is_stopped or table._is_closed:
            return True
        return self._origin is not None and self._origin.is_closed()  # by a test broker

    def _take_change(self, may_wait: bool) -> bool:
        """Adds the next change, if any, to `_changes`. Returns False if it would have to wait."""
        forward_logs(self._table._connection)
        if not self._native:
            if not self._start_lock.acquire(blocking=may_wait):
                return False
            try:
                self._native = self._native or self._start(may_wait)
            finally:
                self._start_lock.release()

        if not self._native:
            return False
        return self._native.watch(may_wait, self._changes) is not NotImplemented

    def _start(self, may_wait: bool) -> _native.Table | None:
        """Returns a handle whose cursor is at the first entry, or None if that needs a wait."""
        table = self._table
        if table._is_stale() and not may_wait:
            return None
        table._ensure_open()

        # A handle has one cursor. The first watcher keeps that of the table until it is collected.
        if not self._origin and table._cursor_lock.acquire(blocking=False):
            weakref.finalize(self, table._cursor_lock.release)
            self._origin = table._native
        if self._origin:
            return None if self._origin.rewind(may_wait) is NotImplemented else self._origin

        origin, connection = table._native, table._connection
        if not may_wait or not connection:
            return None
        native = _native.Table(connection, table._topic)
        self._origin = origin
        return native
