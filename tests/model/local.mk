# SPDX-License-Identifier: Apache-2.0
# Models of the shared-memory protocols, checked with spin, and with herd7 in `make soak-long`.

TESTS += tests/model/check.sh
EXTRA_DIST += \
	tests/model/bias.pml \
	tests/model/check.sh \
	tests/model/litmus \
	tests/model/litmus.sh \
	tests/model/recycle.pml \
	tests/model/take.pml
