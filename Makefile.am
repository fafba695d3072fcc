# SPDX-License-Identifier: Apache-2.0
# The non-recursive Makefile of shmbus: flags and test rules. Sources are listed in the local.mk
# fragments, alphabetically and without wildcards.

ACLOCAL_AMFLAGS = -I m4

AM_CPPFLAGS = -D_GNU_SOURCE -I$(builddir)/libbus -I$(srcdir)/libbus -I$(srcdir)/busd
AM_CFLAGS = -std=c11 -fvisibility=default $(WARN_CFLAGS) $(HARDENING_CFLAGS) $(MODE_CFLAGS)
AM_LDFLAGS = $(HARDENING_LDFLAGS) $(MODE_LDFLAGS)

bin_PROGRAMS =
sbin_PROGRAMS =
check_PROGRAMS =
noinst_DATA =
noinst_PROGRAMS =
check_LTLIBRARIES =
noinst_LTLIBRARIES =
lib_LTLIBRARIES =
pkgconfig_DATA = libbus.pc
pkgconfigdir = $(libdir)/pkgconfig
BUILT_SOURCES =
CLEANFILES =
MOSTLYCLEANFILES =
PHONY =
TESTS =
EXTRA_DIST = .ci/run .clang-format .rustfmt.toml ARCHITECTURE.md CONTRIBUTING.md LICENSE NEWS.md \
	README.md SECURITY.md docs libbus.map quickstart

# The tool is built as busctl and installed as shmbusctl, because systemd owns /usr/bin/busctl. In
# any other directory, busctl is a link to it, and is the name that messages and manuals use. Both
# names are subject to --program-prefix and similar options.
transform = s/^busctl$$/shmbusctl/;$(program_transform_name)
TOOL_NAME = `echo busctl | $(SED) '$(transform)'`
TOOL_ALIAS = `case $$(realpath -m '$(bindir)') in /usr/bin | /bin) echo shmbusctl ;; \
	*) echo busctl ;; esac | $(SED) '$(program_transform_name)'`

SUBSTITUTE = $(SED) \
	-e 's,[@]BUSD[@],'`echo busd | $(SED) '$(transform)'`',g' \
	-e 's,[@]BUSCTL[@],'$(TOOL_ALIAS)',g' \
	-e 's,[@]SHMBUSCTL[@],'$(TOOL_NAME)',g' \
	-e 's,[@]VERSION[@],$(VERSION),g' \
	-e 's,[@]pkgdatadir[@],$(pkgdatadir),g' \
	-e 's,[@]sbindir[@],$(sbindir),g' \
	-e 's,[@]sysconfdir[@],$(sysconfdir),g'

include libbus/local.mk
if WITH_DAEMON
include busd/local.mk
include tools/local.mk
endif
include tools/forward/local.mk
include man/local.mk
include bindings/local.mk
include examples/local.mk
include packaging/local.mk

if WITH_DAEMON
include tests/unit/local.mk
include tests/sim/local.mk
include tests/interop/local.mk
include tests/system/local.mk
include tests/bench/local.mk
include tests/torture/local.mk
include tests/lib/local.mk
include tests/fuzz/local.mk
include tests/model/local.mk
include tests/lint/local.mk
include tests/packages/local.mk
endif
include tests/bindings/local.mk
include tests/system/client/local.mk

# ---- --disable-daemon ---------------------------------------------------------------------------

if !WITH_DAEMON
# The tests of the clients use an installed busd and shmbusctl, such as those of the bundle.
CHECK_NEEDS = link-installed-programs
link-installed-programs:
	@PATH=$$PATH:/usr/local/sbin:/usr/sbin; \
	daemon=`command -v busd` && tool=`command -v shmbusctl` || { \
		echo "the tests need busd and shmbusctl in PATH; see the bundle in docs/installing.md" >&2; \
		exit 1; }; \
	$(MKDIR_P) busd tools/busctl && ln -sf "$$daemon" busd/busd && ln -sf "$$tool" tools/busctl/busctl
CLEANFILES += busd/busd tools/busctl/busctl

dist-hook:
	@echo "the tarball would be incomplete: configure without --disable-daemon" >&2; exit 1
endif
PHONY += link-installed-programs

# ---- the quick tests ----------------------------------------------------------------------------

