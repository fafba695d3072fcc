# SPDX-License-Identifier: Apache-2.0
# Which tests run together. The local.mk of each directory adds its tests to TESTS, and Makefile.am
# has the rules that run them.

# ---- the quick tests ----------------------------------------------------------------------------

# `make check-quick` covers each subject once, in about four minutes, and needs no root. The longest
# tests come first.
QUICK_TESTS = \
	tests/unit/unit \
	tests/sim/sim \
	tests/system/fault/kill_daemon.py \
	tests/system/group/groups.py \
	tests/system/storage/compaction.py \
	tests/interop/kcat.py \
	tests/system/cluster/demo.py \
	tests/system/cluster/admin.py \
	tests/system/http/server.py \
	tests/system/storage/idempotence.py \
	tests/system/network/tls.py \
	tests/torture/torture \
	tests/system/guides/tutorials.py \
	tests/system/client/producer_api.py \
	tests/system/daemon/admin.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_security.py \
	tests/interop/wire_topics.py \
	tests/interop/wire_txn.py \
	tests/fuzz/run.sh \
	$(PYTHON_TESTS) \
	$(LINTS)

check-quick:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(QUICK_TESTS)'

# ---- the tests without direct access ------------------------------------------------------------

# A program with its own user or in a container sends its records through busd. So the tests of each
# pattern run a second time in that way: NAME.no-direct runs NAME.py with SHMBUS_DIRECT=no.
NO_DIRECT_TESTS = \
	bindings/python/tests/output/test_progress.no-direct \
	bindings/python/tests/pubsub/test_flow.no-direct \
	bindings/python/tests/pubsub/test_pubsub.no-direct \
	bindings/python/tests/test_asyncio.no-direct \
	bindings/python/tests/test_close.no-direct \
	bindings/python/tests/test_consumer.no-direct \
	bindings/python/tests/test_fork.no-direct \
	bindings/python/tests/test_lock.no-direct \
	bindings/python/tests/test_polls.no-direct \
	bindings/python/tests/test_producer.no-direct \
	bindings/python/tests/test_queue.no-direct \
	bindings/python/tests/test_reqrep.no-direct \
	bindings/python/tests/test_schedule.no-direct \
	bindings/python/tests/test_table.no-direct \
	bindings/python/tests/test_transaction.no-direct \
	tests/system/client/producer_api.no-direct \
	tests/system/client/reqrep.no-direct
SLOW_NO_DIRECT_TESTS = \
	tests/system/service/take_page.no-direct \
	bindings/python/tests/test_exit.no-direct \
	bindings/python/tests/test_loops.no-direct \
	bindings/python/tests/test_run.no-direct \
	tests/bindings/examples.no-direct \
	tests/bindings/shop.no-direct \
	tests/bindings/web.no-direct \
	tests/system/client/latest.no-direct \
	tests/system/client/queues.no-direct \
	tests/system/client/services.no-direct \
	tests/system/client/transactions.no-direct
if WITH_DAEMON
SLOW_NO_DIRECT_TESTS += \
	tests/system/guides/how_to_guides.no-direct \
	tests/system/guides/publish_subscribe.no-direct \
	tests/system/guides/shop_tutorial.no-direct \
	tests/system/guides/tutorials.no-direct \
	tests/system/table/atomic.no-direct \
	tests/system/table/commands.no-direct \
	tests/system/table/locks.no-direct \
	tests/system/table/rules.no-direct
endif
TESTS += $(NO_DIRECT_TESTS) $(SLOW_NO_DIRECT_TESTS)
CLEANFILES += $(NO_DIRECT_TESTS) $(SLOW_NO_DIRECT_TESTS)

.py.no-direct:
	$(AM_V_GEN)$(MKDIR_P) $(@D) && printf '%s\n' '#!/bin/sh' 'export SHMBUS_DIRECT=no' \
		'exec "$$PYTHON" "$$top_srcdir/tests/lib/run_pytest.py" "$$top_srcdir/$(@:.no-direct=.py)"' \
		>$@ && chmod +x $@

# ---- the other tests ----------------------------------------------------------------------------

# `make check-suites` runs the tests that are neither quick nor slow, so it includes a new test.
# Before a test becomes a slow one, try to move its rounds to SHMBUS_ROUNDS.
SLOW_TESTS = \
	tests/bindings/newest_python.py \
	tests/system/forward/slow_link.py \
	tests/interop/kafka_clients.py \
	tests/system/cli/slow_reader.py \
	tests/system/fault/kill_steps.py \
	tests/system/forward/incidents.py \
	tests/system/forward/long_faults.py \
	tests/packages/week.py \
	tests/system/fault/hostile_fields.py \
	tests/packages/image.py \
	tests/bindings/examples.py \
	tests/bindings/frameworks/celery_current.py \
	tests/bindings/frameworks/celery_workers.py \
	tests/bindings/frameworks/django_workers.py \
	tests/system/forward/faults.py \
	tests/system/cluster/faults.py \
	tests/system/table/coordination.py \
	tests/system/network/tcp_listener.py \
	tests/system/forward/rules.py \
	tests/interop/fail_over/applications.py \
	tests/system/daemon/installed.py \
	tests/interop/segment_read.py \
	tests/system/fault/single_step \
	tests/system/fault/hostile.py \
	tests/interop/wire_bad_data.py \
	tests/system/fault/compaction_faults.py \
	tests/system/cluster/life_cycle.py \
	$(SLOW_NO_DIRECT_TESTS)

