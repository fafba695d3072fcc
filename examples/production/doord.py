# SPDX-License-Identifier: Apache-2.0
"""Serves the requests to move the door. See docs/one-host.md."""

import shmbus


def move(request):
    if request.user() != "panel":
        raise PermissionError("only the panel may move the door")
    return b"the door is " + request.value()


def handle(request):
    return b"the door works" if request.value() == b"status" else move(request)


with shmbus.Server("door") as server:
    server.run(handle)
