# SPDX-License-Identifier: Apache-2.0
# The bundle, the wheels and the container image.

EXTRA_DIST += .dockerignore Containerfile compose.yaml packaging/bundle.sh packaging/image.sh
EXTRA_DIST += packaging/shmbus-forward.sh packaging/wheel.sh
EXTRA_DIST += packaging/daemon_wheel.sh packaging/shmbus_daemon.py

# For ./quickstart bundle.
print-bundle-name:
	@echo $(distdir)-linux-$(host_cpu)
PHONY += print-bundle-name

# ---- ./quickstart -------------------------------------------------------------------------------

EXTRA_DIST += \
	packaging/find_compiler.sh \
	packaging/quickstart/debian-13.asc \
	packaging/quickstart/debian-13.sh \
	packaging/quickstart/output.sh \
	packaging/quickstart/packages.sh \
	packaging/quickstart/packages.txt \
	packaging/quickstart/raft.sh \
	packaging/quickstart/shell.sh \
	packaging/quickstart/system.sh \
	packaging/uninstalled.sh

# The directory uninstalled serves `./quickstart shell` and libbus-uninstalled.pc. Its stamp depends
# on everything that it links to, so an interrupted build does not pass for a complete one.
noinst_DATA += uninstalled/stamp
uninstalled/stamp: packaging/uninstalled.sh $(bin_PROGRAMS) $(sbin_PROGRAMS) $(man_MANS) libbus.la \
		libbus.a $(pymodule_LTLIBRARIES) $(COMPLETIONS) $(CMAKE_PACKAGE) bindings/cpp/shmbus.pc \
		libbus-uninstalled.pc
	$(AM_V_GEN)$(BASH) $(srcdir)/packaging/uninstalled.sh $(bin_PROGRAMS) $(sbin_PROGRAMS) \
		$(man_MANS) && touch $@
