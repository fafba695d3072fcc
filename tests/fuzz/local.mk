# SPDX-License-Identifier: Apache-2.0
# Fuzz targets. Each decoder has a fuzz_NAME.c and a corpus/NAME/. With --enable-fuzz, libFuzzer
# drives the target; otherwise replay.c runs the corpus through it once.

FUZZERS = \
	tests/fuzz/fuzz_batch \
	tests/fuzz/fuzz_command \
	tests/fuzz/fuzz_config \
	tests/fuzz/fuzz_control \
	tests/fuzz/fuzz_definitions \
	tests/fuzz/fuzz_http \
	tests/fuzz/fuzz_index \
	tests/fuzz/fuzz_mcap \
	tests/fuzz/fuzz_meta \
	tests/fuzz/fuzz_peer \
	tests/fuzz/fuzz_protocol \
	tests/fuzz/fuzz_requests \
	tests/fuzz/fuzz_sasl \
	tests/fuzz/fuzz_solo \
	tests/fuzz/fuzz_take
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
	tests/fuzz/corpus/control \
	tests/fuzz/corpus/definitions \
	tests/fuzz/corpus/http \
	tests/fuzz/corpus/index \
	tests/fuzz/corpus/mcap \
	tests/fuzz/corpus/meta \
	tests/fuzz/corpus/peer \
	tests/fuzz/corpus/protocol \
	tests/fuzz/corpus/requests \
	tests/fuzz/corpus/sasl \
	tests/fuzz/corpus/solo \
	tests/fuzz/corpus/take \
	tests/fuzz/replay.c \
	tests/fuzz/run.sh \
	tests/fuzz/target.h

tests_fuzz_fuzz_batch_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_batch_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_batch_LDADD = librecord.la libbase.la
tests_fuzz_fuzz_batch_SOURCES = tests/fuzz/fuzz_batch.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_command_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_command_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_command_LDADD = $(BUSD_LAYERS)
tests_fuzz_fuzz_command_SOURCES = tests/fuzz/fuzz_command.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_config_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_config_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_config_LDADD = $(BUSD_LAYERS)
tests_fuzz_fuzz_config_SOURCES = tests/fuzz/fuzz_config.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_definitions_CPPFLAGS = $(FUZZ_CPPFLAGS) -I$(srcdir)/tools
tests_fuzz_fuzz_definitions_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_definitions_LDADD = $(LIBBUSCTL) $(LIBBUS_LAYERS)
tests_fuzz_fuzz_definitions_SOURCES = tests/fuzz/fuzz_definitions.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_mcap_CPPFLAGS = $(FUZZ_CPPFLAGS) -I$(srcdir)/tools
tests_fuzz_fuzz_mcap_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_mcap_LDADD = $(LIBBUSCTL) $(LIBBUS_LAYERS)
tests_fuzz_fuzz_mcap_SOURCES = tests/fuzz/fuzz_mcap.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_meta_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_meta_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_meta_LDADD = $(BUSD_LAYERS)
tests_fuzz_fuzz_meta_SOURCES = tests/fuzz/fuzz_meta.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_control_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_control_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_control_LDADD = libshm.la librecord.la libbase.la
tests_fuzz_fuzz_control_SOURCES = tests/fuzz/fuzz_control.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_http_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_http_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_http_LDADD = $(BUSD_LAYERS)
tests_fuzz_fuzz_http_SOURCES = tests/fuzz/fuzz_http.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_index_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_index_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_index_LDADD = $(LIBBUSD) libdatadir.la libshm.la libprotocol.la librecord.la libbase.la
tests_fuzz_fuzz_index_SOURCES = tests/fuzz/fuzz_index.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_peer_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_peer_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_peer_LDADD = $(BUSD_LAYERS)
tests_fuzz_fuzz_peer_SOURCES = tests/fuzz/fuzz_peer.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_protocol_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_protocol_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_protocol_LDADD = libprotocol.la libbase.la
tests_fuzz_fuzz_protocol_SOURCES = tests/fuzz/fuzz_protocol.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_requests_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_requests_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_requests_LDADD = $(BUSD_LAYERS)
tests_fuzz_fuzz_requests_SOURCES = \
	tests/fuzz/fuzz_requests.c \
	tests/fuzz/request_maker.c \
	tests/fuzz/request_maker.h \
	tests/fuzz/request_fixture.c \
	tests/fuzz/request_fixture.h \
	$(FUZZ_DRIVER)

tests_fuzz_fuzz_sasl_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_sasl_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_sasl_LDADD = $(BUSD_LAYERS)
tests_fuzz_fuzz_sasl_SOURCES = tests/fuzz/fuzz_sasl.c $(FUZZ_DRIVER)

tests_fuzz_fuzz_solo_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_solo_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_solo_LDADD = $(BUSD_LAYERS)
tests_fuzz_fuzz_solo_SOURCES = \
	tests/fuzz/fuzz_solo.c \
	tests/fuzz/request_fixture.c \
	tests/lib/forgery.c \
	tests/lib/forgery.h \
	$(FUZZ_DRIVER)

tests_fuzz_fuzz_take_CPPFLAGS = $(FUZZ_CPPFLAGS)
tests_fuzz_fuzz_take_LDFLAGS = $(FUZZ_LINK_FLAGS)
tests_fuzz_fuzz_take_LDADD = $(BUSD_LAYERS)
tests_fuzz_fuzz_take_SOURCES = \
	tests/fuzz/fuzz_take.c \
	tests/fuzz/request_fixture.c \
	tests/fuzz/take_fixture.c \
	tests/fuzz/take_fixture.h \
	$(FUZZ_DRIVER)
