# SPDX-License-Identifier: Apache-2.0
# The non-recursive Makefile of shmbus: flags and test rules. Sources are listed in the local.mk
# fragments, alphabetically and without wildcards.

ACLOCAL_AMFLAGS = -I m4

# Many headers of busd include <raft.h>, and the system may have an older one than configure found.
AM_CPPFLAGS = -D_GNU_SOURCE -I$(builddir)/libbus -I$(srcdir)/libbus -I$(srcdir)/busd $(RAFT_CFLAGS)
AM_CFLAGS = -std=c23 -fvisibility=default $(WARN_CFLAGS) $(HARDENING_CFLAGS) $(MODE_CFLAGS) \
	$(LOCK_CHECK_CFLAGS) $(BOUNDS_CHECK_CFLAGS)
AM_LDFLAGS = $(HARDENING_LDFLAGS) $(MODE_LDFLAGS)
ARFLAGS = cr

# CC_LAUNCHER may name ccache. The tests get the plain compiler, since they change the user and HOME.
CC = $(CC_LAUNCHER) @CC@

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
EXTRA_DIST = .ci/run .clang-format .clang-tidy .flake8 .git-blame-ignore-revs \
	.gitattributes .github .rustfmt.toml ARCHITECTURE.md CONTRIBUTING.md LICENSE NEWS.md \
	README.md SECURITY.md docs eslint.config.cjs libbus.map quickstart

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
include tests/suites.mk

# ---- --disable-daemon ---------------------------------------------------------------------------

if !WITH_DAEMON
# The tests of the clients use an installed busd and shmbusctl, such as those of the bundle.
CHECK_NEEDS = link-installed-programs
link-installed-programs:
	@PATH=$$PATH:/usr/local/sbin:/usr/sbin; \
	daemon=`command -v busd` && tool=`command -v shmbusctl` || { \
		echo "the tests need busd and shmbusctl in PATH; see the bundle in docs/install.md" >&2; \
		exit 1; }; \
	$(MKDIR_P) busd tools/busctl && ln -sf "$$daemon" busd/busd && \
	ln -sf "$$tool" tools/busctl/busctl && ln -sf "$$tool" tools/busctl/shmbusctl
CLEANFILES += busd/busd tools/busctl/busctl tools/busctl/shmbusctl

dist-hook:
	@echo "the tarball would be incomplete: configure without --disable-daemon" >&2; exit 1
endif
PHONY += link-installed-programs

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

# Those paths are absolute, so a copy of the build directory would test the programs of the original.
REJECT_COPY = test . -ef '$(abs_top_builddir)' || { \
	echo "$$PWD is a copy of $(abs_top_builddir), whose programs it would test:" \
		"delete the copy, and build again" >&2; exit 2; }
AM_TESTS_ENVIRONMENT = $(REJECT_COPY); \
	top_srcdir='$(abs_top_srcdir)'; top_builddir='$(abs_top_builddir)'; \
	CC='@CC@'; MODE_CFLAGS='$(MODE_CFLAGS)'; PYTHON='$(PYTHON)'; PYTHONDONTWRITEBYTECODE=1; \
	PATH='$(abs_top_builddir)/tests/bin':$$PATH; \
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
# The rules for config.h and programs.h run even if nothing has changed, and make postpones what
# depends on them. The test programs, which take longest, would then start after all the scripts.
# They are up to date here, so the inner make skips those rules.
check-TESTS: $(check_PROGRAMS) $(check_LTLIBRARIES) $(CHECK_NEEDS)
	@rm -f $(TEST_SUITE_LOG) $(TEST_LOGS) $(TEST_LOGS:.log=.trs)
	-@$(MAKE) $(AM_MAKEFLAGS) --assume-old=config.h --assume-old=libbus/base/programs.h \
		$(TEST_SUITE_LOG)
	@$(BASH) $(srcdir)/tests/lib/summary.sh $(TEST_LOGS)

clean-local:
	rm -rf site site.work asan asan-all coverage tsan tsan-all tests/fuzz/broken tests/pytest-cache \
		tests/clippy uninstalled
	dir=bindings/python/shmbus; $(REMOVE_BYTECODE)

# `make clean` keeps the inputs that the fuzzers have found.
distclean-local:
	rm -rf fuzz tests/fuzz/found

# A variable, because automake warns if .PHONY has both conditional and unconditional rules.
.PHONY: $(PHONY)
