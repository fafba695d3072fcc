# SPDX-License-Identifier: Apache-2.0
# The command-line tool and the demonstration.

# ---- busctl -------------------------------------------------------------------------------------

# Everything except main.c, so that the unit tests can link it.
noinst_LIBRARIES += libbusctl.a
libbusctl_a_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tools
libbusctl_a_CFLAGS = $(AM_CFLAGS) $(CRYPTO_CFLAGS) $(ISAL_CFLAGS) $(JANSSON_CFLAGS) $(NCURSES_CFLAGS)
LIBBUSCTL = libbusctl.a $(CRYPTO_LIBS) $(ISAL_LIBS) $(JANSSON_LIBS) $(NCURSES_LIBS)
libbusctl_a_SOURCES =

libbusctl_a_SOURCES += \
	tools/busctl/output/out.c \
	tools/busctl/output/out.h \
	tools/busctl/output/out_json.c \
	tools/busctl/output/out_text.c \
	tools/busctl/output/progress.c \
	tools/busctl/output/progress.h \
	tools/busctl/output/stdout.c \
	tools/busctl/output/stdout.h \
	tools/busctl/output/table.c \
	tools/busctl/output/table.h \
	tools/busctl/output/text.c \
	tools/busctl/output/text.h

libbusctl_a_SOURCES += \
	tools/busctl/cli/command.h \
	tools/busctl/cli/context.c \
	tools/busctl/cli/context.h \
	tools/busctl/cli/interrupt.c \
	tools/busctl/cli/interrupt.h \
	tools/busctl/cli/moves.c \
	tools/busctl/cli/moves.h \
	tools/busctl/cli/number.c \
	tools/busctl/cli/number.h \
	tools/busctl/cli/offset_spec.c \
	tools/busctl/cli/offset_spec.h \
	tools/busctl/cli/opt.c \
	tools/busctl/cli/opt.h \
	tools/busctl/cli/partition_list.c \
	tools/busctl/cli/partition_list.h \
	tools/busctl/cli/record_limit.c \
	tools/busctl/cli/record_limit.h \
	tools/busctl/cli/replicas.c \
	tools/busctl/cli/replicas.h \
	tools/busctl/cli/timeparse.c \
	tools/busctl/cli/timeparse.h \
	tools/busctl/cli/ttl.c \
	tools/busctl/cli/ttl.h

libbusctl_a_SOURCES += \
	tools/busctl/topic/alter.c \
	tools/busctl/topic/compact.c \
	tools/busctl/topic/create.c \
	tools/busctl/topic/delete.c \
	tools/busctl/topic/delete_records.c \
	tools/busctl/topic/describe.c \
	tools/busctl/topic/list.c \
	tools/busctl/topic/offsets.c

libbusctl_a_SOURCES += \
	tools/busctl/group/delete.c \
	tools/busctl/group/delete_offsets.c \
	tools/busctl/group/describe.c \
	tools/busctl/group/group.c \
	tools/busctl/group/group.h \
	tools/busctl/group/list.c \
	tools/busctl/group/remove_member.c \
	tools/busctl/group/reset.c

libbusctl_a_SOURCES += \
	tools/busctl/transaction/abort.c \
	tools/busctl/transaction/describe.c \
	tools/busctl/transaction/list.c \
	tools/busctl/transaction/resolve.c \
	tools/busctl/transaction/transaction.c \
	tools/busctl/transaction/transaction.h

libbusctl_a_SOURCES += \
	tools/busctl/queue/create.c \
	tools/busctl/queue/delete.c \
	tools/busctl/queue/describe.c \
	tools/busctl/queue/jobs.c \
	tools/busctl/queue/queue.c \
	tools/busctl/queue/queue.h \
	tools/busctl/queue/retry.c

