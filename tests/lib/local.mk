# SPDX-License-Identifier: Apache-2.0
# Helpers shared by the test suites.

# faultshim.so, to be loaded with LD_PRELOAD; -rpath makes libtool build a shared object.
check_LTLIBRARIES += tests/lib/faultshim.la
tests_lib_faultshim_la_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_lib_faultshim_la_CFLAGS = -std=c23 $(WARN_CFLAGS)
tests_lib_faultshim_la_LDFLAGS = -module -avoid-version -shared -rpath /nowhere
tests_lib_faultshim_la_SOURCES = \
	tests/lib/faultshim.c \
	tests/lib/shadow.c \
	tests/lib/shadow.h
check_LTLIBRARIES += tests/lib/waitshim.la
tests_lib_waitshim_la_CFLAGS = $(tests_lib_faultshim_la_CFLAGS)
tests_lib_waitshim_la_LDFLAGS = $(tests_lib_faultshim_la_LDFLAGS)
tests_lib_waitshim_la_SOURCES = tests/lib/waitshim.c
check_LTLIBRARIES += tests/lib/ktlsshim.la
tests_lib_ktlsshim_la_CFLAGS = $(tests_lib_faultshim_la_CFLAGS)
tests_lib_ktlsshim_la_LDFLAGS = $(tests_lib_faultshim_la_LDFLAGS)
tests_lib_ktlsshim_la_SOURCES = tests/lib/ktlsshim.c
TESTS += tests/lib/check_ci.py tests/lib/check_driver.py tests/lib/check_faultshim.py
EXTRA_DIST += \
	tests/lib/check_ci.py \
	tests/lib/check_driver.py \
	tests/lib/check_faultshim.py \
	tests/lib/client_check.h \
	tests/lib/codec_lookup.h \
	tests/lib/compare.h \
	tests/lib/conda-tools \
	tests/lib/cpu_times.sh \
	tests/lib/driver.sh \
	tests/lib/frame_feed.h \
	tests/lib/gateway.py \
	tests/lib/last_release \
	tests/lib/metadata_apply.h \
	tests/lib/offsets_count.h \
	tests/lib/expected_skips \
	tests/lib/powerloss.py \
	tests/lib/pytest_shmbus.py \
	tests/lib/run_pytest.py \
	tests/lib/select.sh \
	tests/lib/summary.sh \
	tests/lib/ssh.py \
	tests/lib/supervise.py \
	tests/lib/tsan.supp \
	tests/lib/unsanitized \
	tests/lib/waiting.py \
	tests/lib/waiting.sh
EXTRA_DIST += tests/lib/coverage_report.py
