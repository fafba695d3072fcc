# SPDX-License-Identifier: Apache-2.0
# The one Makefile of shmbus. A block per folder, files in alphabetical order, no wildcards.
# A convenience library per floor; which floor may include which: tests/lint/floors.sh.

ACLOCAL_AMFLAGS = -I m4

AM_CPPFLAGS = -D_GNU_SOURCE -I$(builddir)/libbus -I$(srcdir)/libbus -I$(srcdir)/busd
AM_CFLAGS = -std=c11 -fvisibility=default $(WARN_CFLAGS) $(MODE_CFLAGS)
AM_LDFLAGS = $(MODE_LDFLAGS)

bin_PROGRAMS =
sbin_PROGRAMS =
check_PROGRAMS =
noinst_PROGRAMS =
check_LTLIBRARIES =
noinst_LTLIBRARIES =
lib_LTLIBRARIES =
pkgconfig_DATA = libbus.pc
pkgconfigdir = $(libdir)/pkgconfig
BUILT_SOURCES =
CLEANFILES =
MOSTLYCLEANFILES =
TESTS = tests/sanitizers.sh
EXTRA_DIST = libbus.map LICENSE .clang-format ARCHITECTURE.md NEWS.md README.md

# ---- libbus/bus: the public headers -----------------------------------------------------------

busincludedir = $(includedir)/bus
businclude_HEADERS = \
	libbus/bus/admin.h \
	libbus/bus/bus.h \
	libbus/bus/client.h \
	libbus/bus/consumer.h \
	libbus/bus/errors.def \
	libbus/bus/errors.h \
	libbus/bus/groups.h \
	libbus/bus/producer.h \
	libbus/bus/security.h

# ---- libbus/base: floor 0 ---------------------------------------------------------------------

noinst_LTLIBRARIES += libbase.la
libbase_la_SOURCES = \
	libbus/base/buf.c \
	libbus/base/buf.h \
	libbus/base/bytes.h \
	libbus/base/check.c \
	libbus/base/check.h \
	libbus/base/clock.h \
	libbus/base/cpu.h \
	libbus/base/err.c \
	libbus/base/err.h \
	libbus/base/topic_id.h \
	libbus/base/trace.c \
	libbus/base/trace.h
if WITH_TSAN
libbase_la_SOURCES += tests/lib/tsan.c
endif

# ---- libbus/record: floor 1 -------------------------------------------------------------------

noinst_LTLIBRARIES += librecord.la
librecord_la_SOURCES = \
	libbus/record/batch.c \
	libbus/record/batch.h \
	libbus/record/batch_header.c \
	libbus/record/batch_header.h \
	libbus/record/batch_iter.c \
	libbus/record/batch_iter.h \
	libbus/record/builder.c \
	libbus/record/builder.h \
	libbus/record/codec.c \
	libbus/record/codec.h \
	libbus/record/codec_gzip.c \
	libbus/record/codec_impl.h \
	libbus/record/codec_lz4.c \
	libbus/record/codec_snappy.c \
	libbus/record/codec_zstd.c \
	libbus/record/crc32c.c \
	libbus/record/crc32c.h \
	libbus/record/crc32c_table.c \
	libbus/record/murmur2.c \
	libbus/record/murmur2.h \
	libbus/record/once.h \
	libbus/record/single.c \
	libbus/record/varint.c \
	libbus/record/varint.h
librecord_la_CFLAGS = $(AM_CFLAGS) $(ZSTD_CFLAGS) $(LZ4_CFLAGS) $(SNAPPY_CFLAGS) $(ZLIB_CFLAGS) \
	$(ISAL_CFLAGS)
librecord_la_LIBADD = $(ZSTD_LIBS) $(LZ4_LIBS) $(SNAPPY_LIBS) $(ZLIB_LIBS) $(ISAL_LIBS)

# ---- libbus/protocol: floor 1 -----------------------------------------------------------------

noinst_LTLIBRARIES += libprotocol.la
libprotocol_la_SOURCES = \
	libbus/protocol/apis.c \
	libbus/protocol/apis.h \
	libbus/protocol/arena.c \
	libbus/protocol/arena.h \
	libbus/protocol/frame.c \
	libbus/protocol/frame.h \
	libbus/protocol/frame_reader.c \
	libbus/protocol/schema.h \
	libbus/protocol/uvarint.h \
	libbus/protocol/wire.c \
	libbus/protocol/wire.h \
	libbus/protocol/wire_decode.c \
	libbus/protocol/wire_encode.c \
	libbus/protocol/wire_field.h
nodist_libprotocol_la_SOURCES = libbus/protocol/messages.c libbus/protocol/messages.h
EXTRA_DIST += libbus/protocol/gen.py libbus/protocol/kafka.messages
BUILT_SOURCES += libbus/protocol/messages.h
CLEANFILES += libbus/protocol/messages.c libbus/protocol/messages.h

libbus/protocol/messages.h: libbus/protocol/gen.py libbus/protocol/kafka.messages
	$(AM_V_GEN)$(PYTHON) $(srcdir)/libbus/protocol/gen.py \
		$(srcdir)/libbus/protocol/kafka.messages libbus/protocol

# The same run makes both; this only tells make so, and runs it again when messages.c is gone.
libbus/protocol/messages.c: libbus/protocol/messages.h
	$(AM_V_at)test -f $@ || { rm -f libbus/protocol/messages.h; \
		$(MAKE) $(AM_MAKEFLAGS) libbus/protocol/messages.h; }

# ---- libbus/shm: floor 2 ----------------------------------------------------------------------

noinst_LTLIBRARIES += libshm.la
libshm_la_SOURCES = \
	libbus/shm/append.c \
	libbus/shm/append.h \
	libbus/shm/control.c \
	libbus/shm/control.h \
	libbus/shm/cursor.c \
	libbus/shm/cursor.h \
	libbus/shm/fill.c \
	libbus/shm/fill.h \
	libbus/shm/flush.c \
	libbus/shm/flush.h \
	libbus/shm/guard.c \
	libbus/shm/guard.h \
	libbus/shm/lock.c \
	libbus/shm/lock.h \
	libbus/shm/partition.c \
	libbus/shm/partition.h \
	libbus/shm/segment.c \
	libbus/shm/segment.h \
	libbus/shm/wait.c \
	libbus/shm/wait.h

# ---- libbus/client: floor 3 -------------------------------------------------------------------

