# SPDX-License-Identifier: Apache-2.0
"""Serves the requests to move the door. See docs/how-to/production.md."""

import shmbus

with shmbus.Server("door") as server:
    server.run(lambda request: b"the door is " + request.value())
