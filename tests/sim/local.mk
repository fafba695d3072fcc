# SPDX-License-Identifier: Apache-2.0
# The simulator: state machines under a simulated clock, network and disk. See main.c.

check_PROGRAMS += tests/sim/sim
TESTS += tests/sim/sim
tests_sim_sim_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_sim_sim_LDADD = $(BUSD_LAYERS)
tests_sim_sim_SOURCES = \
	libbus/producer/append_outcome.c \
	tests/sim/ages.c \
	tests/sim/cluster/broker.c \
	tests/sim/cluster/checks.c \
	tests/sim/cluster/clients.c \
	tests/sim/cluster/cluster.c \
	tests/sim/cluster/cluster.h \
	tests/sim/cluster/follower.c \
	tests/sim/cluster/leader.c \
	tests/sim/cluster/log.c \
	tests/sim/cluster/members.c \
	tests/sim/cluster/moves.c \
	tests/sim/cluster/network.c \
	tests/sim/cluster/replica.c \
	tests/sim/group_client.c \
	tests/sim/group_sim.h \
	tests/sim/group_watch.c \
	tests/sim/groups.c \
	tests/sim/main.c \
	tests/sim/producers.c \
	tests/sim/sim.h
EXTRA_DIST += tests/sim/planted_bugs.sh tests/sim/seeds tests/sim/short.sh

# Part of `make soak`. A planted bug may leave a variable unused, hence -w.
planted-bugs: $(BUILT_SOURCES)
	$(MAKE) $(AM_MAKEFLAGS) tests/sim/sim
	COMPILE='$(CC) $(DEFS) $(DEFAULT_INCLUDES) $(AM_CPPFLAGS) $(CPPFLAGS) $(libbusd_la_CFLAGS) $(CFLAGS) -w' \
	LINK='$(LIBTOOL) --silent --tag=CC --mode=link $(CC) $(AM_CFLAGS) $(CFLAGS) $(AM_LDFLAGS) $(LDFLAGS)' \
	INPUTS='$(tests_sim_sim_OBJECTS) $(tests_sim_sim_LDADD) $(LIBS)' \
	$(BASH) $(srcdir)/tests/sim/planted_bugs.sh $(srcdir)
.PHONY: planted-bugs
