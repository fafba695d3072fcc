# SPDX-License-Identifier: Apache-2.0
"""A backend for Django's tasks; see docs/frameworks.md.

    INSTALLED_APPS = [..., "shmbus.django"]
    TASKS = {"default": {"BACKEND": "shmbus.django.TaskBackend"}}

`manage.py shmbus_worker` runs the tasks.
"""

from ._backend import TaskBackend

__all__ = ["TaskBackend"]
