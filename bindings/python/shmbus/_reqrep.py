# SPDX-License-Identifier: Apache-2.0
"""Request/reply; see that section of libbus(3)."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, Callable, Mapping

from . import _native
from ._asyncio import Worker, new_future
from ._client import (
    WAIT_SLICE_MS,
    connect,
    forward_logs,
    interruptible,
    keeping_exception,
    logger,
    to_timeout_ms,
)
from ._native import Error, Message
from ._producer import header_pairs
from ._queue import Queue

if TYPE_CHECKING:
    from concurrent.futures import Future

    from ._producer import Data, Headers

CLOSE_TIMEOUT = 10  # seconds for which a responder waits for its queued replies


class Requester:
    """The client of one service. Any number of threads and tasks may have requests in flight.

    `config` holds the settings of libbus(3). The service need not exist yet.
    """

    def __init__(self, service: str, config: Mapping[str, Any] | None = None) -> None:
        connection = connect({"check.crcs": "true", **(config or {})})
        self._connection: _native.Connection | None = connection
        self._native = interruptible(_native.Requester, connection, service)
        self._results: dict[int, Message | Error] = {}  # polled, and not yet taken
        self._poller = threading.Lock()  # held by the one waiting thread that polls for all
        self._changed = threading.Condition()  # notified after a poll; protects the fields below
        self._futures: dict[int, Future[Message]] = {}
        self._is_completing = False
        self._worker = Worker()

    def __enter__(self) -> Requester:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the requester. Its requests in flight fail with WRONG_STATE."""
        self._native.close()
        connection, self._connection = self._connection, None
        forward_logs(connection)

    def request(
        self,
        value: Data = None,
        key: Data = None,
        *,
        headers: Headers = None,
        timeout: float | None = 5,
    ) -> Message:
        """Sends a request and returns its reply.

        Raises REMOTE_ERROR with the server's message, or TIMED_OUT if the request may have run.
        After NO_RESPONDERS or QUEUE_FULL, it never runs.
        """
        number = self._start(value, key, headers, timeout)
        try:
            self._poll_until(lambda: number in self._results)
        except BaseException:
            self._native.cancel(number)
            self._results.pop(number, None)
            raise
        result = self._results.pop(number)
        if isinstance(result, Error):
            raise result
        return result

    def submit(
        self,
        value: Data = None,
        key: Data = None,
        *,
        headers: Headers = None,
        timeout: float | None = 5,
    ) -> Future[Message]:
        """Like request(), but returns a concurrent.futures.Future, which a thread completes."""
        future = new_future()
        number = self._start(value, key, headers, timeout)
        with self._changed:
            self._futures[number] = future
            was_completing, self._is_completing = self._is_completing, True
            self._changed.notify_all()
        if not was_completing:
            self._worker.submit(self._complete_futures)
        elif (result := self._results.get(number)) is not None:
            self._complete(number, result)  # the thread has passed over it, and is polling again
        return future

    async def request_async(
        self,
        value: Data = None,
        key: Data = None,
        *,
        headers: Headers = None,
        timeout: float | None = 5,
    ) -> Message:
        """Like request(), but waits in the asyncio event loop. Cancelling it withdraws nothing."""
        import asyncio

        return await asyncio.wrap_future(self.submit(value, key, headers=headers, timeout=timeout))

    def _start(self, value: Data, key: Data, headers: Headers, timeout: float | None) -> int:
        return self._native.start(value, key, header_pairs(headers), to_timeout_ms(timeout))

    def _poll_until(self, is_done: Callable[[], object]) -> None:
        while True:
            forward_logs(self._connection)
            with self._changed:
                if is_done():
                    return
                if self._poller.locked():
                    self._changed.wait(WAIT_SLICE_MS / 1000)
                    continue
            try:
                with self._poller:
                    if not is_done():
                        self._native.poll(self._results, WAIT_SLICE_MS)
            finally:
                with self._changed:
                    self._changed.notify_all()

    def _complete(self, number: int, result: Message | Error) -> None:
        """Completes a future, unless another thread has."""
        with self._changed:
            future = self._futures.pop(number, None)
            self._results.pop(number, None)
        if future is None:
            return
        if isinstance(result, Error):
            future.set_exception(result)
        else:
            future.set_result(result)

    def _complete_futures(self) -> None:
        def finished() -> list[tuple[int, Message | Error]]:
            return [each for each in self._results.copy().items() if each[0] in self._futures]

        while True:
            with self._changed:
                self._is_completing = bool(self._futures)
                if not self._is_completing:
                    return
            try:
                self._poll_until(lambda: finished() or not self._futures)
            except Error as error:
                for number in list(self._futures):
                    self._native.cancel(number)
                    self._complete(number, error)
            for number, result in finished():
                self._complete(number, result)


