# SPDX-License-Identifier: Apache-2.0
# The manual pages. man/mangen.c fills the tables of each man/NAME.in.

MAN_PAGES = \
	man/busctl.1 \
	man/busd.8 \
	man/busd.conf.5 \
	man/libbus.3 \
	man/shmbus-format.7 \
	man/shmbus-kafka.7
MAN_INPUTS = $(MAN_PAGES:=.in)
man_MANS = $(MAN_PAGES)

noinst_PROGRAMS += man/mangen
man_mangen_LDADD = libprotocol.la libbase.la
man_mangen_SOURCES = man/mangen.c

$(MAN_PAGES): man/mangen$(EXEEXT) $(MAN_INPUTS) Makefile
	$(AM_V_GEN)$(MKDIR_P) man && \
	man/mangen$(EXEEXT) $(srcdir)/$@.in >$@.tables && $(SUBSTITUTE) $@.tables >$@.made && \
	mv $@.made $@ && rm -f $@.tables
CLEANFILES += $(MAN_PAGES)
EXTRA_DIST += $(MAN_INPUTS)
