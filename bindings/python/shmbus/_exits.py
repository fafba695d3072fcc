# SPDX-License-Identifier: Apache-2.0
"""Distinguishes the failure of a job from the end of the program.

A job may reach code that was written as a script, and calls sys.exit(). If that ended the worker,
the job's next attempts would end all the others, with a status that no supervisor reacts to. But a
signal handler runs within whichever job is on the main thread, and its sys.exit() must take effect.
Both raise the same exception, so only the traceback shows which it was.
"""

from __future__ import annotations

import functools
import signal
import sys
import threading
import traceback
from types import CodeType, FrameType
from typing import Any

from ._native import fork_count


class ExitFilter:
    """Classifies the exceptions of the handlers of one run. Create it when the run starts."""

    def __init__(self) -> None:
        self._forks = fork_count()
        self._first_handlers = _signal_handlers()  # one may uninstall itself before it exits

    def ends_program(self, error: BaseException) -> bool:
        """Returns whether the run must let an exception pass, instead of failing its job."""
        if isinstance(error, Exception):
            return False
        if self._forks != fork_count():  # the handler has forked, and this is the child
            return True

        # A script may catch the exception of a signal and then exit, as click does after Ctrl-C.
        return any(map(self._is_from_signal, _with_causes(error)))

    def _is_from_signal(self, error: BaseException) -> bool:
        if isinstance(error, KeyboardInterrupt):
            return True
        if isinstance(error, Exception):  # such as a job's own timeout, by SIGALRM
            return False

        handlers = self._first_handlers | _signal_handlers()
        return any(
            frame.f_code in handlers or _has_signal_arguments(frame)
            for frame, _ in traceback.walk_tb(error.__traceback__)
        )


def may_interrupt_work() -> bool:
    """Returns whether the caller runs in a signal handler or at the exit, as atexit's functions do.

    Such code runs wherever the program was, and sees no exception that has ended it.
    """
    main = threading.main_thread()
    if threading.get_ident() != main.ident:
        return False
    if not main.is_alive():
        return True

    handlers = _signal_handlers()
    return any(frame.f_code in handlers for frame, _ in traceback.walk_stack(sys._getframe()))


def _with_causes(error: BaseException) -> list[BaseException]:
    """Returns an exception, those that were being handled, and the members of any groups."""
    found = [error]
    for each in found:
        members = getattr(each, "exceptions", None)
        for cause in each.__context__, *(members if isinstance(members, tuple) else ()):
            if isinstance(cause, BaseException) and not any(cause is seen for seen in found):
                found.append(cause)
    return found


def _signal_handlers() -> set[CodeType | None]:
    """Returns the code of the signal handlers that are installed."""
    return {_code_of(signal.getsignal(number)) for number in signal.valid_signals()}


def _code_of(function: Any) -> CodeType | None:
    if isinstance(function, functools.partial):
        return _code_of(function.func)
    if hasattr(function, "__wrapped__"):  # the decorator's code may also wrap the handler of jobs
        return _code_of(function.__wrapped__)
    if not hasattr(function, "__code__"):
        function = getattr(function, "__call__", None)
    return getattr(function, "__code__", None)


def _has_signal_arguments(frame: FrameType) -> bool:
    """Recognizes a signal handler that a job has installed only for a while.

    Python passes it the frame that it has interrupted, which is also its caller.
    """
    import inspect

    names, rest, _, values = inspect.getargvalues(frame)
    arguments = [values.get(name) for name in names]
    if rest and isinstance(values.get(rest), tuple):
        arguments += values[rest]
    return frame.f_back is not None and any(each is frame.f_back for each in arguments)
