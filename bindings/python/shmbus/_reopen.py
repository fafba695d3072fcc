# SPDX-License-Identifier: Apache-2.0
"""Clients that a program keeps longer than its process or its bus, as in a variable of a module.

Two events make the native objects of such a client unusable:

- A fork. The objects belong to the parent, and so do the locks and records of the client.
- The start or the end of a test broker. The objects are connected to a bus other than the test's.

A ReopeningClient then opens new objects at its next use. The other clients have a position, jobs or
a transaction, which they cannot take along. They fail in a child, and end with their test broker.
"""

from __future__ import annotations

import os
import threading
import weakref
from typing import Any, Mapping

from . import _native
from ._client import ErrorCode, closed_error, connect, is_connected, logger, setting_text
from ._native import Error, fork_count

STALE = -1  # differs from every fork_count()
RELEASE_TIMEOUT = 10  # seconds for which a test broker waits for the records of a client
SOCKET_PATH_BYTES_MAX = 107

_clients: weakref.WeakValueDictionary[int, Client] = weakref.WeakValueDictionary()
_test_sockets: list[str] = []  # of the running test brokers; the oldest comes first


class ProcessLock:
    """A lock that is free in a forked child, even if a thread of the parent was holding it."""

    def __init__(self) -> None:
        self._by_fork_count: dict[int, threading.RLock] = {}

    def get(self) -> threading.RLock:
        """Returns the lock of this process. setdefault() is atomic, so all threads get the same."""
        return self._by_fork_count.setdefault(fork_count(), threading.RLock())


def _socket_of(settings: Mapping[str, Any]) -> str:
    """Returns the socket that libbus would use now, or "" if it would try the default paths."""
    path = setting_text("socket.path", settings.get("socket.path", ""))
    path = path or os.environ.get("BUS_SOCKET", "")
    if not path or os.path.isabs(path):
        return path

    # A server may change its directory before it forks.
    try:
        absolute = os.path.join(os.getcwd(), path)
    except OSError:
        return path
    return absolute if len(os.fsencode(absolute)) <= SOCKET_PATH_BYTES_MAX else path


class Client:
    """What the test brokers need of each client."""

    _socket: str  # to which the client is connected, or "" for a default path

    def _register(self, settings: Mapping[str, Any]) -> None:
        """Makes an open client known to the test brokers."""
        self._socket = _socket_of(settings)
        _clients[id(self)] = self

    def _on_test_broker_change(self, ending_socket: str | None) -> None:
        """Called after the start of a test broker, and before the one at `ending_socket` ends."""
        if self._socket == ending_socket:
            self._close_for_test_broker()

    def _close_for_test_broker(self) -> None:
        raise NotImplementedError


class ReopeningClient(Client):
    """A client that opens itself again after a fork, and moves to the newest test broker.

    Each method that needs the native objects first calls _ensure_open(), or an equivalent test.
    Python's fork handlers could not replace that check, because uWSGI forks without calling them.
    """

    _connection: _native.Connection | None

    def __init__(self, name: str, settings: Mapping[str, Any], may_reopen: bool = True) -> None:
        self._name = name
        self._settings = dict(settings)
        self._may_reopen = may_reopen
        self._is_closed = False
        self._open_lock = ProcessLock()  # serializes the changes of the fields below

        # A client stays with a bus that the program has chosen, by a setting or by overriding the
        # variable of a test broker.
        self._first_socket = _socket_of(settings)
        self._first_bus_has_ended = False
        self._has_chosen_bus = bool(settings.get("socket.path"))
        if _test_sockets and self._first_socket not in _test_sockets:
            self._has_chosen_bus = True

        self._open(connect(settings))
        self._opened_in = fork_count()  # or STALE
        self._register(settings)

    def _open(self, connection: _native.Connection) -> None:
        """Creates the native objects, and replaces all state that refers to the previous ones."""
        raise NotImplementedError

    def _release(self) -> None:
        """Closes the native objects, which belong to this process."""
        raise NotImplementedError

    def _is_stale(self) -> bool:
        """Returns whether the client has yet to open itself again. It then has no records."""
        return self._opened_in != fork_count() and self._may_reopen

    def _ensure_open(self, overrides: Mapping[str, Any] | None = None) -> None:
        """Opens a stale client. After a failure, it stays stale, and the next call tries again."""
        if not self._is_stale():
            return

        with self._open_lock.get():
            if self._is_closed:
                raise closed_error(self._name)
            if not self._is_stale():  # another thread has opened it
                return

            socket = self._choose_socket()
            if socket is None:
                raise Error(
                    f"the {self._name} was created for a test broker that has ended: use it within "
                    "a test that has a broker, and do not give it the `config` of another one",
                    ErrorCode.WRONG_STATE,
                )

            self._open(connect({**self._settings, **(overrides or {}), "socket.path": socket}))
            self._socket = socket
            self._opened_in = fork_count()  # last, because other threads then skip the lock

    def _is_connected(self) -> bool:
        # A new worker gets no request before its readiness check has passed, so that check counts
        # as a use. It must not wait for busd to start, or for another thread that does.
        if self._is_stale():
            lock = self._open_lock.get()
            if not lock.acquire(blocking=False):
                return False
            try:
                self._ensure_open({"daemon.wait.ms": 0})
            except Error:
                return False
            finally:
                lock.release()

        return is_connected(self._connection)

    def _mark_closed(self) -> bool:
        """Prevents any further opening. Returns whether the caller has native objects to close."""
        with self._open_lock.get():
            self._is_closed = True
            return not self._is_stale()

    def _choose_socket(self) -> str | None:
        """Returns the socket that the client should use now, or None if there is none.

        A client that was created for a test never falls back to the bus of the host.
        """
        stays = self._has_chosen_bus or self._first_socket in _test_sockets
        if _test_sockets and not stays:
            return _test_sockets[-1]
        return None if self._first_bus_has_ended else self._first_socket

    def _on_test_broker_change(self, ending_socket: str | None) -> None:
        if not self._may_reopen:
            super()._on_test_broker_change(ending_socket)
            return

        with self._open_lock.get():
            if self._first_socket == ending_socket:
                self._first_bus_has_ended = True
            if self._is_closed or self._is_stale() or self._socket == self._choose_socket():
                return

            try:
                self._release()
            finally:
                self._opened_in = STALE


def add_test_broker(socket: str) -> None:
    """Moves the clients that would otherwise reach the host's bus, or an older test broker."""
    _test_sockets.append(socket)
    _notify_clients(None)


def remove_test_broker(socket: str) -> None:
    """Disconnects the clients of a test broker, which must still be running.

    libbus takes the end of busd for a restart, and would go on to accept records for it.
    """
    _test_sockets.remove(socket)
    _notify_clients(socket)


def _notify_clients(ending_socket: str | None) -> None:
    # valuerefs() makes a copy at once, so other threads may create clients meanwhile.
    for reference in _clients.valuerefs():
        if (client := reference()) is None:
            continue
        try:
            client._on_test_broker_change(ending_socket)
        except Exception as error:
            logger.warning("cannot disconnect %r cleanly from its bus: %s", client, error)
