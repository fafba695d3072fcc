#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks the type annotations of the Python binding.
. "$(dirname "$0")/files.sh"

require_version mypy 1.0.1
cd bindings/python || exit
mypy --strict --python-version 3.9 --cache-dir /dev/null shmbus
