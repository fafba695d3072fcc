# SPDX-License-Identifier: Apache-2.0
# The simulator: state machines under a simulated clock, network and disk. See main.c.

check_PROGRAMS += tests/sim/sim
TESTS += tests/sim/sim
tests_sim_sim_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_sim_sim_LDADD = $(BUSD_LAYERS)
tests_sim_sim_SOURCES = \
	tests/sim/ages.c \
	tests/sim/group_client.c \
	tests/sim/group_sim.h \
	tests/sim/group_watch.c \
	tests/sim/groups.c \
	tests/sim/main.c \
	tests/sim/producers.c \
	tests/sim/sim.h
EXTRA_DIST += tests/sim/seeds
