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
	tools/forward/bookmarks.c \
	tools/forward/bookmarks.h \
	tools/forward/channel.c \
	tools/forward/channel.h \
	tools/forward/ends.h \
	tools/forward/kafka.c \
	tools/forward/kafka.h \
	tools/forward/link.c \
	tools/forward/link.h \
	tools/forward/local.c \
	tools/forward/local.h \
	tools/forward/local_sink.c \
	tools/forward/local_source.c \
	tools/forward/main.c \
	tools/forward/partition.c \
	tools/forward/partition.h \
	tools/forward/remote.c \
	tools/forward/remote.h \
	tools/forward/remote_log.c \
	tools/forward/remote_log.h \
	tools/forward/remote_sink.c \
	tools/forward/remote_source.c \
	tools/forward/session.c \
	tools/forward/session.h \
	tools/forward/status.c \
	tools/forward/status.h \
	tools/forward/store.c \
	tools/forward/store.h \
	tools/forward/topics.c \
	tools/forward/topics.h \
	tools/forward/verifier.c \
	tools/forward/verifier.h

tools/forward/shmbus-forward@.service: tools/forward/service.in Makefile
	$(AM_V_GEN)$(MKDIR_P) tools/forward && \
	$(SUBSTITUTE) -e 's,[@]FORWARD[@],$(bindir)/'`echo shmbus-forward | $(SED) '$(transform)'`, \
		$(srcdir)/tools/forward/service.in >$@.made && mv $@.made $@
CLEANFILES += tools/forward/shmbus-forward@.service
EXTRA_DIST += tools/forward/service.in tools/forward/shmbus-forward.conf
