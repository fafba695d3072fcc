# SPDX-License-Identifier: Apache-2.0
"""Which failures concern the flush or the reply of a thread or an asyncio task.

Threads and tasks may share a producer. The flush of one may then raise an error before another,
whose record has failed, begins its own flush. So the producer counts its failures, and each sender
keeps the count at its first record since its last flush. libbus does the same for its threads, but
knows neither the tasks nor which records have a callback in Python.
"""

from __future__ import annotations

import contextvars
import math
import sys
import threading
import weakref
from typing import Any, Callable, Generic, TypeVar

T = TypeVar("T")


class Sender:
    """What a thread or a task has sent through one producer."""

    def __init__(self) -> None:
        # The count at its first record since its last flush, if it has sent one.
        self.failures: int | None = None

        # A flush also waits for what the callbacks of its records send, but not for what those of
        # later records send. The origin of a record is its token or, if a callback has sent it, the
        # origin of that callback's record.
        self.origin: int | None = None  # of the callback that it is running
        self.first_sending_origin = math.inf  # the lowest among the callbacks that have sent

        self.waits = False  # it sends only for tasks that wait for their reports

    def add_failures_after(self, failures: int) -> None:
        """Makes the sender's next flush raise an error if the count is above `failures`."""
        if self.failures is None or failures < self.failures:
            self.failures = failures

    def take_failures(self, count: Callable[[], int]) -> int:
        """Returns the count after which its records may have failed, for a flush that begins."""
        failures, self.failures = self.failures, None
        return count() if failures is None else failures


class Senders(threading.local, Generic[T]):
    """A state for each sender. Each thread sees its own, and those of its tasks."""

    def __init__(self, create: Callable[[], T]) -> None:
        self.thread, self._create = create(), create
        self._tasks: weakref.WeakKeyDictionary[Any, T] = weakref.WeakKeyDictionary()

    def current(self) -> T:
        """Returns the state of the running task, or else that of the thread."""
        # Importing asyncio would take longer than the rest of this package. Unlike the public
        # functions, _get_running_loop() raises no exception, which would double the cost of a send.
        # The function is missing while another thread is still importing its module.
        get_loop = getattr(sys.modules.get("asyncio.events"), "_get_running_loop", None)
        loop = get_loop and get_loop()
        task = loop and sys.modules["asyncio"].current_task(loop)
        if task is None:
            return self.thread

        sender = self._tasks.get(task)
        if sender is None:
            sender = self._tasks[task] = self._create()
        return sender


# ---- replies ------------------------------------------------------------------------------------

# A reply depends on the topics to which its handler has sent. A bytearray holds libbus's list of
# those. A Server gives each call of its handler a new one, which the handler's tasks and its calls
# of to_thread() inherit. With a bare Responder, the handler is the thread or task that replies.
handler_topics: contextvars.ContextVar[bytearray] = contextvars.ContextVar("topics")
_sender_topics = Senders(bytearray)

has_responder = False  # until there has been one, produce() need not record its topics


def sent_topics() -> bytearray:
    """Returns the list of topics of the caller's handler."""
    topics = handler_topics.get(None)
    return _sender_topics.current() if topics is None else topics
