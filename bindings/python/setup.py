# SPDX-License-Identifier: Apache-2.0
"""Describes the extension module, with flags from pkg-config. The rest is in pyproject.toml."""

import glob
import os
import shlex
import subprocess
import sys

from setuptools import Extension, setup


def pkg_config(option):
    """Returns the flags for libbus, or exits with an explanation."""
    command = [os.environ.get("PKG_CONFIG", "pkg-config"), option, "libbus >= 0.7.0"]
    try:
        return shlex.split(subprocess.check_output(command, text=True))
    except (OSError, subprocess.CalledProcessError):
        sys.exit(
            "cannot find libbus 0.7.0 or newer: apt-get install pkg-config libbus-dev, or install "
            "shmbus from source and add its lib/pkgconfig to PKG_CONFIG_PATH"
        )


# pkg-config omits the system's directories. The loader needs to be told about any other.
library_dirs = [flag[2:] for flag in pkg_config("--libs-only-L")]

setup(
    ext_modules=[
        Extension(
            "shmbus._native",
            sources=sorted(glob.glob("src/*.c")),
            depends=sorted(glob.glob("src/*.h")),
            extra_compile_args=["-std=c2x", "-fvisibility=hidden", *pkg_config("--cflags")],
            library_dirs=library_dirs,
            runtime_library_dirs=library_dirs,
            libraries=["bus"],
            py_limited_api=True,
        )
    ],
    options={"bdist_wheel": {"py_limited_api": "cp39"}},
)
