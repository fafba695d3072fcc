# SPDX-License-Identifier: Apache-2.0
"""The future of Requester.submit(). It is imported at its first use, because that is slow."""

from __future__ import annotations

import functools
from concurrent.futures import Future
from typing import Any, Callable

from ._asyncio import Worker
from ._native import Message


class ReplyFuture(Future[Message]):
    """A future that cannot be cancelled, and whose callbacks run on the thread of `worker`.

    One thread completes all futures of a requester. If it ran their callbacks too, a slow one would
    delay all replies and timeouts, and one that waits for another future would never return.
    """

    def __init__(self, worker: Worker) -> None:
        super().__init__()
        self._callback_worker = worker
        self.set_running_or_notify_cancel()

    def add_done_callback(self, fn: Callable[[Future[Message]], Any]) -> None:
        # For a future that is done, the base class calls `fn` at once, and logs its exception.
        call = functools.partial(super().add_done_callback, fn)
        if self.done():
            call()
        else:
            super().add_done_callback(lambda _: self._callback_worker.post(call))