# `make check-quick` covers each subject once, in about two minutes, and needs no root. The longest
# tests come first.
QUICK_TESTS = \
	tests/unit/unit \
	tests/sim/sim \
	tests/system/fault/kill_daemon.py \
	tests/system/group/groups.py \
	tests/system/storage/compaction.py \
	tests/interop/kcat.py \
	bindings/python/tests/run.py \
	tests/system/cluster/demo.py \
	tests/system/cluster/admin.py \
	tests/system/http/server.py \
	tests/system/storage/idempotence.py \
	tests/system/network/tls.py \
	tests/torture/torture \
	tests/system/cli/tour.py \
	tests/system/client/producer_api.py \
	tests/system/daemon/admin.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_security.py \
	tests/interop/wire_topics.py \
	tests/interop/wire_txn.py \
	tests/fuzz/run.sh \
	$(LINTS)

check-quick:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(QUICK_TESTS)'

# ---- sanitizers ---------------------------------------------------------------------------------

# `make check-sanitizers` runs these tests again in separate builds (tests/sanitizers.sh), the longest
# first. AddressSanitizer covers malformed input and the commands. ThreadSanitizer is slower, and
# covers the threads and shared memory.
ASAN_TESTS = \
	tests/system/cluster/faults.py \
	tests/system/fault/corruption.py \
	tests/system/fault/hostile.py \
	tests/system/fault/hostile_fields.py \
	tests/system/cli/busctl.py \
	tests/bindings/cpp.py \
	tests/system/cluster/replication.py \
	tests/system/cluster/routing.py \
	tests/system/cluster/join.py \
	tests/system/cluster/trouble.py \
	tests/system/cluster/mirrors.py \
	tests/system/cluster/repair.py \
	tests/system/fault/disk_full.py \
	tests/system/storage/recycle.py \
	tests/unit/unit \
	tests/fuzz/run.sh \
	tests/sim/short.sh \
	tests/interop/wire_bad_data.py \
	tests/interop/wire_cluster.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_read.py \
	tests/interop/wire_security.py \
	tests/interop/wire_topics.py \
	tests/interop/wire_txn.py \
	tests/system/daemon/admin.py \
	tests/system/daemon/background.py \
	tests/system/cli/backup.py \
	tests/system/cli/bad_input.py \
	tests/system/cli/clients.py \
	tests/system/cli/records.py \
	tests/system/http/server.py \
	tests/system/storage/compaction.py \
	tests/system/fault/compaction_faults.py \
	tests/system/cli/consume_group.py \
	tests/system/storage/delete_topic.py \
	tests/system/daemon/exhausted.py \
	tests/system/cli/group_admin.py \
	tests/system/http/console_api.py \
	tests/system/network/tcp_listener.py \
	tests/system/daemon/limits.py \
	tests/system/cli/log_files.py \
	tests/system/daemon/pid_namespace.py \
	tests/system/network/quotas.py \
	tests/system/cli/replay.py \
	tests/system/network/security.py \
	tests/system/cli/terminal.py \
	tests/system/network/tls.py \
	tests/system/cli/top.py \
	tests/system/cli/tour.py \
	tests/system/daemon/unread.py
ASAN_NEEDS = tests/unit/unit tests/sim/sim tests/system/fault/hostile \
	tests/system/lib/member tests/system/lib/worker tests/system/storage/recycler $(FUZZERS)
TSAN_TESTS = \
	tests/system/cluster/faults.py \
	tests/unit/threads.sh \
	tests/system/client/embedding.py \
	tests/system/cluster/controller.py \
	tests/system/fault/hostile.py \
	tests/system/group/member_commits.py \
	tests/system/group/members.py \
	tests/system/fault/kill_daemon.py \
	tests/system/fault/io_error.py \
	tests/system/storage/recycle.py \
	tests/system/daemon/daemon.py \
	tests/system/group/groups.py \
	tests/system/group/groups_wire.py \
	tests/system/http/console_api.py \
	tests/system/storage/idempotence.py \
	tests/system/network/pipelining.py \
	tests/system/network/tcp_listener.py \
	tests/system/fault/offsets_crash.py \
	tests/system/fault/stopped_writer.py
TSAN_NEEDS = tests/unit/unit tests/system/client/host tests/system/fault/hostile \
	tests/system/lib/member tests/system/lib/worker tests/system/storage/recycler
EXTRA_DIST += tests/sanitizers.sh

check-sanitizers:
	exec env SHMBUS_TEST_LIMIT_S=3600 $(MAKE) $(AM_MAKEFLAGS) check TESTS=tests/sanitizers.sh

# ---- running the tests --------------------------------------------------------------------------

