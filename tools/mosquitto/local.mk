# SPDX-License-Identifier: Apache-2.0
# The plug-in for Mosquitto. It needs nothing of busd, so --disable-daemon builds it too.

if WITH_MOSQUITTO
mosquittoexecdir = $(libdir)
mosquittoexec_LTLIBRARIES = tools/mosquitto/shmbus_mosquitto.la
endif

tools_mosquitto_shmbus_mosquitto_la_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tools \
	$(MOSQUITTO_CPPFLAGS) $(LIBMOSQUITTO_CFLAGS)
# Not every Mosquitto exports the functions that read properties, so they come from libmosquitto.
tools_mosquitto_shmbus_mosquitto_la_LIBADD = $(LIBBUS_LAYERS) $(LIBMOSQUITTO_LIBS)
# As with libbus.so, dlclose() must not unmap the code.
tools_mosquitto_shmbus_mosquitto_la_LDFLAGS = $(AM_LDFLAGS) -module -shared -avoid-version \
	-export-symbols-regex '^mosquitto_plugin_' -Wl,-z,nodelete
tools_mosquitto_shmbus_mosquitto_la_SOURCES = \
	tools/mosquitto/api.h \
	tools/mosquitto/cutoff.c \
	tools/mosquitto/cutoff.h \
	tools/mosquitto/message.c \
	tools/mosquitto/message.h \
	tools/mosquitto/options.c \
	tools/mosquitto/options.h \
	tools/mosquitto/plugin.c \
	tools/mosquitto/publisher.c \
	tools/mosquitto/publisher.h \
	tools/mosquitto/report.c \
	tools/mosquitto/report.h \
	tools/mosquitto/source.c \
	tools/mosquitto/source.h \
	tools/mosquitto/status.c \
	tools/mosquitto/status.h \
	tools/mosquitto/store.c \
	tools/mosquitto/store.h \
	tools/mosquitto/target.c \
	tools/mosquitto/target.h \
	tools/mosquitto/task.c \
	tools/mosquitto/task.h
