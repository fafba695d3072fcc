# SPDX-License-Identifier: Apache-2.0
# Benchmarks; README.md says how to run them.

EXTRA_DIST += \
	tests/bench/README.md \
	tests/bench/bench_scheduled.py \
	tests/bench/bench_start.py \
	tests/bench/compare/cases.py \
	tests/bench/compare/client.py \
	tests/bench/compare/commands.py \
	tests/bench/compare/device.py \
	tests/bench/compare/plots.py \
	tests/bench/compare/processes.py \
	tests/bench/compare/pubsub.py \
	tests/bench/compare/report.py \
	tests/bench/compare/run.py \
	tests/bench/compare/worker.js

# Only `./quickstart bench` installs the libraries of these programs.
EXTRA_PROGRAMS = tests/bench/compare/client tests/bench/compare/device
# iceoryx has no file for pkg-config, and its headers are in a directory named after its version.
tests_bench_compare_client_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests -isystem /usr/include/iceoryx/v2*
tests_bench_compare_client_LDADD = libbus.la -lhiredis -liceoryx_binding_c -lnats -lrdkafka \
	-lsystemd -lzmq
tests_bench_compare_client_SOURCES = \
	tests/bench/compare/client.c \
	tests/bench/compare/dbus.c \
	tests/bench/compare/file.c \
	tests/bench/compare/iceoryx.c \
	tests/bench/compare/kafka.c \
	tests/bench/compare/nats.c \
	tests/bench/compare/redis.c \
	tests/bench/compare/shmbus.c \
	tests/bench/compare/systems.h \
	tests/bench/compare/zeromq.c
tests_bench_compare_device_CPPFLAGS = $(tests_bench_compare_client_CPPFLAGS)
tests_bench_compare_device_LDADD = libbus.la -lhiredis -liceoryx_binding_c -lzmq
tests_bench_compare_device_SOURCES = \
	tests/bench/compare/device.c \
	tests/bench/compare/device.h \
	tests/bench/compare/device_systems.c
