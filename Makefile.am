# SPDX-License-Identifier: Apache-2.0
# The non-recursive Makefile of shmbus: flags and test rules. Sources are listed in the local.mk
# fragments, alphabetically and without wildcards.

ACLOCAL_AMFLAGS = -I m4

# Many headers of busd include <raft.h>, and the system may have an older one than configure found.
AM_CPPFLAGS = -D_GNU_SOURCE -I$(builddir)/libbus -I$(srcdir)/libbus -I$(srcdir)/busd $(RAFT_CFLAGS)
AM_CFLAGS = -std=c11 -fvisibility=default $(WARN_CFLAGS) $(HARDENING_CFLAGS) $(MODE_CFLAGS) \
	$(LOCK_CHECK_CFLAGS)
AM_LDFLAGS = $(HARDENING_LDFLAGS) $(MODE_LDFLAGS)
ARFLAGS = cr

bin_PROGRAMS =
sbin_PROGRAMS =
check_PROGRAMS =
noinst_DATA =
noinst_PROGRAMS =
check_LTLIBRARIES =
noinst_LIBRARIES =
noinst_LTLIBRARIES =
lib_LTLIBRARIES =
pkgconfig_DATA = libbus.pc
pkgconfigdir = $(libdir)/pkgconfig
BUILT_SOURCES =
CLEANFILES =
MOSTLYCLEANFILES =
PHONY =
TESTS =
EXTRA_DIST = .ci/run .clang-format .clang-tidy .flake8 .git-blame-ignore-revs .gitattributes \
	.github .rustfmt.toml ARCHITECTURE.md CONTRIBUTING.md LICENSE NEWS.md README.md SECURITY.md \
	docs libbus.map quickstart

# The tool is built as busctl and installed as shmbusctl, because systemd owns /usr/bin/busctl. In
# any other directory, busctl is a link to it, and is the name that the manuals use. Both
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
	-e 's,[@]bindir[@],$(bindir),g' \
	-e 's,[@]pkgdatadir[@],$(pkgdatadir),g' \
	-e 's,[@]sbindir[@],$(sbindir),g' \
	-e 's,[@]sysconfdir[@],$(sysconfdir),g'

include libbus/local.mk
if WITH_DAEMON
include busd/local.mk
include tools/local.mk
endif
include tools/forward/local.mk
include tools/mosquitto/local.mk
include man/local.mk
include bindings/local.mk
include docs/site/local.mk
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
include tests/upgrade/local.mk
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
		echo "the tests need busd and shmbusctl in PATH; see the bundle in docs/how-to/install.md" >&2; \
		exit 1; }; \
	$(MKDIR_P) busd tools/busctl && ln -sf "$$daemon" busd/busd && \
	ln -sf "$$tool" tools/busctl/busctl && ln -sf "$$tool" tools/busctl/shmbusctl
CLEANFILES += busd/busd tools/busctl/busctl tools/busctl/shmbusctl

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
	tests/system/cluster/demo.py \
	tests/system/cluster/admin.py \
	tests/system/http/server.py \
	tests/system/storage/idempotence.py \
	tests/system/network/tls.py \
	tests/torture/torture \
	tests/system/guides/tutorials.py \
	tests/system/client/producer_api.py \
	tests/system/daemon/admin.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_security.py \
	tests/interop/wire_topics.py \
	tests/interop/wire_txn.py \
	tests/fuzz/run.sh \
	$(PYTHON_TESTS) \
	$(LINTS)

check-quick:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(QUICK_TESTS)'

# ---- the tests without direct access ------------------------------------------------------------

# A program with its own user or in a container sends its records through busd. So the tests of each
# pattern run a second time in that way: NAME.no-direct runs NAME.py with SHMBUS_DIRECT=no.
NO_DIRECT_TESTS = \
	bindings/python/tests/test_asyncio.no-direct \
	bindings/python/tests/test_close.no-direct \
	bindings/python/tests/test_consumer.no-direct \
	bindings/python/tests/test_fork.no-direct \
	bindings/python/tests/test_lock.no-direct \
	bindings/python/tests/test_polls.no-direct \
	bindings/python/tests/test_producer.no-direct \
	bindings/python/tests/test_queue.no-direct \
	bindings/python/tests/test_reqrep.no-direct \
	bindings/python/tests/test_schedule.no-direct \
	bindings/python/tests/test_table.no-direct \
	bindings/python/tests/test_transaction.no-direct \
	tests/system/client/producer_api.no-direct \
	tests/system/client/reqrep.no-direct