noinst_LTLIBRARIES += libclient.la
libclient_la_SOURCES = \
	libbus/client/admin_commits.c \
	libbus/client/admin_commits_set.c \
	libbus/client/admin_acls.c \
	libbus/client/admin_compact.c \
	libbus/client/admin_groups.c \
	libbus/client/admin_settings.c \
	libbus/client/admin_sizes.c \
	libbus/client/admin_topics.c \
	libbus/client/admin_users.c \
	libbus/client/assign.c \
	libbus/client/assign.h \
	libbus/client/assign_wire.c \
	libbus/client/attach.c \
	libbus/client/attach.h \
	libbus/client/autocommit.c \
	libbus/client/autocommit.h \
	libbus/client/bus.c \
	libbus/client/bus.h \
	libbus/client/client.def \
	libbus/client/commit.c \
	libbus/client/commit_choose.c \
	libbus/client/commit_choose.h \
	libbus/client/commit.h \
	libbus/client/commit_find.c \
	libbus/client/commits.h \
	libbus/client/conn.c \
	libbus/client/conn.h \
	libbus/client/conn_dial.c \
	libbus/client/conn_dial.h \
	libbus/client/conn_impl.h \
	libbus/client/conn_io.c \
	libbus/client/consumer.c \
	libbus/client/consumer.h \
	libbus/client/consumer_wait.c \
	libbus/client/consumer_watch.c \
	libbus/client/groups.c \
	libbus/client/groups.h \
	libbus/client/identity.c \
	libbus/client/lane.c \
	libbus/client/lane_flush.c \
	libbus/client/lane_rules.c \
	libbus/client/loan.c \
	libbus/client/mediate.c \
	libbus/client/member.c \
	libbus/client/member.h \
	libbus/client/membership.c \
	libbus/client/membership.h \
	libbus/client/membership_lead.c \
	libbus/client/membership_poll.c \
	libbus/client/membership_take.c \
	libbus/client/metadata.c \
	libbus/client/metadata.h \
	libbus/client/offsets.c \
	libbus/client/offsets.h \
	libbus/client/offsets_many.c \
	libbus/client/parcel.c \
	libbus/client/part.c \
	libbus/client/producer.c \
	libbus/client/producer.h \
	libbus/client/send.c \
	libbus/client/send.h \
	libbus/client/sender.c \
	libbus/client/settings.c \
	libbus/client/settings.h \
	libbus/client/subscribe.c \
	libbus/client/topic.c

# ---- libbus.so: the floors above, seen through libbus.map -------------------------------------

# What programs of ours link: the floors themselves, so that there is one copy of each (of the
# error text of a thread, above all), and not the shared library beside them.
LIBBUS_FLOORS = libclient.la libshm.la libprotocol.la librecord.la libbase.la

lib_LTLIBRARIES += libbus.la
libbus_la_SOURCES =
libbus_la_LIBADD = $(LIBBUS_FLOORS)
libbus_la_LDFLAGS = $(AM_LDFLAGS) -version-info $(LIBBUS_VERSION_INFO) \
	-Wl,--version-script=$(srcdir)/libbus.map
libbus_la_DEPENDENCIES = $(LIBBUS_FLOORS) libbus.map

# ---- busd: floors 3 to 7 ----------------------------------------------------------------------

noinst_LTLIBRARIES += libbusd.la
libbusd_la_CFLAGS = $(AM_CFLAGS) $(LMDB_CFLAGS) $(UV_CFLAGS) $(INIH_CFLAGS) $(OPENSSL_CFLAGS)
libbusd_la_LIBADD = $(LMDB_LIBS) $(UV_LIBS) $(INIH_LIBS) $(OPENSSL_LIBS)
libbusd_la_SOURCES =

# busd/core: floor 3
libbusd_la_SOURCES += \
	busd/core/access.c \
	busd/core/access.h \
	busd/core/acl.c \
	busd/core/acl.h \
	busd/core/acl_ask.c \
	busd/core/acl_order.h \
	busd/core/base64.c \
	busd/core/base64.h \
	busd/core/broker.def \
	busd/core/bucket.c \
	busd/core/bucket.h \
	busd/core/clean_policy.c \
	busd/core/clean_policy.h \
	busd/core/cluster.c \
	busd/core/cluster.h \
	busd/core/cluster_apply.c \
	busd/core/cluster_row.c \
	busd/core/cluster_security.c \
	busd/core/cluster_security.h \
	busd/core/cluster_sets.h \
	busd/core/command.c \
	busd/core/command.h \
	busd/core/crypto.c \
	busd/core/crypto.h \
	busd/core/group.c \
	busd/core/group.h \
	busd/core/group_image.c \
	busd/core/group_index.c \
	busd/core/group_inner.h \
	busd/core/group_join.c \
	busd/core/group_rebalance.c \
	busd/core/group_sync.c \
	busd/core/group_vote.c \
	busd/core/groups.c \
	busd/core/listener.c \
	busd/core/listener.h \
	busd/core/pack.c \
	busd/core/pack.h \
	busd/core/pack_security.c \
	busd/core/pack_security.h \
	busd/core/producers.c \
	busd/core/producers.h \
	busd/core/quota.c \
	busd/core/quota.h \
	busd/core/removal.c \
	busd/core/removal.h \
	busd/core/retain.c \
	busd/core/retain.h \
	busd/core/sasl.c \
	busd/core/sasl.h \
	busd/core/scram.c \
	busd/core/scram.h \
	busd/core/setting_value.c \
	busd/core/setting_value.h \
	busd/core/settings.c \
	busd/core/settings.h \
	busd/core/suspects.c \
	busd/core/suspects.h \
	busd/core/topic.def \
	busd/core/users.c \
	busd/core/users.h \
	busd/core/walltime.c \
	busd/core/walltime.h

# busd/meta: floor 3
libbusd_la_SOURCES += \
	busd/meta/backup.c \
	busd/meta/env.c \
	busd/meta/env.h \
	busd/meta/file_check.c \
	busd/meta/meta.c \
	busd/meta/meta.h \
	busd/meta/removals.c \
	busd/meta/tables.c

# busd/run: floor 3
libbusd_la_SOURCES += \
	busd/run/loop.c \
	busd/run/loop.h \
	busd/run/priority.c \
	busd/run/priority.h \
	busd/run/worker.c \
	busd/run/worker.h

# busd/store: floor 3
libbusd_la_SOURCES += \
	busd/store/append.c \
	busd/store/attach.c \
	busd/store/clean_filter.c \
	busd/store/clean_filter.h \
	busd/store/clean_keys.c \
	busd/store/clean_keys.h \
	busd/store/clean_map.c \
	busd/store/clean_map.h \
	busd/store/clean_pace.c \
	busd/store/clean_pace.h \
	busd/store/clean_plan.c \
	busd/store/clean_read.c \
	busd/store/clean_read.h \
	busd/store/clean_run.c \
	busd/store/clean_swap.c \
	busd/store/clean_write.c \
	busd/store/clean_write.h \
	busd/store/cleaning.h \
	busd/store/cut.c \
	busd/store/epochs.c \
	busd/store/files.c \
	busd/store/files.h \
	busd/store/fill.c \
	busd/store/find.c \
	busd/store/flush.c \
	busd/store/follow.c \
	busd/store/generation.c \
	busd/store/index.c \
	busd/store/index.h \
	busd/store/locate.c \
	busd/store/log.c \
	busd/store/log.h \
	busd/store/owner.c \
	busd/store/passes.c \
	busd/store/private.h \
	busd/store/producers.c \
	busd/store/producers.h \
	busd/store/read.c \
	busd/store/recover.c \
	busd/store/remove.c \
	busd/store/renew.c \
	busd/store/retain.c \
	busd/store/room.c \
	busd/store/rules.h \
	busd/store/scan.c \
	busd/store/segments.c \
	busd/store/service.c \
	busd/store/spans.c \
	busd/store/spans.h \
	busd/store/store.c \
	busd/store/store.h \
	busd/store/surplus.c \
	busd/store/tail.c \
	busd/store/trash.c \
	busd/store/trash.h \
	busd/store/walk.c \
	busd/store/walk.h

