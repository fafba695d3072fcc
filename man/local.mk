# SPDX-License-Identifier: Apache-2.0
# The manual pages and the sample busd.conf. man/mangen.c fills the tables of each NAME.in.

MAN_PAGES = \
	man/busctl.1 \
	man/busd.8 \
	man/busd.conf.5 \
	man/libbus.3 \
	man/shmbus-format.7 \
	man/shmbus-kafka.7 \
	man/shmbus-metrics.7
man_MANS = $(MAN_PAGES)
doc_DATA = man/busd.conf
MAN_INPUTS = $(MAN_PAGES:=.in) man/busd.conf.in

noinst_PROGRAMS += man/mangen
man_mangen_LDADD = libprotocol.la libbase.la
man_mangen_SOURCES = man/mangen.c

$(MAN_PAGES) man/busd.conf: man/mangen$(EXEEXT) $(MAN_INPUTS) Makefile
	$(AM_V_GEN)$(MKDIR_P) man && \
	man/mangen$(EXEEXT) $(srcdir)/$@.in >$@.tables && $(SUBSTITUTE) $@.tables >$@.made && \
	mv $@.made $@ && rm -f $@.tables
CLEANFILES += $(MAN_PAGES) man/busd.conf
EXTRA_DIST += $(MAN_INPUTS)
