# SPDX-License-Identifier: Apache-2.0
# Benchmarks. `make bench-programs` builds them; README.md says how to run them.

BENCHMARKS = \
	tests/bench/bench_baseline \
	tests/bench/bench_clean \
	tests/bench/bench_commit \
	tests/bench/bench_deletion \
	tests/bench/bench_flush \
	tests/bench/bench_groups \
	tests/bench/bench_maintenance \
	tests/bench/bench_offsets \
	tests/bench/bench_record \
	tests/bench/bench_shm \
	tests/bench/bench_terms \
	tests/bench/bench_wake
tests_bench_bench_maintenance_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_maintenance_LDADD = libbus.la libbase.la -lm
tests_bench_bench_maintenance_SOURCES = \
	tests/bench/bench_maintenance.c \
	tests/bench/lib/stall_detector.c \
	tests/bench/lib/stall_detector.h
tests_bench_bench_flush_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_flush_LDADD = libbus.la libbase.la
tests_bench_bench_flush_SOURCES = \
	tests/bench/bench_flush.c \
	tests/bench/lib/results.c \
	tests/bench/lib/results.h
tests_bench_bench_groups_LDADD = libbus.la
tests_bench_bench_groups_SOURCES = tests/bench/bench_groups.c
tests_bench_bench_offsets_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_offsets_LDADD = $(LIBBUSD) $(LIBBUS_LAYERS)
tests_bench_bench_offsets_SOURCES = tests/bench/bench_offsets.c
tests_bench_bench_clean_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_clean_LDADD = $(BUSD_LAYERS)
tests_bench_bench_clean_SOURCES = tests/bench/bench_clean.c
tests_bench_bench_commit_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_commit_LDADD = libbase.la
tests_bench_bench_commit_SOURCES = \
	tests/bench/bench_commit.c \
	tests/bench/lib/results.c \
	tests/bench/lib/results.h
tests_bench_bench_baseline_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_baseline_LDADD = librecord.la libbase.la
tests_bench_bench_baseline_SOURCES = \
	tests/bench/bench_baseline.c \
	tests/bench/lib/results.c \
	tests/bench/lib/results.h
tests_bench_bench_record_LDADD = librecord.la libbase.la
tests_bench_bench_record_SOURCES = tests/bench/bench_record.c
tests_bench_bench_deletion_LDADD = libbus.la libbase.la
tests_bench_bench_deletion_SOURCES = tests/bench/bench_deletion.c
tests_bench_bench_wake_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_wake_LDADD = libbus.la
tests_bench_bench_wake_SOURCES = \
	tests/bench/bench_wake.c \
	tests/bench/lib/results.c \
	tests/bench/lib/results.h
tests_bench_bench_shm_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_shm_LDADD = libshm.la librecord.la libbase.la
tests_bench_bench_shm_SOURCES = \
	tests/bench/bench_shm.c \
	tests/bench/lib/results.c \
	tests/bench/lib/results.h \
	tests/lib/shm_fixture.c \
	tests/lib/shm_fixture.h
tests_bench_bench_terms_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_terms_LDADD = libbase.la
tests_bench_bench_terms_SOURCES = \
	tests/bench/bench_terms.c \
	tests/bench/lib/results.c \
	tests/bench/lib/results.h
if HAVE_RDKAFKA
BENCHMARKS += tests/bench/bench_defaults tests/bench/bench_kafka
endif
tests_bench_bench_defaults_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests $(RDKAFKA_CFLAGS)
tests_bench_bench_defaults_LDADD = libbus.la $(RDKAFKA_LIBS)
tests_bench_bench_defaults_SOURCES = \
	tests/bench/bench_defaults.c \
	tests/bench/lib/results.c \
	tests/bench/lib/results.h
tests_bench_bench_kafka_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests $(RDKAFKA_CFLAGS)
tests_bench_bench_kafka_LDADD = libprotocol.la librecord.la libbase.la $(RDKAFKA_LIBS)
tests_bench_bench_kafka_SOURCES = \
	tests/bench/bench_kafka.c \
	tests/bench/lib/kafka_sink.c \
	tests/bench/lib/kafka_sink.h
EXTRA_DIST += \
	tests/bench/README.md \
	tests/bench/bench_cluster.py \
	tests/bench/bench_export.py \
	tests/bench/bench_mqtt.py \
	tests/bench/bench_partitions.py \
	tests/bench/bench_scheduled.py \
	tests/bench/bench_start.py \
	tests/bench/compare/cases.py \
	tests/bench/compare/client.py \
	tests/bench/compare/plots.py \
	tests/bench/compare/report.py \
	tests/bench/compare/run.py \
	tests/bench/compare/worker.js

# Only `./quickstart bench` installs the libraries of this program, so bench-programs omits it.
EXTRA_PROGRAMS = $(BENCHMARKS) tests/bench/compare/client
tests_bench_compare_client_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_compare_client_LDADD = libbus.la -lhiredis -lnats -lsystemd -lzmq
tests_bench_compare_client_SOURCES = \
	tests/bench/compare/client.c \
	tests/bench/compare/dbus.c \
	tests/bench/compare/file.c \
	tests/bench/compare/nats.c \
	tests/bench/compare/redis.c \
	tests/bench/compare/shmbus.c \
	tests/bench/compare/systems.h \
	tests/bench/compare/zeromq.c

bench-programs: $(BENCHMARKS)
PHONY += bench-programs