# busd/cluster: floor 4
libbusd_la_SOURCES += \
	busd/cluster/controller.c \
	busd/cluster/controller.h \
	busd/cluster/offsets.c \
	busd/cluster/offsets.h \
	busd/cluster/offsets_expire.c \
	busd/cluster/offsets_inner.h \
	busd/cluster/offsets_log.c \
	busd/cluster/offsets_record.c \
	busd/cluster/offsets_rows.c \
	busd/cluster/offsets_state.c

# busd/api: floor 5
libbusd_la_SOURCES += \
	busd/api/acls.c \
	busd/api/acls_alter.c \
	busd/api/api.c \
	busd/api/api.h \
	busd/api/attach.c \
	busd/api/attach.h \
	busd/api/attaching.c \
	busd/api/authorize.c \
	busd/api/authorize.h \
	busd/api/client_quotas.c \
	busd/api/committed.c \
	busd/api/committed_fetch.c \
	busd/api/compact.c \
	busd/api/configs.c \
	busd/api/configs_alter.c \
	busd/api/coordinator.c \
	busd/api/coordinator.h \
	busd/api/coordinator_access.c \
	busd/api/coverage.c \
	busd/api/coverage.h \
	busd/api/describe_cluster.c \
	busd/api/dispatch.c \
	busd/api/epochs.c \
	busd/api/errand.c \
	busd/api/errand.h \
	busd/api/fetch.c \
	busd/api/groups.c \
	busd/api/groups_admin.c \
	busd/api/isolation.c \
	busd/api/isolation.h \
	busd/api/joining.h \
	busd/api/init_producer.c \
	busd/api/log_dirs.c \
	busd/api/login.c \
	busd/api/login.h \
	busd/api/logs.c \
	busd/api/logs.h \
	busd/api/metadata.c \
	busd/api/offsets.c \
	busd/api/offsets_link.c \
	busd/api/offsets_link.h \
	busd/api/peer.c \
	busd/api/peer.h \
	busd/api/placement.c \
	busd/api/placement.h \
	busd/api/produce.c \
	busd/api/produce_check.c \
	busd/api/produce_check.h \
	busd/api/quorum.c \
	busd/api/reassign.c \
	busd/api/record_rules.c \
	busd/api/record_rules.h \
	busd/api/records.c \
	busd/api/removals.c \
	busd/api/removals.h \
	busd/api/producing.c \
	busd/api/producing.h \
	busd/api/producing_inner.h \
	busd/api/producing_save.c \
	busd/api/request.c \
	busd/api/request.h \
	busd/api/resource.c \
	busd/api/resource.h \
	busd/api/sasl.c \
	busd/api/sasl.h \
	busd/api/scram_users.c \
	busd/api/status.c \
	busd/api/subscription.c \
	busd/api/subscription.h \
	busd/api/sweep.c \
	busd/api/table.c \
	busd/api/table.h \
	busd/api/throttle.c \
	busd/api/throttle.h \
	busd/api/topic_partitions.c \
	busd/api/topics.c \
	busd/api/topics.h \
	busd/api/topics_change.c \
	busd/api/transactions.c \
	busd/api/twice.c \
	busd/api/twice.h \
	busd/api/unknown.c \
	busd/api/unknown.h \
	busd/api/versions.c \
	busd/api/walk.c \
	busd/api/walk.h \
	busd/api/watch.c \
	busd/api/watch.h

# busd/door: floor 6
libbusd_la_SOURCES += \
	busd/door/address.c \
	busd/door/address.h \
	busd/door/connection.c \
	busd/door/connection.h \
	busd/door/hall.c \
	busd/door/hall.h \
	busd/door/kafka.c \
	busd/door/kafka.h \
	busd/door/local_uid.c \
	busd/door/local_uid.h \
	busd/door/output.c \
	busd/door/passing.c \
	busd/door/passing.h \
	busd/door/peer_cred.c \
	busd/door/peer_cred.h \
	busd/door/share.c \
	busd/door/share.h \
	busd/door/stream.c \
	busd/door/stream.h \
	busd/door/tls.c \
	busd/door/tls.h \
	busd/door/turns.c \
	busd/door/turns.h \
	busd/door/unix.c \
	busd/door/unix.h

# busd: floor 7
libbusd_la_SOURCES += \
	busd/config.c \
	busd/configuration.h \
	busd/daemon.c \
	busd/daemon.h \
	busd/folders.c \
	busd/folders.h \
	busd/names.c \
	busd/names.h \
	busd/notify.c \
	busd/notify.h \
	busd/upkeep.c \
	busd/upkeep.h

# What a program with parts of busd links.
BUSD_FLOORS = libbusd.la libshm.la libprotocol.la librecord.la libbase.la

# busd: floor 7
sbin_PROGRAMS += busd/busd
busd_busd_CFLAGS = $(AM_CFLAGS) $(LMDB_CFLAGS) $(UV_CFLAGS) $(INIH_CFLAGS)
busd_busd_LDADD = $(BUSD_FLOORS)
busd_busd_SOURCES = busd/main.c

# ---- what is made from a .in ------------------------------------------------------------------

# Programs may be installed under other names (--program-prefix and its kin); units, man pages and
# completions follow.
SUBSTITUTE = $(SED) \
	-e 's,[@]BUSD[@],'`echo busd | $(SED) '$(transform)'`',g' \
	-e 's,[@]BUSCTL[@],'`echo busctl | $(SED) '$(transform)'`',g' \
	-e 's,[@]busctl[@],'`echo busctl | $(SED) '$(transform)'`',g' \
	-e 's,[@]busctl_function[@],'`echo busctl | $(SED) '$(transform)' | $(SED) 's/[^A-Za-z0-9_]/_/g'`',g' \
	-e 's,[@]VERSION[@],$(VERSION),g' \
	-e 's,[@]sbindir[@],$(sbindir),g' \
	-e 's,[@]sysconfdir[@],$(sysconfdir),g'

busd/shmbus.service: busd/shmbus.service.in Makefile
	$(AM_V_GEN)$(MKDIR_P) busd && \
	$(SUBSTITUTE) $(srcdir)/busd/shmbus.service.in >$@.made && mv $@.made $@
CLEANFILES += busd/shmbus.service

libbus/base/programs.h: libbus/base/programs.h.in Makefile
	$(AM_V_GEN)$(MKDIR_P) libbus/base && \
	$(SUBSTITUTE) $(srcdir)/libbus/base/programs.h.in >$@.made && mv $@.made $@
BUILT_SOURCES += libbus/base/programs.h
CLEANFILES += libbus/base/programs.h
EXTRA_DIST += libbus/base/programs.h.in

EXTRA_DIST += busd/shmbus.service.in busd/shmbus.sysusers
if WITH_SYSTEMD_UNIT
systemdsystemunit_DATA = busd/shmbus.service
endif
if WITH_SYSUSERS
install-data-hook: install-sysusers
uninstall-hook: uninstall-sysusers
endif
install-sysusers:
	$(MKDIR_P) "$(DESTDIR)$(sysusersdir)"
	$(INSTALL_DATA) $(srcdir)/busd/shmbus.sysusers "$(DESTDIR)$(sysusersdir)/shmbus.conf"
uninstall-sysusers:
	rm -f "$(DESTDIR)$(sysusersdir)/shmbus.conf"
.PHONY: install-sysusers uninstall-sysusers

