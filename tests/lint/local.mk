# SPDX-License-Identifier: Apache-2.0
# Checks of the source tree and of the built libraries and manuals.

LINTS = \
	tests/lint/banned.sh \
	tests/lint/bindings.sh \
	tests/lint/calls.sh \
	tests/lint/debian.sh \
	tests/lint/dist.sh \
	tests/lint/docs.sh \
	tests/lint/hardening.sh \
	tests/lint/headers.sh \
	tests/lint/health.sh \
	tests/lint/layers.sh \
	tests/lint/length.sh \
	tests/lint/links.py \
	tests/lint/losses.sh \
	tests/lint/man.sh \
	tests/lint/optional.sh \
	tests/lint/platform.sh \
	tests/packages/public_code.sh \
	tests/lint/symbols.sh
TESTS += $(LINTS)

# Third-party formatters and linters, in pinned versions. `make check` does not depend on them.
STYLE_LINTS = \
	tests/lint/analyze.sh \
	tests/lint/clippy.sh \
	tests/lint/eslint/run.sh \
	tests/lint/format.sh \
	tests/lint/groff.sh \
	tests/lint/mypy.sh \
	tests/lint/python.sh \
	tests/lint/reference.sh \
	tests/lint/shell.sh
check-style:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(STYLE_LINTS)' check_PROGRAMS= check_LTLIBRARIES=

# The script runs at the top of the source tree, so the paths are absolute.
analyze: $(BUILT_SOURCES)
	@FILES='$(FILES)' $(BASH) $(srcdir)/tests/lint/analyze.sh -D_GNU_SOURCE $(DEFS) \
		-Ilibbus -Ibusd -Itools -Itests -I$(abs_builddir) -I$(abs_builddir)/libbus -I$(abs_builddir)/busd \
		$(RAFT_CFLAGS) $(PYTHON_CPPFLAGS) $(MOSQUITTO_CPPFLAGS) $(CPPFLAGS) \
		-isystem /usr/include/iceoryx/v2* -DWEB_DIR='""' -DCHART_JS='""'
PHONY += analyze check-style

EXTRA_DIST += $(LINTS) $(STYLE_LINTS) tests/lint/analyze.h \
	tests/lint/eslint/package-lock.json tests/lint/eslint/package.json tests/lint/files.sh \
	tests/lint/layers.awk tests/lint/producer/calls.awk tests/lint/producer/parts.awk
