# SPDX-License-Identifier: Apache-2.0
# The simulator: state machines and whole brokers under a simulated clock, network and disk.

check_PROGRAMS += tests/sim/sim
TESTS += tests/sim/sim
tests_sim_sim_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_sim_sim_CFLAGS = $(AM_CFLAGS) $(LMDB_CFLAGS)
tests_sim_sim_LDFLAGS = $(AM_LDFLAGS) \
	-Wl,--wrap=clock_gettime,--wrap=nanosleep,--wrap=poll,--wrap=sched_yield,--wrap=getrandom \
	-Wl,--wrap=stat,--wrap=fstat,--wrap=statx,--wrap=shm_boot_id,--wrap=shm_dir_open \
	-Wl,--wrap=fdatasync,--wrap=fsync,--wrap=syncfs,--wrap=fallocate,--wrap=statvfs \
	-Wl,--wrap=mdb_txn_commit,--wrap=quorum_new,--wrap=peer_call_start,--wrap=txn_init_producer \
	-Wl,--wrap=share_epochs_truncate \
	-Wl,--wrap=pthread_mutex_lock,--wrap=pthread_mutex_trylock,--wrap=pthread_mutex_unlock \
	-Wl,--wrap=pthread_mutex_destroy,--wrap=log_open,--wrap=log_verify_tail,--wrap=log_rebuild \
	-Wl,--wrap=log_clear_loss,--wrap=controller_count_restart,--wrap=generation_roll \
	-Wl,--wrap=log_evict,--wrap=log_truncate,--wrap=log_restart_at,--wrap=controller_save \
	-Wl,--wrap=request_client_boot,--wrap=log_append \
	-Wl,--wrap=client_log,--wrap=conn_call,--wrap=conn_is_connected,--wrap=local_broker_is_full \
	-Wl,--wrap=router_call_leader,--wrap=router_check_leader,--wrap=router_wait_ms \
	-Wl,--wrap=service_measure_skew