# ---- tools/busctl ------------------------------------------------------------------------------

# All of it but main.c, for the unit tests as well.
noinst_LTLIBRARIES += libbusctl.la
libbusctl_la_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tools
libbusctl_la_CFLAGS = $(AM_CFLAGS) $(CRYPTO_CFLAGS) $(JANSSON_CFLAGS) $(NCURSES_CFLAGS)
libbusctl_la_LIBADD = $(CRYPTO_LIBS) $(JANSSON_LIBS) $(NCURSES_LIBS)
libbusctl_la_SOURCES = \
	tools/busctl/acl.c \
	tools/busctl/acl.h \
	tools/busctl/acl_add.c \
	tools/busctl/acl_list.c \
	tools/busctl/bench.c \
	tools/busctl/bench.h \
	tools/busctl/bench_client.c \
	tools/busctl/bench_durable.c \
	tools/busctl/bench_floor.c \
	tools/busctl/bench_latency.c \
	tools/busctl/bench_team.c \
	tools/busctl/bench_team.h \
	tools/busctl/bench_throughput.c \
	tools/busctl/busctl.c \
	tools/busctl/busctl.h \
	tools/busctl/cleanfile.c \
	tools/busctl/cleanfile.h \
	tools/busctl/command.c \
	tools/busctl/command.h \
	tools/busctl/commands.def \
	tools/busctl/complete.c \
	tools/busctl/config_explain.c \
	tools/busctl/config_list.c \
	tools/busctl/consume.c \
	tools/busctl/consume.h \
	tools/busctl/consume_group.c \
	tools/busctl/consume_print.c \
	tools/busctl/deliveries.c \
	tools/busctl/deliveries.h \
	tools/busctl/format.c \
	tools/busctl/format.h \
	tools/busctl/grid.c \
	tools/busctl/grid.h \
	tools/busctl/group.c \
	tools/busctl/group.h \
	tools/busctl/group_delete.c \
	tools/busctl/group_delete_offsets.c \
	tools/busctl/group_remove_member.c \
	tools/busctl/group_describe.c \
	tools/busctl/group_list.c \
	tools/busctl/group_reset.c \
	tools/busctl/help.c \
	tools/busctl/indexfile.c \
	tools/busctl/indexfile.h \
	tools/busctl/input.c \
	tools/busctl/input.h \
	tools/busctl/interrupt.c \
	tools/busctl/interrupt.h \
	tools/busctl/log_dump.c \
	tools/busctl/log_verify.c \
	tools/busctl/logfile.c \
	tools/busctl/logfile.h \
	tools/busctl/logset.c \
	tools/busctl/logset.h \
	tools/busctl/merge.c \
	tools/busctl/merge.h \
	tools/busctl/number.c \
	tools/busctl/number.h \
	tools/busctl/opt.c \
	tools/busctl/opt.h \
	tools/busctl/out.c \
	tools/busctl/out.h \
	tools/busctl/out_json.c \
	tools/busctl/out_text.c \
	tools/busctl/pace.c \
	tools/busctl/pace.h \
	tools/busctl/places.c \
	tools/busctl/places.h \
	tools/busctl/produce.c \
	tools/busctl/produce.h \
	tools/busctl/produce_file.c \
	tools/busctl/password.c \
	tools/busctl/password.h \
	tools/busctl/progress.c \
	tools/busctl/progress.h \
	tools/busctl/readings.c \
	tools/busctl/replay.c \
	tools/busctl/replay.h \
	tools/busctl/replay_read.c \
	tools/busctl/replay_run.c \
	tools/busctl/settings.c \
	tools/busctl/settings.h \
	tools/busctl/status.c \
	tools/busctl/suggest.c \
	tools/busctl/suggest.h \
	tools/busctl/target.c \
	tools/busctl/target.h \
	tools/busctl/text.c \
	tools/busctl/text.h \
	tools/busctl/timeparse.c \
	tools/busctl/timeparse.h \
	tools/busctl/top.c \
	tools/busctl/top.h \
	tools/busctl/top_batch.c \
	tools/busctl/top_frame.c \
	tools/busctl/top_frame.h \
	tools/busctl/top_interact.c \
	tools/busctl/top_rates.c \
	tools/busctl/top_rates.h \
	tools/busctl/top_sample.c \
	tools/busctl/top_sample.h \
	tools/busctl/top_screen.c \
	tools/busctl/top_screen.h \
	tools/busctl/top_term.c \
	tools/busctl/topic_alter.c \
	tools/busctl/topic_compact.c \
	tools/busctl/topic_create.c \
	tools/busctl/topic_delete.c \
	tools/busctl/topic_delete_records.c \
	tools/busctl/topic_describe.c \
	tools/busctl/topic_list.c \
	tools/busctl/topic_offsets.c \
	tools/busctl/user_list.c \
	tools/busctl/user_set.c \
	tools/busctl/verify.c \
	tools/busctl/verify.h \
	tools/busctl/verify_index.c

bin_PROGRAMS += tools/busctl/busctl
tools_busctl_busctl_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tools
tools_busctl_busctl_LDADD = libbusctl.la $(LIBBUS_FLOORS)
tools_busctl_busctl_SOURCES = tools/busctl/main.c

# The completion is installed under the name that the program gets.
tools/busctl/completion.bash: tools/busctl/completion.bash.in Makefile
	$(AM_V_GEN)$(MKDIR_P) tools/busctl && \
	$(SUBSTITUTE) $(srcdir)/tools/busctl/completion.bash.in >$@.made && mv $@.made $@
noinst_DATA = tools/busctl/completion.bash
CLEANFILES += tools/busctl/completion.bash
EXTRA_DIST += tools/busctl/completion.bash.in
if WITH_BASH_COMPLETION
install-data-hook: install-completion
uninstall-hook: uninstall-completion
endif
install-completion: tools/busctl/completion.bash
	$(MKDIR_P) "$(DESTDIR)$(bashcompletiondir)"
	$(INSTALL_DATA) tools/busctl/completion.bash \
		"$(DESTDIR)$(bashcompletiondir)/`echo busctl | $(SED) '$(transform)'`"
uninstall-completion:
	rm -f "$(DESTDIR)$(bashcompletiondir)/`echo busctl | $(SED) '$(transform)'`"
.PHONY: install-completion uninstall-completion

# ---- man --------------------------------------------------------------------------------------

# A page is man/NAME.in; man/mangen.c fills its tables. For a new page: a line here.
MAN_PAGES = \
	man/busctl.1 \
	man/busd.8 \
	man/busd.conf.5 \
	man/libbus.3 \
	man/shmbus-format.7 \
	man/shmbus-kafka.7
MAN_INPUTS = $(MAN_PAGES:=.in)
man_MANS = $(MAN_PAGES)

noinst_PROGRAMS += man/mangen
man_mangen_LDADD = libprotocol.la libbase.la
man_mangen_SOURCES = man/mangen.c

$(MAN_PAGES): man/mangen$(EXEEXT) $(MAN_INPUTS) Makefile
	$(AM_V_GEN)$(MKDIR_P) man && \
	man/mangen$(EXEEXT) $(srcdir)/$@.in >$@.tables && $(SUBSTITUTE) $@.tables >$@.made && \
	mv $@.made $@ && rm -f $@.tables
CLEANFILES += $(MAN_PAGES)
EXTRA_DIST += $(MAN_INPUTS)