libbusctl_a_SOURCES += \
	tools/busctl/records/answer.c \
	tools/busctl/records/answer.h \
	tools/busctl/records/consume.c \
	tools/busctl/records/consume.h \
	tools/busctl/records/consume_group.c \
	tools/busctl/records/consume_print.c \
	tools/busctl/records/consume_range.c \
	tools/busctl/records/consume_topics.c \
	tools/busctl/records/coprocess.c \
	tools/busctl/records/coprocess.h \
	tools/busctl/records/delivery_count.c \
	tools/busctl/records/delivery_count.h \
	tools/busctl/records/format.c \
	tools/busctl/records/format.h \
	tools/busctl/records/handler.c \
	tools/busctl/records/handler.h \
	tools/busctl/records/input.c \
	tools/busctl/records/input.h \
	tools/busctl/records/lines.c \
	tools/busctl/records/lines.h \
	tools/busctl/records/lock.c \
	tools/busctl/records/produce.c \
	tools/busctl/records/produce.h \
	tools/busctl/records/produce_file.c \
	tools/busctl/records/produce_json.c \
	tools/busctl/records/produce_later.c \
	tools/busctl/records/reply.c \
	tools/busctl/records/request.c \
	tools/busctl/records/supervisor.c \
	tools/busctl/records/supervisor.h \
	tools/busctl/records/work.c

libbusctl_a_SOURCES += \
	tools/busctl/json/scan.c \
	tools/busctl/json/scan.h

libbusctl_a_SOURCES += \
	tools/busctl/mcap/format.c \
	tools/busctl/mcap/format.h \
	tools/busctl/mcap/input.c \
	tools/busctl/mcap/input.h \
	tools/busctl/mcap/json_schema.c \
	tools/busctl/mcap/json_schema.h \
	tools/busctl/mcap/reader.c \
	tools/busctl/mcap/reader.h \
	tools/busctl/mcap/writer.c \
	tools/busctl/mcap/writer.h

libbusctl_a_SOURCES += \
	tools/busctl/recording/bus_source.c \
	tools/busctl/recording/bus_source.h \
	tools/busctl/recording/channels.c \
	tools/busctl/recording/channels.h \
	tools/busctl/recording/definitions.c \
	tools/busctl/recording/definitions.h \
	tools/busctl/recording/export.c \
	tools/busctl/recording/extras.c \
	tools/busctl/recording/extras.h \
	tools/busctl/recording/file_source.c \
	tools/busctl/recording/file_source.h \
	tools/busctl/recording/readahead.c \
	tools/busctl/recording/readahead.h \
	tools/busctl/recording/replay.c \
	tools/busctl/recording/replay_pace.c \
	tools/busctl/recording/replay_pace.h \
	tools/busctl/recording/selection.c \
	tools/busctl/recording/selection.h \
	tools/busctl/recording/source.c \
	tools/busctl/recording/source.h \
	tools/busctl/recording/split_source.c \
	tools/busctl/recording/split_source.h \
	tools/busctl/recording/targets.c \
	tools/busctl/recording/targets.h

libbusctl_a_SOURCES += \
	tools/busctl/sandbox/daemon.c \
	tools/busctl/sandbox/daemon.h \
	tools/busctl/sandbox/directory.c \
	tools/busctl/sandbox/directory.h \
	tools/busctl/sandbox/sandbox.c \
	tools/busctl/sandbox/supervisor.c \
	tools/busctl/sandbox/supervisor.h

libbusctl_a_SOURCES += \
	tools/busctl/log/cleaner_checkpoint.c \
	tools/busctl/log/cleaner_checkpoint.h \
	tools/busctl/log/dump.c \
	tools/busctl/log/index_file.c \
	tools/busctl/log/index_file.h \
	tools/busctl/log/segment_file.c \
	tools/busctl/log/segment_file.h \
	tools/busctl/log/segment_list.c \
	tools/busctl/log/segment_list.h \
	tools/busctl/log/verify.c \
	tools/busctl/log/verify.h \
	tools/busctl/log/verify_command.c \
	tools/busctl/log/verify_index.c \
	tools/busctl/log/verify_transactions.c

libbusctl_a_SOURCES += \
	tools/busctl/security/acl.c \
	tools/busctl/security/acl.h \
	tools/busctl/security/acl_add.c \
	tools/busctl/security/acl_defaults.c \
	tools/busctl/security/acl_defaults.h \
	tools/busctl/security/acl_list.c \
	tools/busctl/security/acl_removal.c \
	tools/busctl/security/acl_removal.h \
	tools/busctl/security/password.c \
	tools/busctl/security/password.h \
	tools/busctl/security/user_list.c \
	tools/busctl/security/user_set.c