SLOW_NO_DIRECT_TESTS = \
	tests/system/service/take_page.no-direct \
	bindings/python/tests/test_exit.no-direct \
	bindings/python/tests/test_loops.no-direct \
	bindings/python/tests/test_run.no-direct \
	tests/bindings/examples.no-direct \
	tests/bindings/shop.no-direct \
	tests/bindings/web.no-direct \
	tests/system/client/latest.no-direct \
	tests/system/client/queues.no-direct \
	tests/system/client/services.no-direct \
	tests/system/client/transactions.no-direct
if WITH_DAEMON
SLOW_NO_DIRECT_TESTS += \
	tests/system/guides/how_to_guides.no-direct \
	tests/system/guides/shop_tutorial.no-direct \
	tests/system/guides/tutorials.no-direct \
	tests/system/table/atomic.no-direct \
	tests/system/table/commands.no-direct \
	tests/system/table/locks.no-direct \
	tests/system/table/rules.no-direct
endif
TESTS += $(NO_DIRECT_TESTS) $(SLOW_NO_DIRECT_TESTS)
CLEANFILES += $(NO_DIRECT_TESTS) $(SLOW_NO_DIRECT_TESTS)

.py.no-direct:
	$(AM_V_GEN)$(MKDIR_P) $(@D) && printf '%s\n' '#!/bin/sh' 'export SHMBUS_DIRECT=no' \
		'exec "$$PYTHON" "$$top_srcdir/tests/lib/run_pytest.py" "$$top_srcdir/$(@:.no-direct=.py)"' \
		>$@ && chmod +x $@

# ---- the other tests ----------------------------------------------------------------------------

# `make check-suites` runs the tests that are neither quick nor slow, so it includes a new test.
# Before a test becomes a slow one, try to move its rounds to SHMBUS_ROUNDS.
SLOW_TESTS = \
	tests/system/forward/slow_link.py \
	tests/interop/kafka_clients.py \
	tests/system/cli/slow_reader.py \
	tests/system/fault/kill_steps.py \
	tests/system/forward/incidents.py \
	tests/system/forward/long_faults.py \
	tests/packages/week.py \
	tests/system/fault/hostile_fields.py \
	tests/packages/image.py \
	tests/bindings/examples.py \
	tests/bindings/frameworks/celery_current.py \
	tests/bindings/frameworks/celery_workers.py \
	tests/bindings/frameworks/django_workers.py \
	tests/system/forward/faults.py \
	tests/system/cluster/faults.py \
	tests/system/table/coordination.py \
	tests/system/network/tcp_listener.py \
	tests/system/forward/rules.py \
	tests/interop/fail_over/applications.py \
	tests/system/daemon/installed.py \
	tests/interop/segment_read.py \
	tests/system/fault/single_step \
	tests/system/fault/hostile.py \
	tests/interop/wire_bad_data.py \
	tests/system/fault/compaction_faults.py \
	tests/system/cluster/life_cycle.py \
	$(SLOW_NO_DIRECT_TESTS)

# These start first, so that no core is idle at the end. The summary of a run lists the candidates.
LONG_TESTS = \
	tests/bindings/cpp.py \
	tests/system/fault/disk_full.py \
	tests/system/network/fairness.py \
	tests/bindings/rust.py \
	tests/system/fault/corruption.py \
	tests/system/fault/stored_state.py \
	tests/system/fault/missing_files.py \
	tests/system/cluster/faulty_broker.py \
	tests/system/fault/lost_markers.py

SELECT_TESTS = $(BASH) $(srcdir)/tests/lib/select.sh '$(TESTS)' '$(SLOW_TESTS) $(LONG_TESTS)'

check-all:
	exec $(MAKE) $(AM_MAKEFLAGS) check TESTS="$$($(SELECT_TESTS) '')"

check-suites:
	exec $(MAKE) $(AM_MAKEFLAGS) check TESTS="$$($(SELECT_TESTS) '$(QUICK_TESTS) $(SLOW_TESTS)')"

check-slow:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(SLOW_TESTS)'

# ---- sanitizers ---------------------------------------------------------------------------------

# tests/sanitizers.sh runs these tests in separate builds, the longest first, and builds only the
# programs that they need. AddressSanitizer covers malformed input, and ThreadSanitizer the threads
# and shared memory.
SANITIZED_CLIENT_TESTS = \
	tests/system/client/queues.py \
	tests/system/client/transactions.py \
	tests/system/client/handles.py \
	tests/system/client/reqrep.py \
	tests/system/service/take_page.py \
	tests/system/client/isolation.py \
	tests/system/table/rules.py \
	tests/system/client/latest.py
