# SPDX-License-Identifier: Apache-2.0
# Models of the shared-memory protocols, checked with spin.

TESTS += tests/model/check.sh
EXTRA_DIST += \
	tests/model/bias.pml \
	tests/model/check.sh \
	tests/model/recycle.pml