# ---- tools/demo: what ./quickstart runs --------------------------------------------------------

noinst_PROGRAMS += tools/demo/demo
tools_demo_demo_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tools
tools_demo_demo_LDADD = $(LIBBUS_FLOORS)
tools_demo_demo_SOURCES = \
	tools/demo/daemon.c \
	tools/demo/daemon.h \
	tools/demo/ends.c \
	tools/demo/ends.h \
	tools/demo/main.c \
	tools/demo/stanzas.c \
	tools/demo/stanzas.h

# ---- tests/unit -------------------------------------------------------------------------------

check_PROGRAMS += tests/unit/unit
TESTS += tests/unit/unit
tests_unit_unit_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests -I$(srcdir)/tools
tests_unit_unit_CFLAGS = $(AM_CFLAGS) $(CUNIT_CFLAGS) $(LMDB_CFLAGS) $(UV_CFLAGS) $(INIH_CFLAGS)
tests_unit_unit_LDADD = libbusctl.la libbusd.la $(LIBBUS_FLOORS) $(CUNIT_LIBS)
tests_unit_unit_LDFLAGS = $(AM_LDFLAGS) -Wl,--wrap=crc32c,--wrap=crc32c_extend
tests_unit_unit_SOURCES = \
	tests/lib/fake_busd.c \
	tests/lib/fake_busd.h \
	tests/lib/shm_fixture.c \
	tests/lib/shm_fixture.h \
	tests/unit/api_world.c \
	tests/unit/api_world.h \
	tests/unit/clean_world.c \
	tests/unit/clean_world.h \
	tests/unit/filled.c \
	tests/unit/filled.h \
	tests/unit/group_world.c \
	tests/unit/group_world.h \
	tests/unit/main.c \
	tests/unit/offsets_world.c \
	tests/unit/offsets_world.h \
	tests/unit/store_client.c \
	tests/unit/store_client.h \
	tests/unit/store_fixture.c \
	tests/unit/store_fixture.h \
	tests/unit/suites.def \
	tests/unit/summed.c \
	tests/unit/summed.h \
	tests/unit/test_access.c \
	tests/unit/test_acl.c \
	tests/unit/test_api_attach.c \
	tests/unit/test_api_compact.c \
	tests/unit/test_api_configs.c \
	tests/unit/test_api_committed.c \
	tests/unit/test_api_fetch.c \
	tests/unit/test_api_groups.c \
	tests/unit/test_api_hostile.c \
	tests/unit/test_api_logs.c \
	tests/unit/test_api_idempotence.c \
	tests/unit/test_api_offsets.c \
	tests/unit/test_api_passing.c \
	tests/unit/test_api_produce.c \
	tests/unit/test_api_sasl.c \
	tests/unit/test_api_security.c \
	tests/unit/test_api_topics.c \
	tests/unit/test_api_users.c \
	tests/unit/test_api_versions.c \
	tests/unit/test_api_walk.c \
	tests/unit/test_append.c \
	tests/unit/test_append_write.c \
	tests/unit/test_arena.c \
	tests/unit/test_assign.c \
	tests/unit/test_batch.c \
	tests/unit/test_bucket.c \
	tests/unit/test_buf.c \
	tests/unit/test_builder.c \
	tests/unit/test_bytes.c \
	tests/unit/test_clean_beside.c \
	tests/unit/test_clean_crashes.c \
	tests/unit/test_clean_map.c \
	tests/unit/test_clean_pace.c \
	tests/unit/test_clean_policy.c \
	tests/unit/test_clean_swap.c \
	tests/unit/test_clean_threads.c \
	tests/unit/test_cleaner.c \
	tests/unit/test_cleanfile.c \
	tests/unit/test_client_conn.c \
	tests/unit/test_client_consumer.c \
	tests/unit/test_client_groups.c \
	tests/unit/test_client_identity.c \
	tests/unit/test_client_lane.c \
	tests/unit/test_client_member.c \
	tests/unit/test_client_producer.c \
	tests/unit/test_client_retries.c \
	tests/unit/test_client_settings.c \
	tests/unit/test_clock.c \
	tests/unit/test_cluster.c \
	tests/unit/test_cluster_security.c \
	tests/unit/test_codec.c \
	tests/unit/test_command.c \
	tests/unit/test_config.c \
	tests/unit/test_controller.c \
	tests/unit/test_crc32c.c \
	tests/unit/test_err.c \
	tests/unit/test_files.c \
	tests/unit/test_fill.c \
	tests/unit/test_flush.c \
	tests/unit/test_format.c \
	tests/unit/test_frame.c \
	tests/unit/test_group_join.c \
	tests/unit/test_group_sim.c \
	tests/unit/test_group_sync.c \
	tests/unit/test_group_time.c \
	tests/unit/test_guard.c \
	tests/unit/test_index.c \
	tests/unit/test_listener.c \
	tests/unit/test_lock.c \
	tests/unit/test_local_uid.c \
	tests/unit/test_log.c \
	tests/unit/test_loop.c \
	tests/unit/test_member.c \
	tests/unit/test_merge.c \
	tests/unit/test_meta.c \
	tests/unit/test_murmur2.c \
	tests/unit/test_offsets.c \
	tests/unit/test_offsets_age.c \
	tests/unit/test_offsets_model.c \
	tests/unit/test_offsets_restart.c \
	tests/unit/test_out.c \
	tests/unit/test_pace.c \
	tests/unit/test_producers.c \
	tests/unit/test_protocol.c \
	tests/unit/test_quota.c \
	tests/unit/test_read.c \
	tests/unit/test_recovery.c \
	tests/unit/test_ruin.c \
	tests/unit/test_sasl.c \
	tests/unit/test_retain.c \
	tests/unit/test_room.c \
	tests/unit/test_retention.c \
	tests/unit/test_segment.c \
	tests/unit/test_segment_age.c \
	tests/unit/test_settings.c \
	tests/unit/test_spans.c \
	tests/unit/test_store.c \
	tests/unit/test_suspects.c \
	tests/unit/test_takeover.c \
	tests/unit/test_target.c \
	tests/unit/test_throttle.c \
	tests/unit/test_tls.c \
	tests/unit/test_told.c \
	tests/unit/test_timeparse.c \
	tests/unit/test_top_frame.c \
	tests/unit/test_top_rates.c \
	tests/unit/test_trace.c \
	tests/unit/test_trash.c \
	tests/unit/test_varint.c \
	tests/unit/test_upkeep.c \
	tests/unit/test_walltime.c \
	tests/unit/test_wire.c \
	tests/unit/test_worker.c \
	tests/unit/unit.h \
	tests/unit/writes.c \
	tests/unit/writes.h

TESTS += tests/unit/cxx_headers.sh
EXTRA_DIST += tests/unit/cxx_headers.cc tests/unit/cxx_headers.sh tests/unit/threads.sh

# ---- tests/sim ---------------------------------------------------------------------------------

# The pure rules under a fake clock, network and disk; see tests/sim/main.c.
check_PROGRAMS += tests/sim/sim
TESTS += tests/sim/sim
tests_sim_sim_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_sim_sim_LDADD = $(BUSD_FLOORS)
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

# ---- tests/system -----------------------------------------------------------------------------