libbusctl_a_SOURCES += \
	tools/busctl/table/create.c \
	tools/busctl/table/read.c \
	tools/busctl/table/session.c \
	tools/busctl/table/session.h \
	tools/busctl/table/write.c

libbusctl_a_SOURCES += \
	tools/busctl/config/explain.c \
	tools/busctl/config/list.c \
	tools/busctl/config/resource.c \
	tools/busctl/config/resource.h \
	tools/busctl/config/set.c \
	tools/busctl/config/settings.c \
	tools/busctl/config/settings.h

libbusctl_a_SOURCES += \
	tools/busctl/apply/apply.c \
	tools/busctl/apply/boot.c \
	tools/busctl/apply/boot.h \
	tools/busctl/apply/correct.c \
	tools/busctl/apply/correct.h \
	tools/busctl/apply/definition.c \
	tools/busctl/apply/definition.h \
	tools/busctl/apply/ensure.c \
	tools/busctl/apply/ensure.h \
	tools/busctl/apply/files.c \
	tools/busctl/apply/files.h \
	tools/busctl/apply/parser.c \
	tools/busctl/apply/parser.h \
	tools/busctl/apply/predict.c \
	tools/busctl/apply/predict.h \
	tools/busctl/apply/private_replies.c \
	tools/busctl/apply/private_replies.h \
	tools/busctl/apply/reserve.c \
	tools/busctl/apply/reserve.h \
	tools/busctl/apply/role.c \
	tools/busctl/apply/role.h \
	tools/busctl/apply/run.c \
	tools/busctl/apply/run.h \
	tools/busctl/apply/value.c \
	tools/busctl/apply/value.h \
	tools/busctl/apply/warn.c \
	tools/busctl/apply/warn.h

libbusctl_a_SOURCES += \
	tools/busctl/cluster/backup.c \
	tools/busctl/cluster/client_list.c \
	tools/busctl/cluster/cluster_status.c \
	tools/busctl/cluster/departure.c \
	tools/busctl/cluster/health.c \
	tools/busctl/cluster/health.h \
	tools/busctl/cluster/health_queries.c \
	tools/busctl/cluster/health_queries.h \
	tools/busctl/cluster/history.c \
	tools/busctl/cluster/invite.c \
	tools/busctl/cluster/balance.c \
	tools/busctl/cluster/recover.c \
	tools/busctl/cluster/status.c \
	tools/busctl/cluster/upgrade.c

libbusctl_a_SOURCES += \
	tools/busctl/bench/baseline.c \
	tools/busctl/bench/bench.c \
	tools/busctl/bench/bench.h \
	tools/busctl/bench/client.c \
	tools/busctl/bench/durable.c \
	tools/busctl/bench/idle.c \
	tools/busctl/bench/latency.c \
	tools/busctl/bench/queue.c \
	tools/busctl/bench/request.c \
	tools/busctl/bench/suite.c \
	tools/busctl/bench/throughput.c \
	tools/busctl/bench/transaction.c \
	tools/busctl/bench/workers.c \
	tools/busctl/bench/workers.h

libbusctl_a_SOURCES += \
	tools/busctl/top/batch_mode.c \
	tools/busctl/top/frame.c \
	tools/busctl/top/frame.h \
	tools/busctl/top/interactive.c \
	tools/busctl/top/rates.c \
	tools/busctl/top/rates.h \
	tools/busctl/top/sample.c \
	tools/busctl/top/sample.h \
	tools/busctl/top/screen.c \
	tools/busctl/top/screen.h \
	tools/busctl/top/terminfo.c \
	tools/busctl/top/top.c \
	tools/busctl/top/top.h

libbusctl_a_SOURCES += \
	tools/busctl/commands.c \
	tools/busctl/commands.def \
	tools/busctl/complete.c \
	tools/busctl/help.c

bin_PROGRAMS += tools/busctl/busctl
tools_busctl_busctl_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tools
tools_busctl_busctl_LDADD = $(LIBBUSCTL) $(LIBBUS_LAYERS)
tools_busctl_busctl_CFLAGS = $(AM_CFLAGS) $(CRYPTO_CFLAGS) $(SNAPPY_CFLAGS)
tools_busctl_busctl_LDFLAGS = $(AM_LDFLAGS) -Wl,--as-needed
tools_busctl_busctl_SOURCES = tools/busctl/main.c tools/busctl/cli/on_demand.c

