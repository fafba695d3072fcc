# SPDX-License-Identifier: Apache-2.0
# System tests of libbus, which also run with --disable-daemon.

CLIENT_TESTS = \
	tests/system/client/checkers.py \
	tests/system/client/embedding.py \
	tests/system/client/handles.py \
	tests/system/client/isolation.py \
	tests/system/client/latest.py \
	tests/system/client/many_partitions.py \
	tests/system/client/outputs/outputs.py \
	tests/system/client/process_state.py \
	tests/system/client/producer_api.py \
	tests/system/client/queues.py \
	tests/system/client/realtime.py \
	tests/system/client/reqrep.py \
	tests/system/client/scripted/log_messages.py \
	tests/system/client/scripted/stopped_busd.py \
	tests/system/client/services.py \
	tests/system/client/streams.py \
	tests/system/client/transactions.py
TESTS += $(CLIENT_TESTS)
EXTRA_DIST += $(CLIENT_TESTS) tests/system/client/checkers.c tests/system/client/realtime.c

check_PROGRAMS += tests/system/client/handles
tests_system_client_handles_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_client_handles_LDADD = libbus.la
tests_system_client_handles_SOURCES = tests/system/client/handles.c

check_PROGRAMS += tests/system/client/outputs/outputs
tests_system_client_outputs_outputs_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_client_outputs_outputs_LDADD = libbus.la
tests_system_client_outputs_outputs_SOURCES = tests/system/client/outputs/outputs.c
EXTRA_DIST += tests/system/client/outputs/plugin_host.c

check_PROGRAMS += tests/system/client/host
tests_system_client_host_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_client_host_LDADD = libbus.la
tests_system_client_host_SOURCES = tests/system/client/host.c

check_PROGRAMS += tests/system/client/latest
tests_system_client_latest_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_client_latest_LDADD = libbus.la
tests_system_client_latest_SOURCES = tests/system/client/latest.c

check_PROGRAMS += tests/system/client/many_partitions
tests_system_client_many_partitions_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_client_many_partitions_LDADD = libbus.la
tests_system_client_many_partitions_SOURCES = tests/system/client/many_partitions.c

check_PROGRAMS += tests/system/client/producer_api
tests_system_client_producer_api_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_client_producer_api_LDADD = libbus.la
tests_system_client_producer_api_SOURCES = tests/system/client/producer_api.c

check_PROGRAMS += tests/system/client/queues
tests_system_client_queues_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_client_queues_LDADD = libbus.la
tests_system_client_queues_SOURCES = tests/system/client/queues.c

check_PROGRAMS += tests/system/client/reqrep
tests_system_client_reqrep_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_client_reqrep_LDADD = libbus.la
tests_system_client_reqrep_SOURCES = tests/system/client/reqrep.c tests/system/client/reqrep.h \
	tests/system/client/reqrep_replies.c

check_PROGRAMS += tests/system/client/scripted/program
tests_system_client_scripted_program_LDADD = libbus.la
tests_system_client_scripted_program_SOURCES = tests/system/client/scripted/program.c
EXTRA_DIST += tests/system/client/scripted/scripted_client.py

check_PROGRAMS += tests/system/client/streams
tests_system_client_streams_LDADD = libbus.la
tests_system_client_streams_SOURCES = tests/system/client/streams.c

check_PROGRAMS += tests/system/client/transactions
tests_system_client_transactions_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_client_transactions_LDADD = libbus.la
tests_system_client_transactions_SOURCES = tests/system/client/transactions.c

check_PROGRAMS += tests/system/lib/worker
tests_system_lib_worker_LDADD = $(LIBBUS_LAYERS)
tests_system_lib_worker_SOURCES = tests/system/lib/worker.c