SYSTEM_TESTS = \
	tests/interop/kafka_clients.py \
	tests/interop/kcat.py \
	tests/interop/mixed_groups.py \
	tests/interop/meta_read.py \
	tests/interop/path_equality.py \
	tests/interop/pinned.py \
	tests/interop/segment_read.py \
	tests/interop/wire_bad_data.py \
	tests/interop/wire_cluster.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_layout.py \
	tests/interop/wire_read.py \
	tests/interop/wire_security.py \
	tests/interop/wire_topics.py \
	tests/system/admin.py \
	tests/system/background.py \
	tests/system/bad_input.py \
	tests/system/busctl.py \
	tests/system/checker_test.py \
	tests/system/cleaning.py \
	tests/system/cleaning_faults.py \
	tests/system/clock.py \
	tests/system/consume_group.py \
	tests/system/cut_short.py \
	tests/system/daemon.py \
	tests/system/damage.py \
	tests/system/delete_topic.py \
	tests/system/disk_full.py \
	tests/system/exhausted.py \
	tests/system/group_admin.py \
	tests/system/groups.py \
	tests/system/groups_wire.py \
	tests/system/hostile.py \
	tests/system/idempotence.py \
	tests/system/in_flight.py \
	tests/system/installed.py \
	tests/system/io_error.py \
	tests/system/kafka_door.py \
	tests/system/kafka_fair.py \
	tests/system/kill_daemon.py \
	tests/system/kill_steps.py \
	tests/system/limits.py \
	tests/system/log_files.py \
	tests/system/member_commits.py \
	tests/system/members.py \
	tests/system/offsets_crash.py \
	tests/system/pasted.py \
	tests/system/pid_namespace.py \
	tests/system/power_loss.py \
	tests/system/quotas.py \
	tests/system/replay.py \
	tests/system/security.py \
	tests/system/single_step \
	tests/system/stopped_writer.py \
	tests/system/tap_test.py \
	tests/system/terminal.py \
	tests/system/tls.py \
	tests/system/top.py \
	tests/system/tour.py \
	tests/system/unread.py
TESTS += $(SYSTEM_TESTS)
EXTRA_DIST += \
	tests/ktls.sh \
	tests/interop/clients \
	tests/interop/kafka_bus.py \
	tests/interop/kafka_clients.py \
	tests/interop/kcat.py \
	tests/interop/mixed_groups.py \
	tests/interop/meta_read.py \
	tests/interop/meta_reader.py \
	tests/interop/path_equality.py \
	tests/interop/pinned.py \
	tests/interop/reader.py \
	tests/interop/segment_read.py \
	tests/interop/wire_bad_data.py \
	tests/interop/wire_client \
	tests/interop/wire_cluster.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_layout.py \
	tests/interop/wire_read.py \
	tests/interop/wire_security.py \
	tests/interop/wire_topics.py \
	tests/system/admin.py \
	tests/system/background.py \
	tests/system/bad_input.py \
	tests/system/busctl.py \
	tests/system/certificates.py \
	tests/system/checker.py \
	tests/system/checker_test.py \
	tests/system/cleaning.py \
	tests/system/cleaning_faults.py \
	tests/system/clock.py \
	tests/system/consume_group.py \
	tests/system/daemon.py \
	tests/system/damage.py \
	tests/system/delete_topic.py \
	tests/system/disk.py \
	tests/system/disk_full.py \
	tests/system/exhausted.py \
	tests/system/feed.py \
	tests/system/group_admin.py \
	tests/system/group_member.py \
	tests/system/groups.py \
	tests/system/groups_wire.py \
	tests/system/harness.py \
	tests/system/history.py \
	tests/system/hostile.py \
	tests/system/idempotence.py \
	tests/system/in_flight.py \
	tests/system/installed.py \
	tests/system/io_error.py \
	tests/system/kafka_door.py \
	tests/system/kafka_fair.py \
	tests/system/kafka_wire.py \
	tests/system/kill_daemon.py \
	tests/system/kill_steps.py \
	tests/system/limits.py \
	tests/system/log_files.py \
	tests/system/member_commits.py \
	tests/system/members.py \
	tests/system/offsets_crash.py \
	tests/system/outside.c \
	tests/system/pasted.py \
	tests/system/pid_namespace.py \
	tests/system/power_loss.py \
	tests/system/quotas.py \
	tests/system/replay.py \
	tests/system/scram.py \
	tests/system/security.py \
	tests/system/stopped_writer.py \
	tests/system/tap.py \
	tests/system/tap_test.py \
	tests/system/terminal.py \
	tests/system/tls.py \
	tests/system/top.py \
	tests/system/tour.py \
	tests/system/unread.py

check_PROGRAMS += tests/system/hostile
tests_system_hostile_LDADD = libprotocol.la librecord.la libbase.la
tests_system_hostile_SOURCES = tests/system/hostile.c

check_PROGRAMS += tests/system/member
tests_system_member_LDADD = libbus.la
tests_system_member_SOURCES = tests/system/member.c

check_PROGRAMS += tests/system/worker
tests_system_worker_LDADD = $(LIBBUS_FLOORS)
tests_system_worker_SOURCES = tests/system/worker.c

check_PROGRAMS += tests/system/single_step
tests_system_single_step_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_system_single_step_LDADD = libshm.la librecord.la libbase.la
tests_system_single_step_SOURCES = \
	tests/lib/shm_fixture.c \
	tests/lib/shm_fixture.h \
	tests/system/single_step.c

# ---- tests/bench ------------------------------------------------------------------------------

# Built by `make bench-programs`, run by hand: they print figures and judge nothing.
EXTRA_PROGRAMS = \
	tests/bench/bench_beside \
	tests/bench/bench_clean \
	tests/bench/bench_commit \
	tests/bench/bench_groups \
	tests/bench/bench_least \
	tests/bench/bench_offsets \
	tests/bench/bench_peers \
	tests/bench/bench_record \
	tests/bench/bench_removal \
	tests/bench/bench_shm \
	tests/bench/bench_terms \
	tests/bench/bench_wake
tests_bench_bench_beside_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_beside_LDADD = libbus.la libbase.la -lm
tests_bench_bench_beside_SOURCES = \
	tests/bench/bench_beside.c \
	tests/bench/witness.c \
	tests/bench/witness.h
tests_bench_bench_groups_LDADD = libbus.la
tests_bench_bench_groups_SOURCES = tests/bench/bench_groups.c
tests_bench_bench_offsets_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/busd
tests_bench_bench_offsets_LDADD = libbusd.la $(LIBBUS_FLOORS)
tests_bench_bench_offsets_SOURCES = tests/bench/bench_offsets.c
tests_bench_bench_clean_LDADD = $(BUSD_FLOORS)
tests_bench_bench_clean_SOURCES = tests/bench/bench_clean.c
tests_bench_bench_commit_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_commit_LDADD = libbase.la
tests_bench_bench_commit_SOURCES = \
	tests/bench/bench_commit.c \
	tests/bench/figures.c \
	tests/bench/figures.h
tests_bench_bench_least_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_least_LDADD = librecord.la libbase.la
tests_bench_bench_least_SOURCES = \
	tests/bench/bench_least.c \
	tests/bench/figures.c \
	tests/bench/figures.h
