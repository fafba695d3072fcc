# SPDX-License-Identifier: Apache-2.0
# Example programs. They are distributed and tested, but not installed.

EXTRA_DIST += \
	examples/README.md