ASAN_TESTS = \
	tests/unit/short.sh \
	tests/unit/links/links \
	tests/system/fault/hostile_fields.py \
	tests/system/fault/hostile.py \
	tests/system/cluster/replication.py \
	tests/interop/wire_share.py \
	tests/interop/wire_share_cluster.py \
	tests/interop/wire_txn.py \
	tests/interop/wire_bad_data.py \
	tests/interop/wire_cluster.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_read.py \
	tests/interop/wire_security.py \
	tests/interop/wire_topics.py \
	tests/fuzz/run.sh
ASAN_SLOW_TESTS = \
	tests/unit/long.sh \
	tests/system/cli/export.py \
	tests/system/forward/errors.py \
	tests/system/forward/records.py \
	$(SANITIZED_CLIENT_TESTS)
TSAN_TESTS = \
	tests/unit/short.sh \
	tests/system/cluster/replication.py \
	tests/system/client/embedding.py \
	tests/system/group/members.py \
	tests/system/fault/kill_daemon.py \
	$(SANITIZED_CLIENT_TESTS)
SANITIZER_NEEDS = \
	tests/system/client/latest \
	tests/system/client/queues \
	tests/system/client/handles \
	tests/system/client/reqrep \
	tests/system/service/service_client \
	tests/system/client/transactions \
	tests/system/table/table_client \
	tests/system/lib/member \
	tests/system/lib/worker \
	tests/unit/unit
ASAN_NEEDS = $(SANITIZER_NEEDS) tests/system/fault/hostile tests/unit/links/links $(FUZZERS)
TSAN_NEEDS = $(SANITIZER_NEEDS) tests/system/client/host
FUZZ_TESTS = tests/fuzz/run.sh
FUZZ_NEEDS = $(FUZZERS)
EXTRA_DIST += tests/sanitizers.sh

# In a build with a sanitizer, runs every test that can run under it.
if WITH_TSAN
SANITIZER = tsan
else
SANITIZER = asan
endif
check-sanitizable:
	omitted=$$($(AWK) '$$1 ~ /$(SANITIZER)/ { print $$2 }' $(srcdir)/tests/lib/unsanitized) && \
	exec $(MAKE) $(AM_MAKEFLAGS) check TESTS="$$($(SELECT_TESTS) "$(LINTS) $$omitted")"

# ---- running the tests --------------------------------------------------------------------------

# A test is a program, a shell script (.sh) or a file for pytest (.py); tests/lib/driver.sh describes
# the output format. Tests find the source and build trees through top_srcdir and top_builddir.
# make forwards SIGTERM only to its children, so no shell may remain between it and the driver.
TEST_EXTENSIONS = .sh .py
SH_LOG_COMPILER = $(BASH)
PY_LOG_COMPILER = $(PYTHON) $(srcdir)/tests/lib/run_pytest.py
LOG_DRIVER = exec $(BASH) $(srcdir)/tests/lib/driver.sh
SH_LOG_DRIVER = $(LOG_DRIVER)
PY_LOG_DRIVER = $(LOG_DRIVER)
AM_TESTS_ENVIRONMENT = \
	top_srcdir='$(abs_top_srcdir)'; top_builddir='$(abs_top_builddir)'; \
	CC='$(CC)'; MODE_CFLAGS='$(MODE_CFLAGS)'; PYTHON='$(PYTHON)'; PYTHONDONTWRITEBYTECODE=1; \
	PYTHONPATH='$(abs_top_srcdir)/tests/system/lib:$(abs_top_srcdir)/tests/lib'; \
	MAN_PAGES='$(MAN_PAGES)'; FUZZ_TARGETS='$(FUZZERS)'; SANITIZED=$(SANITIZED); \
	CXX='$(CXX)'; CARGO='$(CARGO)'; HAVE_PYTHON_BINDING=$(HAVE_PYTHON_BINDING); \
	HARDENED=$(HARDENED); RAFT_CFLAGS='$(RAFT_CFLAGS)'; \
	export CXX CARGO HARDENED HAVE_PYTHON_BINDING RAFT_CFLAGS; \
	export top_srcdir top_builddir CC PYTHON PYTHONDONTWRITEBYTECODE FUZZ_TARGETS SANITIZED; \
	export MAN_PAGES MODE_CFLAGS PYTHONPATH;
