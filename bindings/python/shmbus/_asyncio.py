# SPDX-License-Identifier: Apache-2.0
"""What the coroutines of the clients share.

The functions import asyncio themselves, because that takes longer than the rest of this package.
"""

from __future__ import annotations

import collections
import contextlib
import math
import os
import time
from typing import TYPE_CHECKING, Any, Callable, TypeVar

from ._client import logger

if TYPE_CHECKING:
    from concurrent.futures import Future, ThreadPoolExecutor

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
    """Makes blocking calls for coroutines, in order, on a thread that starts with the first."""

    def __init__(self) -> None:
        self._executors: dict[int, ThreadPoolExecutor] = {}  # by pid: a child inherits no thread
        self._calls: collections.deque[Future[Any]] = collections.deque()

    def __len__(self) -> int:
        """Returns the number of calls that have not returned."""
        return len(self._calls)

    def submit(self, function: Callable[..., T], *arguments: Any) -> Future[T]:
        """Queues a call, and returns a future like that of new_future()."""
        from concurrent.futures import ThreadPoolExecutor

        future = new_future()

        def call() -> None:
            try:
                try:
                    result = function(*arguments)
                finally:
                    self._calls.remove(future)
                future.set_result(result)
            except BaseException as error:
                future.set_exception(error)

        pid = os.getpid()
        if pid not in self._executors:
            self._executors[pid] = ThreadPoolExecutor(1, "shmbus")
        self._calls.append(future)
        self._executors[pid].submit(call)
        return future

    async def wait(self, deadline: float) -> bool:
        """Waits for the calls that were submitted so far. Returns False after the deadline."""
        import asyncio

        for last in list(self._calls)[-1:]:
            timeout = None if deadline == math.inf else deadline - time.monotonic()
            with contextlib.suppress(Exception):  # a failure is for the task that made the call
                await asyncio.wait_for(asyncio.wrap_future(last), timeout)
            return last.done()
        return True