tests_bench_bench_peers_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_peers_LDADD = libbus.la
tests_bench_bench_peers_SOURCES = \
	tests/bench/bench_peers.c \
	tests/bench/figures.c \
	tests/bench/figures.h \
	tests/bench/peer_bus.c \
	tests/bench/peer_nats.c \
	tests/bench/peer_redis.c \
	tests/bench/peers.h \
	tests/bench/text_link.c
tests_bench_bench_record_LDADD = librecord.la libbase.la
tests_bench_bench_record_SOURCES = tests/bench/bench_record.c
tests_bench_bench_removal_LDADD = libbus.la libbase.la
tests_bench_bench_removal_SOURCES = tests/bench/bench_removal.c
tests_bench_bench_wake_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_wake_LDADD = libbus.la
tests_bench_bench_wake_SOURCES = \
	tests/bench/bench_wake.c \
	tests/bench/figures.c \
	tests/bench/figures.h
tests_bench_bench_shm_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_shm_LDADD = libshm.la librecord.la libbase.la
tests_bench_bench_shm_SOURCES = \
	tests/bench/bench_shm.c \
	tests/bench/figures.c \
	tests/bench/figures.h \
	tests/lib/shm_fixture.c \
	tests/lib/shm_fixture.h
tests_bench_bench_terms_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_bench_bench_terms_LDADD = libbase.la
tests_bench_bench_terms_SOURCES = \
	tests/bench/bench_terms.c \
	tests/bench/figures.c \
	tests/bench/figures.h
if HAVE_RDKAFKA
EXTRA_PROGRAMS += tests/bench/bench_kafka
endif
tests_bench_bench_kafka_CPPFLAGS = $(AM_CPPFLAGS) $(RDKAFKA_CFLAGS)
tests_bench_bench_kafka_LDADD = libprotocol.la librecord.la libbase.la $(RDKAFKA_LIBS)
tests_bench_bench_kafka_SOURCES = \
	tests/bench/bench_kafka.c \
	tests/bench/kafka_sink.c \
	tests/bench/kafka_sink.h
EXTRA_DIST += tests/bench/README.md tests/bench/bench_start.py
bench-programs: $(EXTRA_PROGRAMS)
.PHONY: bench-programs

# ---- tests/torture ----------------------------------------------------------------------------

# The calls that can be made to fail: those of tests/lib/torture.c.
TORTURE_WRAPS = \
	-Wl,--wrap=malloc,--wrap=calloc,--wrap=realloc,--wrap=free,--wrap=aligned_alloc \
	-Wl,--wrap=posix_memalign,--wrap=strdup,--wrap=strndup \
	-Wl,--wrap=accept4,--wrap=bind,--wrap=connect,--wrap=eventfd,--wrap=fallocate \
	-Wl,--wrap=fdatasync,--wrap=flock,--wrap=fstat,--wrap=fsync,--wrap=ftruncate,--wrap=listen \
	-Wl,--wrap=memfd_create,--wrap=mkdir,--wrap=mkdirat,--wrap=msync,--wrap=pipe2 \
	-Wl,--wrap=pread,--wrap=pwrite,--wrap=read,--wrap=recvmsg,--wrap=rename,--wrap=renameat \
	-Wl,--wrap=sendmsg,--wrap=socket,--wrap=socketpair,--wrap=write \
	-Wl,--wrap=open,--wrap=openat,--wrap=shm_open,--wrap=mmap,--wrap=munmap \
	-Wl,--wrap=pthread_create

check_PROGRAMS += tests/torture/torture
TESTS += tests/torture/torture
tests_torture_torture_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_torture_torture_CFLAGS = $(AM_CFLAGS) $(LMDB_CFLAGS) $(UV_CFLAGS) $(INIH_CFLAGS)
tests_torture_torture_LDADD = libbusd.la $(LIBBUS_FLOORS)
tests_torture_torture_LDFLAGS = $(AM_LDFLAGS) $(TORTURE_WRAPS)
tests_torture_torture_SOURCES = \
	tests/lib/fake_busd.c \
	tests/lib/fake_busd.h \
	tests/lib/shm_fixture.c \
	tests/lib/shm_fixture.h \
	tests/lib/torture.c \
	tests/lib/torture.h \
	tests/lib/torture_live.c \
	tests/lib/torture_live.h \
	tests/torture/alone.c \
	tests/torture/base.c \
	tests/torture/client.c \
	tests/torture/client_groups.c \
	tests/torture/core.c \
	tests/torture/door.c \
	tests/torture/groups.c \
	tests/torture/meta.c \
	tests/torture/protocol.c \
	tests/torture/record.c \
	tests/torture/run.c \
	tests/torture/scenarios.c \
	tests/torture/scenarios.def \
	tests/torture/scenarios.h \
	tests/torture/shm.c \
	tests/torture/store.c

# ---- tests/lib: rigs for system tests ---------------------------------------------------------

# faultshim.so, to be loaded with LD_PRELOAD; -rpath makes libtool build a shared object.
check_LTLIBRARIES += tests/lib/faultshim.la
tests_lib_faultshim_la_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_lib_faultshim_la_CFLAGS = -std=c11 $(WARN_CFLAGS)
tests_lib_faultshim_la_LDFLAGS = -module -avoid-version -shared -rpath /nowhere
tests_lib_faultshim_la_SOURCES = \
	tests/lib/faultshim.c \
	tests/lib/shadow.c \
	tests/lib/shadow.h
TESTS += tests/lib/check_faultshim.py
EXTRA_DIST += \
	tests/lib/check_faultshim.py \
	tests/lib/powerloss.py

# ---- tests/fuzz -------------------------------------------------------------------------------

# Each decoder has a target fuzz_<name>.c and a corpus/<name>/. With --enable-fuzz libFuzzer drives
# it, else replay.c, which runs the corpus through it once. For a new target: a line in
# FUZZERS, a line of SOURCES with $(FUZZ_DRIVER), and its corpus.
FUZZERS = \
	tests/fuzz/fuzz_batch \
	tests/fuzz/fuzz_command \
	tests/fuzz/fuzz_config \
	tests/fuzz/fuzz_control \
	tests/fuzz/fuzz_index \
	tests/fuzz/fuzz_meta \
	tests/fuzz/fuzz_protocol \
	tests/fuzz/fuzz_requests \
	tests/fuzz/fuzz_sasl
if WITH_FUZZ
FUZZ_DRIVER = tests/fuzz/target.h
else
FUZZ_DRIVER = tests/fuzz/target.h tests/fuzz/replay.c
endif
FUZZ_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
FUZZ_LINK_FLAGS = $(AM_LDFLAGS) $(FUZZ_LDFLAGS)
check_PROGRAMS += $(FUZZERS)
TESTS += tests/fuzz/run.sh
EXTRA_DIST += \
	tests/fuzz/corpus/batch \
	tests/fuzz/corpus/command \
	tests/fuzz/corpus/config \
	tests/fuzz/corpus/meta \
	tests/fuzz/corpus/control \
	tests/fuzz/corpus/index \
	tests/fuzz/corpus/protocol \
	tests/fuzz/corpus/requests \
	tests/fuzz/corpus/sasl \
	tests/fuzz/replay.c \
	tests/fuzz/run.sh \
	tests/fuzz/target.h

