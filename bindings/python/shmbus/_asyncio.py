# SPDX-License-Identifier: Apache-2.0
"""What the coroutines of the clients share.

The functions import asyncio themselves, because that takes longer than the rest of this package.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import math
import os
import threading
import time
from typing import TYPE_CHECKING, Any, Callable, TypeVar

from ._client import logger, slice_ms

if TYPE_CHECKING:
    from concurrent.futures import Future

T = TypeVar("T")


def new_future() -> Future[Any]:
    """Returns a future that any thread may complete, and that cannot be cancelled."""
    from concurrent.futures import Future

    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


async def result_of(future: Future[T], what: str) -> T:
    """Awaits a future of new_future(). If the task is cancelled, a later failure is logged."""
    import asyncio

    def log_failure(_: object) -> None:
        if error := future.exception():
            logger.error("%s failed after its task was cancelled: %s", what, error)

    try:
        return await asyncio.wrap_future(future)
    except asyncio.CancelledError:
        future.add_done_callback(log_failure)
        raise


class Worker:
    """Makes blocking calls for coroutines, in order, on a thread that runs while there are any.

    The executors of concurrent.futures would reject calls as soon as the main thread has ended.
    """

    def __init__(self) -> None:
        self._reset()

    def __len__(self) -> int:
        """Returns the number of calls that have not returned. A forked child inherits none."""
        return len(self._calls) if self._calls and self._pid == os.getpid() else 0

    def submit(self, function: Callable[..., T], *arguments: Any) -> Future[T]:
        """Queues a call, and returns a future like that of new_future()."""
        if self._pid != os.getpid():
            self._reset()
        future = new_future()
        with self._lock:
            self._calls.append((future, functools.partial(function, *arguments)))
            if len(self._calls) > 1:
                return future
        try:
            threading.Thread(target=self._run, name="shmbus", daemon=False).start()
        except RuntimeError:  # the interpreter is exiting, or the limit on threads is reached
            self._run()
        return future

    def join(self, deadline: float) -> bool:
        """Waits for the calls that were submitted so far. Returns False after the deadline."""
        if not (last := self._last()):
            return True
        import concurrent.futures

        # A signal that another thread receives does not end the wait, so it needs a timeout.
        while not last.done() and (wait_ms := slice_ms(deadline)):
            concurrent.futures.wait([last], wait_ms / 1000)
        return last.done()

    async def wait(self, deadline: float) -> bool:
        """Like join(), but waits in the asyncio event loop."""
        import asyncio

        if not (last := self._last()):
            return True
        timeout = None if deadline == math.inf else deadline - time.monotonic()
        with contextlib.suppress(Exception):  # a failure is for the task that made the call
            await asyncio.wait_for(asyncio.wrap_future(last), timeout)
        return last.done()

    def _last(self) -> Future[Any] | None:
        try:
            return self._calls[-1][0] if self else None
        except IndexError:  # it has just returned
            return None

    def _reset(self) -> None:
        self._lock = threading.Lock()
        self._calls: collections.deque[tuple[Future[Any], Callable[[], Any]]] = collections.deque()
        self._pid = os.getpid()

    def _run(self) -> None:
        has_more = True
        while has_more:
            future, call = self._calls[0]
            try:
                complete = functools.partial(future.set_result, call())
            except BaseException as error:
                complete = functools.partial(future.set_exception, error)
            with self._lock:
                self._calls.popleft()
                has_more = bool(self._calls)
            complete()