class Responder:
    """Replies to the requests that any Consumer of a service has read, in any order.

    Creates the topics of the service unless they exist. `config` holds the settings of libbus(3).
    Open it before the Consumer starts to read, which then skips answered and expired requests.
    """

    def __init__(self, service: str, config: Mapping[str, Any] | None = None) -> None:
        connection = connect(config or {})
        self._connection: _native.Connection | None = connection
        self._native = interruptible(_native.Responder, connection, service)

    def __enter__(self) -> Responder:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with keeping_exception(kind):
            self.close()

    def close(self, timeout: float | None = CLOSE_TIMEOUT) -> None:
        """Delivers the queued replies, and closes the responder.

        Raises TIMED_OUT or the first delivery error; the responder is closed even then.
        """
        connection, self._connection = self._connection, None
        try:
            interruptible(self._native.close, to_timeout_ms(timeout))
        finally:
            forward_logs(connection)

    def reply(
        self, request: Message, value: Data = None, key: Data = None, *, headers: Headers = None
    ) -> None:
        """Queues a reply. Raises INVALID_RECORD if the message is not a request."""
        forward_logs(self._connection)
        self._native.reply(_envelope(request), value, key, header_pairs(headers), None)

    def reply_error(self, request: Message, text: str) -> None:
        """Like reply(), but makes the request fail with REMOTE_ERROR and this text."""
        text = text.replace("\0", " ").encode(errors="replace").decode()
        self._native.reply(_envelope(request), None, None, None, text)


def _envelope(request: Message) -> tuple[int, int, tuple[tuple[str, bytes | None], ...]]:
    headers = tuple(header for header in request.headers() or () if "\0" not in header[0])
    partition, offset = request.partition(), request.offset()
    return -1 if partition is None else partition, -1 if offset is None else offset, headers


class Server:
    """A Responder and a worker of the share group that shares the requests of a service.

    `config` holds the settings of libbus(3). `group.id` defaults to the name of the service.
    """

    def __init__(self, service: str, config: Mapping[str, Any] | None = None) -> None:
        self._responder = Responder(service, config)
        self._queue = Queue(service, config)
        self._is_stopping = False
        self._is_running = False
        self._close_timeout: float | None = CLOSE_TIMEOUT

    def run(self, handler: Callable[[Message], Data]) -> None:
        """Replies to each request with handler(request), and closes the server when it returns.

        An Exception of the handler is logged, and reaches the requester as REMOTE_ERROR. Expired
        requests are skipped. Returns after close(), and raises the errors of Queue.poll().
        """
        self._is_running = True
        with self._queue, self._responder:
            while not self._is_stopping:
                for job in self._queue.consume(1, WAIT_SLICE_MS / 1000):
                    with job:
                        self._serve(job.message, handler)
            self._close()

    def close(self, timeout: float | None = CLOSE_TIMEOUT) -> None:
        """Closes the responder and then the worker, each within `timeout`. Raises if either fails.

        During run(), returns at once: run() does that after the request that it is serving.
        """
        self._close_timeout, self._is_stopping = timeout, True
        if not self._is_running:
            self._close()

    def _close(self) -> None:
        try:
            self._responder.close(self._close_timeout)
        finally:
            self._queue.close(self._close_timeout)

    def _serve(self, request: Message, handler: Callable[[Message], Data]) -> None:
        try:
            self._responder.reply(request, handler(request))
        except Exception as error:
            logger.exception("cannot serve %r", request)
            try:
                self._responder.reply_error(request, f"{type(error).__name__}: {error}")
            except Error:  # a malformed request must not end the server
                pass