if WITH_SANITIZER
SANITIZED = yes
else
SANITIZED = no
endif

all-for-check: all
	$(MAKE) $(AM_MAKEFLAGS) $(check_PROGRAMS) $(check_LTLIBRARIES)

# For tests/run.
EXTRA_DIST += tests/pytest.ini tests/run
built-sources: $(BUILT_SOURCES)
print-test-environment:
	@$(AM_TESTS_ENVIRONMENT) export test_programs='$(check_PROGRAMS) $(check_LTLIBRARIES)'; \
	echo '# the environment of a test'; export -p
PHONY += built-sources print-test-environment

SOAK_MINUTES = 60
EXTRA_DIST += tests/arm64.sh tests/soak.sh tests/soak_cluster.sh
soak-cluster: all-for-check
	@$(AM_TESTS_ENVIRONMENT) $(BASH) $(srcdir)/tests/soak_cluster.sh

soak: all-for-check
	$(BASH) $(srcdir)/tests/soak.sh '$(SOAK_MINUTES)'

# The long runs of a fixed size, which take several hours together.
soak-long: all-for-check
	$(BASH) $(srcdir)/tests/model/litmus.sh
	$(MAKE) $(AM_MAKEFLAGS) planted-bugs
	$(BASH) $(srcdir)/tests/packages/bare.sh
	$(BASH) $(srcdir)/tests/packages/bare.sh --readme ubuntu no-dpkg
	@$(AM_TESTS_ENVIRONMENT) $(BASH) $(srcdir)/tests/packages/client_only.sh
	$(BASH) $(srcdir)/tests/arm64.sh
	$(MAKE) $(AM_MAKEFLAGS) soak-cluster
	SHMBUS_ROUNDS=40 SHMBUS_TEST_LIMIT_S=7200 $(MAKE) $(AM_MAKEFLAGS) check TESTS=tests/system/forward/faults.py
	SHMBUS_ROUNDS=1 SHMBUS_TEST_LIMIT_S=7200 $(MAKE) $(AM_MAKEFLAGS) check TESTS=tests/system/fault/missing_files.py
	SHMBUS_FILE_SYSTEMS="xfs btrfs" $(MAKE) $(AM_MAKEFLAGS) check TESTS=tests/system/fault/disk_full.py
	SHMBUS_LAPS=1000000 SHMBUS_TEST_LIMIT_S=14400 $(MAKE) $(AM_MAKEFLAGS) check TESTS=tests/system/storage/recycle.py
	SHMBUS_KILLS=100 SHMBUS_ALL_EPOCHS=yes SHMBUS_TEST_LIMIT_S=14400 $(MAKE) $(AM_MAKEFLAGS) check \
		TESTS="tests/interop/txn/chain.py tests/interop/wire_txn.py"
	tests/sim/sim --seed "$$(date +%s)" --seeds 2000

# For tests/lint/dist.sh.
list-distfiles:
	@echo $(DISTFILES)

PHONY += all-for-check check-all check-quick check-sanitizable check-slow check-suites
PHONY += list-distfiles soak soak-cluster soak-long

# Replaces the rule of automake, to end with one line that counts all test cases. The inner make has a
# line of its own, so that it receives SIGTERM. If it fails, summary.sh finds a result that is bad or
# missing.
#
# The rule for config.h runs even if nothing has changed, and make postpones what depends on it. The
# test programs, which take longest, would then start after all the scripts. They are up to date
# here, so the inner make skips that rule.
check-TESTS: $(check_PROGRAMS) $(check_LTLIBRARIES) $(CHECK_NEEDS)
	@rm -f $(TEST_SUITE_LOG) $(TEST_LOGS) $(TEST_LOGS:.log=.trs)
	-@$(MAKE) $(AM_MAKEFLAGS) --assume-old=config.h $(TEST_SUITE_LOG)
	@$(BASH) $(srcdir)/tests/lib/summary.sh $(TEST_LOGS)

clean-local:
	rm -rf site site.work asan asan-all coverage tsan tsan-all tests/fuzz/broken tests/pytest-cache \
		tests/clippy uninstalled

# `make clean` keeps the inputs that the fuzzers have found.
distclean-local:
	rm -rf fuzz tests/fuzz/found

# A variable, because automake warns if .PHONY has both conditional and unconditional rules.
.PHONY: $(PHONY)
