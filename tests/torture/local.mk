# SPDX-License-Identifier: Apache-2.0
# Torture tests: each allocation and system call of a scenario fails in turn.

# The calls that tests/lib/torture.c can make fail.
TORTURE_WRAPS = \
	-Wl,--wrap=malloc,--wrap=calloc,--wrap=realloc,--wrap=free,--wrap=aligned_alloc \
	-Wl,--wrap=posix_memalign,--wrap=strdup,--wrap=strndup \
	-Wl,--wrap=accept4,--wrap=bind,--wrap=connect,--wrap=eventfd,--wrap=fallocate \
	-Wl,--wrap=fdatasync,--wrap=flock,--wrap=fstat,--wrap=fsync,--wrap=ftruncate,--wrap=listen \
	-Wl,--wrap=memfd_create,--wrap=mkdir,--wrap=mkdirat,--wrap=msync,--wrap=pipe2 \
	-Wl,--wrap=pread,--wrap=pwrite,--wrap=read,--wrap=recvmsg,--wrap=rename,--wrap=renameat \
	-Wl,--wrap=sendmsg,--wrap=socket,--wrap=socketpair,--wrap=write \
	-Wl,--wrap=open,--wrap=openat,--wrap=shm_open,--wrap=mmap,--wrap=mremap,--wrap=munmap \
	-Wl,--wrap=__open_2,--wrap=__openat_2,--wrap=__pread_chk,--wrap=pthread_create

check_PROGRAMS += tests/torture/torture
TESTS += tests/torture/torture
tests_torture_torture_CPPFLAGS = $(AM_CPPFLAGS) -I$(srcdir)/tests
tests_torture_torture_CFLAGS = $(AM_CFLAGS) $(LMDB_CFLAGS) $(UV_CFLAGS)
tests_torture_torture_LDADD = $(LIBBUSD) $(LIBBUS_LAYERS)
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
	tests/torture/groups.c \
	tests/torture/metastore.c \
	tests/torture/network.c \
	tests/torture/protocol.c \
	tests/torture/record.c \
	tests/torture/runtime.c \
	tests/torture/scenarios.c \
	tests/torture/scenarios.def \
	tests/torture/scenarios.h \
	tests/torture/shm.c \
	tests/torture/storage.c
