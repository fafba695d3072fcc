# SPDX-License-Identifier: Apache-2.0
# The manual pages and the sample busd.conf. man/mangen.c fills the tables of each NAME.in.

DAEMON_PAGES = \
	man/busctl.1 \
	man/busd.8 \
	man/busd.conf.5 \
	man/libbus.3 \
	man/shmbus-definitions.5 \
	man/shmbus-format.7 \
	man/shmbus-kafka.7 \
	man/shmbus-metrics.7
MAN_PAGES = $(DAEMON_PAGES) man/shmbus-forward.1 man/shmbus-mosquitto.8
if WITH_DAEMON
man_MANS = $(DAEMON_PAGES)
doc_DATA = man/busd.conf
else
man_MANS = man/libbus.3
endif
if HAVE_RDKAFKA
man_MANS += man/shmbus-forward.1
endif
if WITH_MOSQUITTO
man_MANS += man/shmbus-mosquitto.8
endif
MAN_INPUTS = $(MAN_PAGES:=.in) man/busd.conf.in

# mangen runs on the build machine, so it cannot use the objects of a cross build.
MANGEN_INPUTS = man/mangen.c libbus/protocol/messages.c libbus/text/units.c \
	busd/config/broker.def busd/config/group.def busd/config/topic.def busd/metrics/metrics.def \
	busd/api/status/health.def libbus/bus/errors.def man/options.def \
	libbus/client/client.def libbus/protocol/apis.h libbus/protocol/schema.h libbus/text/units.h
man/mangen: $(MANGEN_INPUTS) $(BUILT_SOURCES)
	$(AM_V_CC)$(MKDIR_P) man && $(CC_FOR_BUILD) $(AM_CPPFLAGS) -std=c23 $(CFLAGS_FOR_BUILD) -o $@ \
		$(srcdir)/man/mangen.c libbus/protocol/messages.c $(srcdir)/libbus/text/units.c

$(MAN_PAGES) man/busd.conf: man/mangen $(MAN_INPUTS) Makefile
	$(AM_V_GEN)$(MKDIR_P) man && \
	man/mangen $(srcdir)/$@.in >$@.tables && $(SUBSTITUTE) $@.tables >$@.made && \
	mv $@.made $@ && rm -f $@.tables
CLEANFILES += $(MAN_PAGES) man/busd.conf man/mangen
EXTRA_DIST += $(MAN_INPUTS) man/mangen.c man/options.def

# Two generated things are committed: the options of busctl, because a cross build cannot run its
# --help, and the manuals as Markdown, so that they can be read before a build.
update-reference: $(BUILT_SOURCES)
	$(MAKE) $(AM_MAKEFLAGS) tools/busctl/busctl
	$(PYTHON) -B $(srcdir)/man/options.py . >options.made && mv options.made $(srcdir)/man/options.def
	$(MAKE) $(AM_MAKEFLAGS) man/mangen
	$(PYTHON) -B $(srcdir)/man/reference.py . $(srcdir)/docs/reference
PHONY += update-reference
EXTRA_DIST += man/options.py man/reference.py man/to_markdown.py