tests_sim_sim_LDADD = libclient.la $(BUSD_LAYERS)
tests_sim_sim_SOURCES = \
	tests/sim/cluster/bad_host/bad_host.c \
	tests/sim/cluster/bad_host/clocks.c \
	tests/sim/cluster/bad_host/corruption.c \
	tests/sim/cluster/bad_host/corruption.h \
	tests/sim/cluster/bad_host/crashes.c \
	tests/sim/cluster/bad_host/disks.c \
	tests/sim/cluster/bad_host/fault.h \
	tests/sim/cluster/bad_host/links.c \
	tests/sim/cluster/bad_host/lost_records.c \
	tests/sim/cluster/bad_host/promise.c \
	tests/sim/cluster/bad_host/promise.h \
	tests/sim/cluster/bad_host/rollbacks.c \
	tests/sim/cluster/bad_host/slowness.c \
	tests/sim/cluster/bad_host/stalls.c \
	tests/sim/cluster/busd.c \
	tests/sim/cluster/busd.h \
	tests/sim/cluster/checks/history.c \
	tests/sim/cluster/checks/history.h \
	tests/sim/cluster/checks/loop.c \
	tests/sim/cluster/checks/loop.h \
	tests/sim/cluster/checks/metadata.c \
	tests/sim/cluster/checks/metadata.h \
	tests/sim/cluster/clients/blocking_calls.c \
	tests/sim/cluster/clients/blocking_calls.h \
	tests/sim/cluster/clients/client.h \
	tests/sim/cluster/clients/connection.c \
	tests/sim/cluster/clients/connection.h \
	tests/sim/cluster/clients/consumer.c \
	tests/sim/cluster/clients/counter.c \
	tests/sim/cluster/clients/direct_writer.c \
	tests/sim/cluster/clients/group.c \
	tests/sim/cluster/clients/libbus_wrappers.c \
	tests/sim/cluster/clients/producer.c \
	tests/sim/cluster/cluster.c \
	tests/sim/cluster/cluster.h \
	tests/sim/cluster/consumer_group/application.c \
	tests/sim/cluster/consumer_group/application.h \
	tests/sim/cluster/consumer_group/checks.c \
	tests/sim/cluster/consumer_group/checks.h \
	tests/sim/cluster/consumer_group/classic.c \
	tests/sim/cluster/consumer_group/consumer_group.c \
	tests/sim/cluster/consumer_group/consumer_group.h \
	tests/sim/cluster/consumer_group/entries.c \
	tests/sim/cluster/consumer_group/entries.h \
	tests/sim/cluster/consumer_group/kafka.c \
	tests/sim/cluster/consumer_group/libbus.c \
	tests/sim/cluster/consumer_group/member.c \
	tests/sim/cluster/consumer_group/member.h \
	tests/sim/cluster/consumer_group/offsets.c \
	tests/sim/cluster/consumer_group/partitions.c \
	tests/sim/cluster/consumer_group/partitions.h \
	tests/sim/cluster/faults.c \
	tests/sim/cluster/faults.h \
	tests/sim/cluster/machine/disk.c \
	tests/sim/cluster/machine/disk.h \
	tests/sim/cluster/machine/host.c \
	tests/sim/cluster/machine/host.h \
	tests/sim/cluster/machine/network.c \
	tests/sim/cluster/machine/network.h \
	tests/sim/cluster/machine/threads.c \
	tests/sim/cluster/machine/threads.h \
	tests/sim/cluster/mixed/faults.c \
	tests/sim/cluster/mixed/faults.h \
	tests/sim/cluster/mixed/mixed.c \
	tests/sim/cluster/operator/members.c \
	tests/sim/cluster/operator/members.h \
	tests/sim/cluster/operator/operator.c \
	tests/sim/cluster/operator/operator.h \
	tests/sim/cluster/operator/proposal.c \
	tests/sim/cluster/operator/proposal.h \
	tests/sim/cluster/operator/topics.c \
	tests/sim/cluster/operator/topics.h \
	tests/sim/cluster/run.c \
	tests/sim/cluster/run.h \
	tests/sim/cluster/share_group/admin.c \
	tests/sim/cluster/share_group/admin.h \
	tests/sim/cluster/share_group/calls.c \
	tests/sim/cluster/share_group/calls.h \
	tests/sim/cluster/share_group/lone_service.c \
	tests/sim/cluster/share_group/plan.h \
	tests/sim/cluster/share_group/private_reply.c \
	tests/sim/cluster/share_group/queue.c \
	tests/sim/cluster/share_group/queue.h \
	tests/sim/cluster/share_group/schedule.c \
	tests/sim/cluster/share_group/schedule.h \
	tests/sim/cluster/share_group/share_group.c \
	tests/sim/cluster/share_group/share_group.h \
	tests/sim/cluster/share_group/take_page.c \
	tests/sim/cluster/share_group/worker.c \
	tests/sim/cluster/share_group/worker.h \
	tests/sim/cluster/solo.c \
	tests/sim/cluster/transaction/calls.c \
	tests/sim/cluster/transaction/calls.h \
	tests/sim/cluster/transaction/ledger.c \
	tests/sim/cluster/transaction/ledger.h \
	tests/sim/cluster/transaction/link.c \
	tests/sim/cluster/transaction/link.h \
	tests/sim/cluster/transaction/logs.c \
	tests/sim/cluster/transaction/logs.h \
	tests/sim/cluster/transaction/member.c \
	tests/sim/cluster/transaction/member.h \
	tests/sim/cluster/transaction/producer.c \
	tests/sim/cluster/transaction/producer.h \
	tests/sim/cluster/transaction/races.c \
	tests/sim/cluster/transaction/reader.c \
	tests/sim/cluster/transaction/reader.h \
	tests/sim/cluster/transaction/transaction.c \
	tests/sim/cluster/transaction/workload.c \
	tests/sim/cluster/transaction/workload.h \
	tests/sim/group_client.c \
	tests/sim/group_sim.h \
	tests/sim/group_watch.c \
	tests/sim/groups.c \
	tests/sim/main.c \
	tests/sim/producers.c \
	tests/sim/share_partition.c \
	tests/sim/sim.h
EXTRA_DIST += tests/sim/planted_bugs.sh tests/sim/seeds

# Part of `make soak-long`. A planted bug may leave a variable unused, hence -w.
planted-bugs: $(BUILT_SOURCES)
	$(MAKE) $(AM_MAKEFLAGS) all-for-check
	$(AM_TESTS_ENVIRONMENT) \
	COMPILE='$(CC) $(DEFS) $(DEFAULT_INCLUDES) $(AM_CPPFLAGS) $(CPPFLAGS) $(libbusd_a_CFLAGS) $(CFLAGS) -w' \
	LINK='$(LIBTOOL) --silent --tag=CC --mode=link $(CC) $(AM_CFLAGS) $(CFLAGS) $(tests_sim_sim_LDFLAGS) $(LDFLAGS)' \
	INPUTS='$(tests_sim_sim_OBJECTS) $(tests_sim_sim_LDADD) $(LIBS)' \
	LIBBUS_LINK='$(LIBTOOL) --silent --tag=CC --mode=link $(CC) $(AM_CFLAGS) $(CFLAGS) $(LDFLAGS)' \
	LIBBUS_INPUTS='$(LIBBUS_LAYERS) $(LIBS)' \
	$(BASH) $(srcdir)/tests/sim/planted_bugs.sh $(srcdir)
PHONY += planted-bugs