# A test is a program, a shell script (.sh) or a Python script (.py); tests/lib/driver.sh describes
# the output format. Tests find the source and build trees through top_srcdir and top_builddir.
# make forwards SIGTERM only to its children, so no shell may remain between it and the driver.
TEST_EXTENSIONS = .sh .py
SH_LOG_COMPILER = $(BASH)
PY_LOG_COMPILER = $(PYTHON)
LOG_DRIVER = exec $(BASH) $(srcdir)/tests/lib/driver.sh
SH_LOG_DRIVER = $(LOG_DRIVER)
PY_LOG_DRIVER = $(LOG_DRIVER)
AM_TESTS_ENVIRONMENT = \
	top_srcdir='$(abs_top_srcdir)'; top_builddir='$(abs_top_builddir)'; \
	CC='$(CC)'; MODE_CFLAGS='$(MODE_CFLAGS)'; PYTHON='$(PYTHON)'; PYTHONDONTWRITEBYTECODE=1; \
	PYTHONPATH='$(abs_top_srcdir)/tests/system/lib:$(abs_top_srcdir)/tests/lib'; \
	MAN_PAGES='$(MAN_PAGES)'; FUZZ_TARGETS='$(FUZZERS)'; SANITIZED=$(SANITIZED); \
	ASAN_TESTS='$(ASAN_TESTS)'; TSAN_TESTS='$(TSAN_TESTS)'; \
	ASAN_NEEDS='$(ASAN_NEEDS)'; TSAN_NEEDS='$(TSAN_NEEDS)'; \
	CXX='$(CXX)'; CARGO='$(CARGO)'; HAVE_PYTHON_BINDING=$(HAVE_PYTHON_BINDING); \
	HARDENED=$(HARDENED); export CXX CARGO HARDENED HAVE_PYTHON_BINDING; \
	export top_srcdir top_builddir CC PYTHON PYTHONDONTWRITEBYTECODE FUZZ_TARGETS SANITIZED; \
	export ASAN_TESTS TSAN_TESTS ASAN_NEEDS TSAN_NEEDS MAN_PAGES MODE_CFLAGS PYTHONPATH;
if WITH_SANITIZER
SANITIZED = yes
else
SANITIZED = no
endif

all-for-check: all
	$(MAKE) $(AM_MAKEFLAGS) $(check_PROGRAMS) $(check_LTLIBRARIES)

SOAK_MINUTES = 60
EXTRA_DIST += tests/arm64.sh tests/soak.sh tests/soak_cluster.sh
soak-cluster: all-for-check
	@$(AM_TESTS_ENVIRONMENT) $(BASH) $(srcdir)/tests/soak_cluster.sh

soak: all-for-check
	$(BASH) $(srcdir)/tests/model/litmus.sh
	$(MAKE) $(AM_MAKEFLAGS) planted-bugs
	$(BASH) $(srcdir)/tests/packages/bare.sh
	@$(AM_TESTS_ENVIRONMENT) $(BASH) $(srcdir)/tests/packages/client_only.sh
	$(BASH) $(srcdir)/tests/arm64.sh
	$(MAKE) $(AM_MAKEFLAGS) soak-cluster
	SHMBUS_ROUNDS=40 SHMBUS_TEST_LIMIT_S=7200 $(MAKE) $(AM_MAKEFLAGS) check TESTS=tests/system/forward/faults.py
	$(BASH) $(srcdir)/tests/soak.sh $(SOAK_MINUTES)

# For tests/lint/dist.sh.
list-distfiles:
	@echo $(DISTFILES)

PHONY += all-for-check check-quick check-sanitizers list-distfiles soak soak-cluster

# Replaces the rule of automake, to end with one line that counts all test cases. With RESUME=yes,
# a test is not run again if its last run had no failure and no unexpected skip. The inner make has
# a line of its own, so that it receives SIGTERM. If it fails, summary.sh finds a result that is bad
# or missing.
check-TESTS: $(check_PROGRAMS) $(check_LTLIBRARIES) $(CHECK_NEEDS)
	@rm -f $(TEST_SUITE_LOG); \
	for test in $(TEST_LOGS:.log=); do \
		if test '$(RESUME)' = yes && grep -qs '^:recheck: no' $$test.trs; \
		then touch $$test.log $$test.trs; else rm -f $$test.log $$test.trs; fi; \
	done
	-@$(MAKE) $(AM_MAKEFLAGS) $(TEST_SUITE_LOG)
	@$(BASH) $(srcdir)/tests/lib/summary.sh $(TEST_LOGS)

clean-local:
	rm -rf asan tsan tests/fuzz/broken

# A variable, because automake warns if .PHONY has both conditional and unconditional rules.
.PHONY: $(PHONY)
