# SPDX-License-Identifier: Apache-2.0
# shmbus-forward. It needs librdkafka, but nothing of busd, so --disable-daemon builds it too.

if HAVE_RDKAFKA
bin_PROGRAMS += tools/forward/shmbus-forward
if WITH_SYSTEMD_UNIT
forwardunitdir = $(systemdsystemunitdir)
forwardunit_DATA = tools/forward/shmbus-forward@.service
endif
if WITH_SYSUSERS
sysusers_DATA = tools/forward/shmbus-forward.conf
endif
endif

tools_forward_shmbus_forward_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tools $(RDKAFKA_CFLAGS)
tools_forward_shmbus_forward_LDADD = $(LIBBUS_LAYERS) $(RDKAFKA_LIBS)
tools_forward_shmbus_forward_SOURCES = \
	tools/forward/inbound.c \
	tools/forward/inbound.h \
	tools/forward/link.c \
	tools/forward/link.h \
	tools/forward/main.c \
	tools/forward/outbound.c \
	tools/forward/outbound.h \
	tools/forward/remote.c \
	tools/forward/remote.h \
	tools/forward/source.c \
	tools/forward/source.h

tools/forward/shmbus-forward@.service: tools/forward/service.in Makefile
	$(AM_V_GEN)$(MKDIR_P) tools/forward && \
	$(SUBSTITUTE) -e 's,[@]FORWARD[@],$(bindir)/'`echo shmbus-forward | $(SED) '$(transform)'`, \
		$(srcdir)/tools/forward/service.in >$@.made && mv $@.made $@
CLEANFILES += tools/forward/shmbus-forward@.service
EXTRA_DIST += tools/forward/service.in tools/forward/shmbus-forward.conf
