# SPDX-License-Identifier: Apache-2.0
# Tests with Kafka clients, and with independent implementations of the protocol and file formats.

INTEROP_TESTS = \
	tests/interop/consumer_protocol.py \
	tests/interop/fail_over/applications.py \
	tests/interop/fail_over/responses.py \
	tests/interop/fail_over/retries.py \
	tests/interop/follower_fetch.py \
	tests/interop/kafka_clients.py \
	tests/interop/kcat.py \
	tests/interop/mcap/library.py \
	tests/interop/meta_read.py \
	tests/interop/mixed_groups.py \
	tests/interop/path_equality.py \
	tests/interop/pinned.py \
	tests/interop/segment_read.py \
	tests/interop/txn/chain.py \
	tests/interop/txn/recovery.py \
	tests/interop/txn_clients.py \
	tests/interop/unsupported.py \
	tests/interop/wire_bad_data.py \
	tests/interop/wire_cluster.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_layout.py \
	tests/interop/wire_read.py \
	tests/interop/wire_security.py \
	tests/interop/wire_share.py \
	tests/interop/wire_share_cluster.py \
	tests/interop/wire_topics.py \
	tests/interop/wire_txn.py
TESTS += $(INTEROP_TESTS)
EXTRA_DIST += $(INTEROP_TESTS)

check_PROGRAMS += tests/interop/txn/transformer
tests_interop_txn_transformer_LDADD = libbus.la
tests_interop_txn_transformer_SOURCES = tests/interop/txn/transformer.c

# Not the whole directory clients: make dist would add node_modules from the build directory.
EXTRA_DIST += \
	tests/interop/clients/JOBS.md \
	tests/interop/clients/conda-packages \
	tests/interop/clients/confluent.py \
	tests/interop/clients/debian-packages \
	tests/interop/clients/job.js \
	tests/interop/clients/job.py \
	tests/interop/clients/kafka_python.py \
	tests/interop/clients/kafkajs.js \
	tests/interop/clients/package-lock.json \
	tests/interop/clients/package.json \
	tests/interop/clients/platformatic.js \
	tests/interop/clients/rdkafka.js \
	tests/interop/jobs.py \
	tests/interop/kafka_bus.py \
	tests/interop/mcap/library.js \
	tests/interop/meta_reader.py \
	tests/interop/reader.py \
	tests/interop/wire_client
