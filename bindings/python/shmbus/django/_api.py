# SPDX-License-Identifier: Apache-2.0
"""The modules of django.tasks, or those of its backport django_tasks if the project uses that."""

from __future__ import annotations

import importlib
from typing import Any

import django
from django.conf import settings


def _import(suffix: str) -> Any:
    has_backport = settings.configured and "django_tasks" in settings.INSTALLED_APPS
    package = "django_tasks" if has_backport or django.VERSION < (6, 0) else "django.tasks"
    return importlib.import_module(package + suffix)


base = _import(".base")
exceptions = _import(".exceptions")
signals = _import(".signals")
task_backends = _import("").task_backends

BaseTaskBackend: Any = _import(".backends.base").BaseTaskBackend
Status = base.TaskResultStatus

# The backport has another name for this status, and one more field in a result.
SUCCESSFUL = getattr(Status, "SUCCESSFUL", None) or Status.SUCCEEDED
HAS_METADATA = "metadata" in base.TaskResult.__dataclass_fields__