# These start first, so that no core is idle at the end. The summary of a run lists the candidates.
LONG_TESTS = \
	tests/bindings/cpp.py \
	tests/system/fault/disk_full.py \
	tests/bindings/careless.py \
	tests/system/network/fairness.py \
	tests/bindings/rust.py \
	tests/system/fault/corruption.py \
	tests/system/fault/stored_state.py \
	tests/system/fault/missing_files.py \
	tests/system/cluster/faulty_broker.py \
	tests/system/fault/lost_markers.py

SELECT_TESTS = $(BASH) $(srcdir)/tests/lib/select.sh '$(TESTS)' '$(SLOW_TESTS) $(LONG_TESTS)'

check-all:
	exec $(MAKE) $(AM_MAKEFLAGS) check TESTS="$$($(SELECT_TESTS) '')"

# CI runs the linters beside these tests, which leave a core idle at times.
check-suites:
	exec $(MAKE) $(AM_MAKEFLAGS) check \
		TESTS="$(BESIDE_SUITES) $$($(SELECT_TESTS) '$(QUICK_TESTS) $(SLOW_TESTS)')"

check-slow:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(SLOW_TESTS)'

# ---- sanitizers ---------------------------------------------------------------------------------

# tests/sanitizers.sh runs these tests in separate builds, the longest first, and builds only the
# programs that they need. AddressSanitizer covers malformed input, and ThreadSanitizer the threads
# and shared memory.
SANITIZED_CLIENT_TESTS = \
	tests/system/client/queues.py \
	tests/system/client/transactions.py \
	tests/system/client/handles.py \
	tests/system/client/outputs/outputs.py \
	tests/system/client/reqrep.py \
	tests/system/service/take_page.py \
	tests/system/client/isolation.py \
	tests/system/table/rules.py \
	tests/system/client/latest.py
ASAN_TESTS = \
	tests/unit/short.sh \
	tests/unit/links/links \
	tests/system/fault/hostile_fields.py \
	tests/system/fault/hostile.py \
	tests/system/cluster/replication.py \
	tests/interop/wire_share.py \
	tests/interop/wire_share_cluster.py \
	tests/interop/wire_txn.py \
	tests/interop/wire_bad_data.py \
	tests/interop/wire_cluster.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_read.py \
	tests/interop/wire_security.py \
	tests/interop/wire_topics.py \
	tests/fuzz/run.sh
ASAN_SLOW_TESTS = \
	tests/unit/long.sh \
	tests/system/cli/export.py \
	tests/system/forward/errors.py \
	tests/system/forward/records.py \
	$(SANITIZED_CLIENT_TESTS)
TSAN_TESTS = \
	tests/unit/short.sh \
	tests/system/cluster/replication.py \
	tests/system/client/embedding.py \
	tests/system/group/members.py \
	tests/system/fault/kill_daemon.py \
	$(SANITIZED_CLIENT_TESTS)
SANITIZER_NEEDS = \
	tests/system/client/latest \
	tests/system/client/queues \
	tests/system/client/handles \
	tests/system/client/outputs/outputs \
	tests/system/client/reqrep \
	tests/system/service/service_client \
	tests/system/client/transactions \
	tests/system/table/table_client \
	tests/system/lib/member \
	tests/system/lib/worker \
	tests/unit/unit
ASAN_NEEDS = $(SANITIZER_NEEDS) tests/system/fault/hostile tests/unit/links/links $(FUZZERS)
TSAN_NEEDS = $(SANITIZER_NEEDS) tests/system/client/host
FUZZ_TESTS = tests/fuzz/run.sh
FUZZ_NEEDS = $(FUZZERS)
EXTRA_DIST += tests/sanitizers.sh

# In a build with a sanitizer, runs every test that can run under it.
if WITH_TSAN
SANITIZER = tsan
else
SANITIZER = asan
endif
check-sanitizable:
	omitted=$$($(AWK) '$$1 ~ /$(SANITIZER)/ { print $$2 }' $(srcdir)/tests/lib/unsanitized) && \
	exec $(MAKE) $(AM_MAKEFLAGS) check TESTS="$$($(SELECT_TESTS) "$(LINTS) $$omitted")"
