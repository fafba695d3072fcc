# SPDX-License-Identifier: Apache-2.0
"""A connection of kombu, which waits for the messages of its channels.

Most workers have an event loop, which kombu calls a hub. One with gevent, and any other program,
calls drain_events() instead.
"""

from __future__ import annotations

import contextlib
import math
import os
import selectors
import socket
import threading
import time
from typing import Any

from kombu.transport import virtual

import shmbus

from ._bus import bus_for
from ._channel import Channel, translating_errors

BATCH = 64  # the messages that a channel delivers before the event loop does other work
ANSWER_INTERVAL = 0.02  # seconds; see drain_events()


class HubWatcher:
    """Delivers the messages of a transport in the event loop of a worker."""

    def __init__(self, transport: Transport, hub: Any) -> None:
        self._transport = transport
        self._hub = hub
        self._watched: set[int] = set()

        self._wake_lock = threading.RLock()  # keeps close() from a socket that wake() is using
        self._wake_reader, self._wake_writer = socket.socketpair()
        self._wake_writer.setblocking(False)
        hub.add_reader(self._wake_reader.fileno(), self._on_wake)
        hub.on_tick.add(self._on_tick)

        # The threads of a pool pass their acknowledgements to call_soon(), which does not wake the
        # loop. A worker at its prefetch limit would then be idle until its next timer.
        self._hub_call_soon = hub.call_soon
        hub.call_soon = self._call_soon

    def close(self) -> None:
        self._hub.call_soon = self._hub_call_soon
        self._hub.on_tick.discard(self._on_tick)
        self._hub.remove(self._wake_reader.fileno())
        with self._wake_lock:
            self._wake_writer.close()
        self._wake_reader.close()

    def wake(self) -> None:
        """Has the loop poll all queues soon. Any thread may call this. It does not block."""
        with self._wake_lock, contextlib.suppress(OSError):  # the socket is full, or closed
            self._wake_writer.send(b"\0")

    def unwatch(self, fd: int) -> None:
        if fd in self._watched:
            self._watched.remove(fd)
            self._hub.remove(fd)

    def _call_soon(self, *arguments: Any) -> Any:
        promise = self._hub_call_soon(*arguments)
        self.wake()
        return promise

    def _on_tick(self) -> None:
        descriptors = self._transport.descriptors()
        for fd in self._watched - descriptors:
            self.unwatch(fd)

        # A descriptor reports messages only after an empty poll. That poll cannot be made here,
        # because the loop has already decided what to wait for, and would not start the tasks.
        for fd in descriptors - self._watched:
            self._hub.add_reader(fd, self._deliver)
            self._watched.add(fd)
            self.wake()

    def _on_wake(self) -> None:
        self._wake_reader.recv(4096)
        self._deliver()

    def _deliver(self) -> None:
        for channel in list(self._transport.channels):
            if channel.deliver(BATCH):
                self.wake()


class Transport(virtual.Transport):
    Channel = Channel
    driver_type = driver_name = "shmbus"
    can_parse_url = True
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "fanout", "topic"])
    )

    # After one of these, a worker connects again, and a sender raises kombu's OperationalError.
    connection_errors = (*virtual.Transport.connection_errors, shmbus.Error)

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self._pid = os.getpid()
        self._watcher: HubWatcher | None = None

    def driver_version(self) -> str:
        return shmbus.__version__

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return uri

    @translating_errors()
    def establish_connection(self) -> Any:
        self._pid = os.getpid()
        self.bus = bus_for(self.client.hostname or "")
        self.bus.declare_transient_topic()
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        if self._watcher and not self.is_inherited():
            self._watcher.close()
        self._watcher = None

    def is_inherited(self) -> bool:
        """Returns whether this is a forked child, which shares the epoll instance of its parent."""
        return self._pid != os.getpid()

    def register_with_event_loop(self, connection: Any, hub: Any) -> None:
        if not self._watcher:
            self._watcher = HubWatcher(self, hub)

    def wake(self) -> None:
        """Notifies the event loop, if there is one, that a channel may have more to deliver."""
        if watcher := self._watcher:
            watcher.wake()

    def unwatch(self, fd: int) -> None:
        """Removes a descriptor that is about to be closed from the event loop, if there is one."""
        if self._watcher:
            self._watcher.unwatch(fd)

    def descriptors(self) -> set[int]:
        return {fd for channel in self.channels for fd in channel.descriptors()}

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        """Delivers a message on each channel that has one, or raises socket.timeout."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        self.wake()  # these polls may leave messages that no descriptor reports

        while not any([channel.deliver(1) for channel in list(self.channels)]):
            remaining = deadline - time.monotonic()
            if remaining <= 0:
                raise socket.timeout()

            # A worker without an event loop sends its acknowledgements only between two of these
            # calls, and gives no sign that it has some. So return early while any can come.
            if any(channel.awaits_answers() for channel in self.channels):
                self._wait(min(remaining, ANSWER_INTERVAL))
                return

            # Another greenlet may add a queue meanwhile.
            self._wait(min(remaining, 1))

    def _wait(self, timeout: float) -> None:
        # gevent replaces this class, so that other greenlets run during the wait.
        with selectors.DefaultSelector() as selector:
            for fd in self.descriptors():
                selector.register(fd, selectors.EVENT_READ)
            selector.select(timeout)
