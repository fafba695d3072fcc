# SPDX-License-Identifier: Apache-2.0
"""Locks; see that section of libbus(3)."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from typing import TYPE_CHECKING, Any, Iterator, Mapping

from . import _native
from ._asyncio import Worker, result_of
from ._client import (
    ErrorCode,
    check_name,
    connect,
    copy_config,
    deadline_of,
    forward_logs,
    interruptible,
    keeping_exception,
    slice_ms,
    to_seconds,
    to_timeout_ms,
)
from ._errors import Error

if TYPE_CHECKING:
    from concurrent.futures import Future
    from datetime import timedelta

# The garbage collector must not release a lock whose program has merely dropped its reference.
_acquired: set[Lock] = set()


class LockLost(Error):
    """A lock was lost before its release, so another program may have held it since."""

    __module__ = "shmbus"
    _codes = (ErrorCode.FENCED_MEMBER_EPOCH,)


@contextlib.contextmanager
def _suppress_conflict() -> Iterator[None]:
    """Suppresses the error for a lock that has another holder, but not a timeout of busd."""
    try:
        yield
    except Error as error:
        if error.code != ErrorCode.TIMED_OUT:
            raise


class Lock:
    """A lock that one program on the hosts of a bus holds at a time.

        with shmbus.Lock("planner") as lock:  # or: async with
            while lock.held:
                step(lock.token)

    A thread of libbus renews the lock. If it cannot for `ttl` seconds (by default 10), the lock is
    lost. Nothing interrupts the block then, so check `held`. Leaving the block raises LockLost.

    Like threading.Lock, the object can be shared and used again, and is not reentrant. A forked
    child does not hold its parent's lock. Like <bus/lock.h>, the class may change in any release.
    """

    def __init__(
        self,
        name: str,
        config: Mapping[str, Any] | None = None,
        *,
        ttl: float | timedelta | None = None,
    ) -> None:
        self._name = check_name(name, "lock")
        self._settings = copy_config(config, "Lock(name, ", "pass a ttl as ttl=SECONDS")
        if ttl is not None:
            self._settings["session.timeout.ms"] = math.ceil(to_seconds(ttl) * 1000)
        self._connect()

    def _connect(self) -> None:
        self._connection = connect(self._settings)
        self._handle: _native.Lock | None = None
        self._token: int | None = None
        self._forks = _native.fork_count()

        # Held from an acquisition to its release, even after a loss. The loser would otherwise see
        # the `held` and the `token` of the next thread.
        self._turn = threading.Lock()

    def __repr__(self) -> str:
        return f"<shmbus.Lock {self._name!r}>"

    def __enter__(self) -> Lock:
        self.acquire()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with keeping_exception(kind):
            self.release()

    async def __aenter__(self) -> Lock:
        await self.acquire_async()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with keeping_exception(kind):
            await self.release_async()

    @property
    def held(self) -> bool:
        """Whether the lock is acquired, and neither lost nor released. It makes no request."""
        return self.remaining > 0

    @property
    def remaining(self) -> float:
        """The seconds for which the lock stays held without a renewal, or 0."""
        handle = self._handle
        return handle.remaining_ms() / 1000 if handle else 0

    @property
    def token(self) -> int:
        """The fencing token of the last acquisition: a number above those of earlier holders."""
        if self._token is None:
            raise self._not_acquired()
        return self._token

    def acquire(self, timeout: float | None = None) -> bool:
        """Waits for the lock, and takes it. Returns False if it still has another holder.

        The timeout limits the wait for that holder, so 0 takes a lock that is free. Any other
        failure raises an error, also if busd does not respond.
        """
        worker = Worker(is_daemon=True)
        with self._attempt(worker, timeout) as result:
            worker.join(math.inf)
            return result.result()

    async def acquire_async(self, timeout: float | None = None) -> bool:
        """Like acquire(), but waits in the asyncio event loop. A cancelled task takes no lock."""
        with self._attempt(Worker(is_daemon=True), timeout) as result:
            return await result_of(result, "acquiring a lock")

    def release(self) -> None:
        """Releases the lock. Raises LockLost if it was lost, and WRONG_STATE if not acquired."""
        interruptible(self._release)

    async def release_async(self) -> None:
        """Like release(), but waits in the asyncio event loop. Once begun, it always completes."""
        await result_of(Worker().submit(self._release), "releasing a lock")

    def _not_acquired(self) -> Error:
        return Error(f"lock {self._name} is not acquired: call acquire()", ErrorCode.WRONG_STATE)

    @contextlib.contextmanager
    def _attempt(self, worker: Worker, timeout: float | None) -> Iterator[Future[bool]]:
        """Has `worker` acquire the lock. An exception in the block, as from Ctrl-C, undoes that."""
        if isinstance(timeout, bool):  # the first argument of threading.Lock.acquire()
            raise TypeError("acquire() takes a timeout in seconds: use 0 in order not to wait")
        if self._forks != _native.fork_count():
            self._connect()

        def undo() -> None:
            with contextlib.suppress(Exception):
                if result.result():
                    self._release()

        abandoned = threading.Event()
        result = worker.submit(self._acquire, deadline_of(timeout), abandoned)
        try:
            yield result
        except BaseException:
            abandoned.set()
            with contextlib.suppress(RuntimeError):  # the interpreter is exiting
                worker.post(undo)
            raise

    def _acquire(self, deadline: float, abandoned: threading.Event) -> bool:
        while not self._turn.acquire(timeout=slice_ms(deadline) / 1000):
            if abandoned.is_set() or time.monotonic() >= deadline:
                return False

        with contextlib.ExitStack() as on_failure, _suppress_conflict():
            on_failure.callback(self._turn.release)
            timeout_ms = to_timeout_ms(max(deadline - time.monotonic(), 0))
            handle = _native.Lock(self._connection, self._name, timeout_ms)
            on_failure.callback(handle.release)

            while not abandoned.is_set():
                forward_logs(self._connection)
                if (token := handle.wait()) is not None:
                    self._token, self._handle = token, handle
                    _acquired.add(self)
                    on_failure.pop_all()
                    return True
        return False

    def _release(self) -> None:
        handle, self._handle = self._handle, None
        if not handle:
            raise self._not_acquired()

        _acquired.discard(self)
        try:
            handle.release()
        except Error as error:
            if error.code != ErrorCode.FENCED_MEMBER_EPOCH:  # records are not stored
                raise
            raise LockLost(str(error)) from None
        finally:
            self._turn.release()
            forward_logs(self._connection)
