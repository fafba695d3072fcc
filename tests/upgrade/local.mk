# SPDX-License-Identifier: Apache-2.0
# The tests against the previous release, which `./quickstart check upgrade` and `check files` run.

EXTRA_DIST += \
	tests/upgrade/build_previous.sh \
	tests/upgrade/packages.sh \
	tests/upgrade/patterns.py \
	tests/upgrade/traffic.py \
	tests/upgrade/upgrade.py
