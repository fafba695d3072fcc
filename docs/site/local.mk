# SPDX-License-Identifier: Apache-2.0
# `make site` builds the documentation as HTML in site/, and packs it. Every warning is an error.
# ./quickstart docs installs the tools.

SITE_WORK = $(abs_builddir)/site.work
SITE_ARCHIVE = $(PACKAGE)-docs-$(VERSION)

# Reads a Doxyfile from standard input, and writes the XML for Sphinx to the directory of $$language.
DOXYGEN_XML = { cat && printf '%s\n' GENERATE_XML=YES GENERATE_HTML=NO GENERATE_LATEX=NO \
	WARN_AS_ERROR=FAIL_ON_WARNINGS "OUTPUT_DIRECTORY=$(SITE_WORK)/$$language"; } | doxygen -

site: all
	@test -n '$(CARGO)' && test $(HAVE_PYTHON_BINDING) = yes || \
		{ echo "the site needs the bindings for Python and Rust: run ./quickstart docs" >&2; exit 1; }
	rm -rf site $(SITE_WORK) && $(MKDIR_P) $(SITE_WORK)
	cd $(srcdir)/libbus && language=c && cat ../docs/site/Doxyfile | $(DOXYGEN_XML)
	cd $(srcdir)/bindings/cpp && language=cpp && cat Doxyfile | $(DOXYGEN_XML)
	PATH="`dirname $(CARGO)`:$$PATH" PKG_CONFIG_PATH=$(abs_builddir) RUSTDOCFLAGS=-Dwarnings \
		$(CARGO) doc --quiet --frozen --no-deps --lib --target-dir $(SITE_WORK)/rust \
		--manifest-path $(srcdir)/bindings/rust/Cargo.toml
	SITE_WORK=$(SITE_WORK) PYTHONPATH=$(abs_builddir)/bindings/python PYTHONDONTWRITEBYTECODE=1 \
		sphinx-build -j auto -q -W --keep-going -D html_title='$(PACKAGE_STRING)' \
		-c $(srcdir)/docs/site -d $(SITE_WORK)/sphinx $(srcdir) site
	cp -RL $(SITE_WORK)/rust/doc site/rust
## The crate's first page is its README, whose links name Markdown files. The page of the settings
## loads a script that rustdoc does not write.
	$(SED) -i 's/\(href="[./]*docs\/[^"#]*\)\.md/\1.html/g' site/rust/shmbus/index.html
	touch site/rust/sidebar-items.js
	cp site/README.html site/index.html
	tar --owner=0 --group=0 --mode=a+rX --sort=name --transform 's/^site/$(SITE_ARCHIVE)/' \
		-czf $(SITE_ARCHIVE).tar.gz site
PHONY += site
CLEANFILES += $(SITE_ARCHIVE).tar.gz
