# SPDX-License-Identifier: Apache-2.0
"""The commands busd and shmbusctl of the wheel shmbus_daemon.

The programs find their libraries and each other by relative paths, so they stay in this package, in
the layout of the bundle. pip installs a script for each, which replaces itself with the program.
"""

import os
import sys


def _execute(path):
    program = os.path.join(os.path.dirname(__file__), path)
    os.execv(program, [program, *sys.argv[1:]])


def busd():
    _execute("sbin/busd")


def shmbusctl():
    _execute("bin/shmbusctl")