tests_fuzz_fuzz_batch_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_batch_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_batch_LDADD = librecord.la libbase.la
tests_fuzz_fuzz_batch_SOURCES = tests/fuzz/fuzz_batch.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_command_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_command_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_command_LDADD = $(BUSD_FLOORS)
tests_fuzz_fuzz_command_SOURCES = tests/fuzz/fuzz_command.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_config_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_config_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_config_LDADD = $(BUSD_FLOORS)
tests_fuzz_fuzz_config_SOURCES = tests/fuzz/fuzz_config.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_meta_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_meta_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_meta_LDADD = $(BUSD_FLOORS)
tests_fuzz_fuzz_meta_SOURCES = tests/fuzz/fuzz_meta.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_control_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_control_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_control_LDADD = libshm.la librecord.la libbase.la
tests_fuzz_fuzz_control_SOURCES = tests/fuzz/fuzz_control.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_index_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_index_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_index_LDADD = libbusd.la libshm.la librecord.la libbase.la
tests_fuzz_fuzz_index_SOURCES = tests/fuzz/fuzz_index.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_protocol_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_protocol_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_protocol_LDADD = libprotocol.la libbase.la
tests_fuzz_fuzz_protocol_SOURCES = tests/fuzz/fuzz_protocol.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_requests_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_requests_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_requests_LDADD = $(BUSD_FLOORS)
tests_fuzz_fuzz_requests_SOURCES = \
	tests/fuzz/fuzz_requests.c \
	tests/fuzz/request_maker.c \
	tests/fuzz/request_maker.h \
	tests/fuzz/request_world.c \
	tests/fuzz/request_world.h \
	$(FUZZ_DRIVER)

tests_fuzz_fuzz_sasl_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_sasl_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_sasl_LDADD = $(BUSD_FLOORS)
tests_fuzz_fuzz_sasl_SOURCES = tests/fuzz/fuzz_sasl.c $(FUZZ_DRIVER)

# ---- tests/sanitizers.sh ----------------------------------------------------------------------

# What runs again with a sanitizer, the long ones first; all of it is the first of TESTS, since it
# takes longest. The address sanitizer has what gives busd bytes that it does not expect, and the
# commands; the thread sanitizer, which is slower, what threads and shared memory do.
ASAN_TESTS = \
	tests/system/damage.py \
	tests/system/hostile.py \
	tests/system/busctl.py \
	tests/system/disk_full.py \
	tests/unit/unit \
	tests/fuzz/run.sh \
	tests/interop/wire_bad_data.py \
	tests/interop/wire_cluster.py \
	tests/interop/wire_data.py \
	tests/interop/wire_groups.py \
	tests/interop/wire_read.py \
	tests/interop/wire_security.py \
	tests/interop/wire_topics.py \
	tests/system/admin.py \
	tests/system/background.py \
	tests/system/bad_input.py \
	tests/system/cleaning.py \
	tests/system/cleaning_faults.py \
	tests/system/consume_group.py \
	tests/system/delete_topic.py \
	tests/system/exhausted.py \
	tests/system/group_admin.py \
	tests/system/kafka_door.py \
	tests/system/limits.py \
	tests/system/log_files.py \
	tests/system/pid_namespace.py \
	tests/system/quotas.py \
	tests/system/replay.py \
	tests/system/security.py \
	tests/system/terminal.py \
	tests/system/tls.py \
	tests/system/top.py \
	tests/system/tour.py \
	tests/system/unread.py
ASAN_NEEDS = tests/unit/unit tests/system/hostile tests/system/member tests/system/worker $(FUZZERS)
TSAN_TESTS = \
	tests/unit/threads.sh \
	tests/system/hostile.py \
	tests/system/member_commits.py \
	tests/system/members.py \
	tests/system/kill_daemon.py \
	tests/system/io_error.py \
	tests/system/daemon.py \
	tests/system/groups.py \
	tests/system/groups_wire.py \
	tests/system/idempotence.py \
	tests/system/in_flight.py \
	tests/system/kafka_door.py \
	tests/system/offsets_crash.py \
	tests/system/stopped_writer.py
TSAN_NEEDS = tests/unit/unit tests/system/hostile tests/system/member tests/system/worker
all-for-check: all
	$(MAKE) $(AM_MAKEFLAGS) $(check_PROGRAMS) $(check_LTLIBRARIES)
.PHONY: all-for-check
EXTRA_DIST += tests/sanitizers.sh

# ---- tests/lint -------------------------------------------------------------------------------

LINTS = \
	tests/lint/banned.sh \
	tests/lint/dist.sh \
	tests/lint/docs.sh \
	tests/lint/floors.sh \
	tests/lint/format.sh \
	tests/lint/headers.sh \
	tests/lint/length.sh \
	tests/lint/man.sh \
	tests/lint/optional.sh \
	tests/lint/shell.sh \
	tests/lint/symbols.sh
TESTS += $(LINTS)
EXTRA_DIST += $(LINTS) tests/lint/files.sh

# ---- how tests run ----------------------------------------------------------------------------

# A test is a program, or a script in shell (.sh) or Python (.py); tests/lib/driver.sh says what it
# may print. Tests find the trees through top_srcdir and top_builddir.
TEST_EXTENSIONS = .sh .py
SH_LOG_COMPILER = $(BASH)
PY_LOG_COMPILER = $(PYTHON)
LOG_DRIVER = $(BASH) $(srcdir)/tests/lib/driver.sh
SH_LOG_DRIVER = $(LOG_DRIVER)
PY_LOG_DRIVER = $(LOG_DRIVER)
AM_TESTS_ENVIRONMENT = \
	top_srcdir='$(abs_top_srcdir)'; top_builddir='$(abs_top_builddir)'; \
	CC='$(CC)'; MODE_CFLAGS='$(MODE_CFLAGS)'; PYTHON='$(PYTHON)'; PYTHONDONTWRITEBYTECODE=1; \
	MAN_PAGES='$(MAN_PAGES)'; FUZZ_TARGETS='$(FUZZERS)'; SANITIZED=$(SANITIZED); \
	ASAN_TESTS='$(ASAN_TESTS)'; TSAN_TESTS='$(TSAN_TESTS)'; \
	ASAN_NEEDS='$(ASAN_NEEDS)'; TSAN_NEEDS='$(TSAN_NEEDS)'; \
	export top_srcdir top_builddir CC PYTHON PYTHONDONTWRITEBYTECODE FUZZ_TARGETS SANITIZED; \
	export ASAN_TESTS TSAN_TESTS ASAN_NEEDS TSAN_NEEDS MAN_PAGES MODE_CFLAGS;
if WITH_SANITIZER
SANITIZED = yes
else
SANITIZED = no
endif
EXTRA_DIST += \
	.ci/run \
	quickstart \
	tests/lib/driver.sh \
	tests/lib/summary.sh \
	tests/lib/waiting.py

# In place of automake's own rule: the same, then the one line that counts every case.
check-TESTS: $(check_PROGRAMS) $(check_LTLIBRARIES)
	@rm -f $(TEST_SUITE_LOG) $(TEST_LOGS) $(TEST_LOGS:.log=.trs); status=0; \
	$(MAKE) $(AM_MAKEFLAGS) $(TEST_SUITE_LOG) || status=$$?; \
	$(BASH) $(srcdir)/tests/lib/summary.sh $(TEST_LOGS) && exit $$status

clean-local:
	rm -rf asan tsan tests/fuzz/broken