# The documents use the installed name.
tools/busctl/shmbusctl:
	$(AM_V_GEN)$(MKDIR_P) tools/busctl && ln -sf busctl $@
noinst_DATA += tools/busctl/shmbusctl
CLEANFILES += tools/busctl/shmbusctl

COMPLETIONS = tools/busctl/completion.bash tools/busctl/completion.fish tools/busctl/completion.zsh
COMPLETION_INPUTS = $(COMPLETIONS:=.in)
$(COMPLETIONS): $(COMPLETION_INPUTS) Makefile
	$(AM_V_GEN)$(MKDIR_P) tools/busctl && $(SUBSTITUTE) $(srcdir)/$@.in >$@.made && mv $@.made $@
noinst_DATA += $(COMPLETIONS)
CLEANFILES += $(COMPLETIONS)
EXTRA_DIST += $(COMPLETION_INPUTS)

# Shell functions for the files that are named after the tool. The first argument is a directory, or
# "no" to do nothing. The alias is left out of /usr/share, where systemd has files of that name.
TOOL_FILES = set -e; name=$(TOOL_NAME); alias=$(TOOL_ALIAS); \
	has_alias() { \
		case $$(realpath -m "$$1") in /usr/share/*) return 1 ;; esac; \
		test "$$1" != no && test $$alias != $$name; \
	}; \
	add_alias() { ! has_alias "$$1" || ln -sf $$name$$2 "$(DESTDIR)$$1/$$alias$$2"; }; \
	remove_alias() { ! has_alias "$$1" || rm -f "$(DESTDIR)$$1/$$alias$$2"; }; \
	add_completion() { \
		test "$$1" != no || return 0; \
		$(MKDIR_P) "$(DESTDIR)$$1"; \
		$(INSTALL_DATA) tools/busctl/completion.$$2 "$(DESTDIR)$$1/$$3"; \
	}; \
	remove_completion() { test "$$1" = no || rm -f "$(DESTDIR)$$1/$$2"; }

install-exec-hook: install-tool-alias
install-data-hook: install-tool-data
uninstall-hook: uninstall-tool-files
install-tool-alias:
	$(AM_V_at)$(TOOL_FILES); add_alias "$(bindir)"
install-tool-data: $(COMPLETIONS)
	$(AM_V_at)$(TOOL_FILES); \
	add_completion "$(bashcompletiondir)" bash $$name; \
	add_completion "$(fishcompletiondir)" fish $$name.fish; \
	add_completion "$(zshcompletiondir)" zsh _$$name; \
	add_alias "$(bashcompletiondir)"; \
	add_alias "$(fishcompletiondir)" .fish; \
	add_alias "$(man1dir)" .1
uninstall-tool-files:
	$(AM_V_at)$(TOOL_FILES); \
	remove_completion "$(bashcompletiondir)" $$name; \
	remove_completion "$(fishcompletiondir)" $$name.fish; \
	remove_completion "$(zshcompletiondir)" _$$name; \
	remove_alias "$(bindir)"; \
	remove_alias "$(bashcompletiondir)"; \
	remove_alias "$(fishcompletiondir)" .fish; \
	remove_alias "$(man1dir)" .1
PHONY += install-tool-alias install-tool-data uninstall-tool-files

# ---- demo: the program that ./quickstart runs ---------------------------------------------------

noinst_PROGRAMS += tools/demo/demo
tools_demo_demo_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tools
tools_demo_demo_LDADD = $(LIBBUS_LAYERS)
tools_demo_demo_SOURCES = \
	tools/demo/clients.c \
	tools/demo/clients.h \
	tools/demo/cluster.c \
	tools/demo/cluster.h \
	tools/demo/daemon.c \
	tools/demo/daemon.h \
	tools/demo/main.c \
	tools/demo/process.c \
	tools/demo/process.h \
	tools/demo/stanzas.c \
	tools/demo/stanzas.h \
	tools/demo/stream.c \
	tools/demo/stream.h \
	tools/demo/traffic.c \
	tools/demo/traffic.h
