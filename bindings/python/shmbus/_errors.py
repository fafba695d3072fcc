# SPDX-License-Identifier: Apache-2.0
"""The exceptions. The native module imports this one while it is initialized."""

from __future__ import annotations

import functools
from typing import Any, Callable, ClassVar, TypeVar

from ._error_codes import ErrorCode

E = TypeVar("E", bound="Error")
Codes = tuple[ErrorCode, ...]


class Error(Exception):
    """A failure that libbus or busd has reported. str() says what failed and how to fix it.

    Attributes:
        code: an ErrorCode, or a plain number that only a newer libbus knows.
        name: the name of the code, such as "TOPIC_ALREADY_EXISTS".
        retriable: whether the same call may succeed later. It is False for a request to a service
            that may have run.

    A test can make one, as in TimedOutError("late") or Error("late", ErrorCode.TIMED_OUT). Like
    OSError, the second form returns the subclass for its code. Errors can be pickled.
    """

    code: ErrorCode
    name: str
    retriable: bool
    accepted: int  # only from Producer.produce_many()

    _codes: ClassVar[Codes] = (ErrorCode.UNKNOWN_SERVER_ERROR,)  # the first is the default

    def __new__(cls: type[E], message: Any = "", code: Any = None, *_: Any, **__: Any) -> E:
        chosen: Any = _CLASSES.get(code, cls) if cls is Error else cls
        error: E = _allocator(chosen)(message)
        return error

    def __init__(
        self, message: str = "", code: int | None = None, *, retriable: bool | None = None
    ) -> None:
        from ._native import is_retriable

        super().__init__(message)
        self.code = self._codes[0] if code is None else ErrorCode(code)
        self.name = self.code.name
        self.retriable = is_retriable(self.code, ascii(message)) if retriable is None else retriable


class TimedOutError(Error, TimeoutError):
    """A timeout has expired. What the call has sent may still take effect."""

    _codes = (ErrorCode.TIMED_OUT, ErrorCode.REQUEST_TIMED_OUT)


class UnavailableError(Error, ConnectionError):
    """busd cannot be reached, the connection to it was lost, or its socket leads to another bus."""

    _codes: ClassVar[Codes] = (
        ErrorCode.DAEMON_UNAVAILABLE,
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.INCONSISTENT_CLUSTER_ID,
    )


class NoRespondersError(UnavailableError):
    """No server of the service is running. The request has not run, and never will."""

    _codes = (ErrorCode.NO_RESPONDERS,)


class RemoteError(Error):
    """A server has replied with an error. str() is the server's message."""

    _codes = (ErrorCode.REMOTE_ERROR,)


class QueueFullError(Error, BufferError):
    """The client's buffer (buffer.memory) is full, so the record or request was not sent."""

    _codes = (ErrorCode.QUEUE_FULL,)


class AuthorizationError(Error, PermissionError):
    """The user lacks a right."""

    _codes = (
        ErrorCode.PERMISSION,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.GROUP_AUTHORIZATION_FAILED,
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    )


class NotFoundError(Error, LookupError):
    """A topic, a partition or a group does not exist."""

    _codes = (
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.GROUP_ID_NOT_FOUND,
    )


class AlreadyExistsError(Error):
    """A topic exists, and either `exist_ok` is not set or the program cannot use it as it is."""

    _codes = (ErrorCode.TOPIC_ALREADY_EXISTS,)


class InvalidArgumentError(Error, ValueError):
    """A name, a setting or a record is not acceptable."""

    _codes = (
        ErrorCode.INVALID_ARGUMENT,
        ErrorCode.INVALID_CONFIG,
        ErrorCode.INVALID_TOPIC_EXCEPTION,
        ErrorCode.INVALID_GROUP_ID,
        ErrorCode.INVALID_PARTITIONS,
        ErrorCode.INVALID_REPLICATION_FACTOR,
        ErrorCode.INVALID_RECORD,
        ErrorCode.INVALID_TIMESTAMP,
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.RECORD_LIST_TOO_LARGE,
    )


class TransactionAbortableError(Error):
    """The transaction has failed. After its abort, the producer can begin another."""

    _codes = (ErrorCode.TRANSACTION_ABORTABLE,)


class InDoubtError(Error):
    """Table.compare_and_set() or add() may have taken effect, so repeating it is not safe."""

    _codes = (ErrorCode.IN_DOUBT,)


def _allocator(cls: Any) -> Callable[[Any], Any]:
    """Returns a function that makes an instance from a message, without running Python code."""
    return functools.partial(super(Error, cls).__new__, cls)


_SUBCLASSES = (*Error.__subclasses__(), NoRespondersError)
_CLASSES = {code: cls for cls in _SUBCLASSES for code in cls._codes}

# Tracebacks and pickles use the public names.
for _cls in (Error, ErrorCode, *_SUBCLASSES):
    _cls.__module__ = "shmbus"

# With these, the native module makes its errors. If it called the classes, a signal handler could
# raise an exception in their code, and the results that it has taken from libbus would be lost.
BY_NUMBER = {code.value: (_allocator(_CLASSES.get(code, Error)), code) for code in ErrorCode}
