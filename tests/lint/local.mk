# SPDX-License-Identifier: Apache-2.0
# Checks of the source tree and of the built libraries and manuals.

LINTS = \
	tests/lint/banned.sh \
	tests/lint/debian.sh \
	tests/lint/dist.sh \
	tests/lint/docs.sh \
	tests/lint/format.sh \
	tests/lint/headers.sh \
	tests/lint/layers.sh \
	tests/lint/length.sh \
	tests/lint/man.sh \
	tests/lint/optional.sh \
	tests/lint/shell.sh \
	tests/lint/symbols.sh
TESTS += $(LINTS)
EXTRA_DIST += $(LINTS) tests/lint/files.sh
