# SPDX-License-Identifier: Apache-2.0
# The build of shmbus. Every check that can fail names the Debian package that is needed.
AC_PREREQ([2.71])
AC_INIT([shmbus], [0.7.0])
AC_CONFIG_SRCDIR([libbus/base/err.c])
AC_CONFIG_AUX_DIR([build-aux])
AC_CONFIG_MACRO_DIRS([m4])
AC_CONFIG_HEADERS([config.h])
AM_INIT_AUTOMAKE([1.16 foreign subdir-objects no-dist-gzip dist-xz tar-ustar -Wall -Wno-override])
AM_SILENT_RULES([yes])
AC_ARG_PROGRAM

# libtool's library version, current:revision:age; see the libtool manual before a release.
AC_SUBST([LIBBUS_VERSION_INFO], [0:0:0])

# ---- tools -----------------------------------------------------------------------------------

# The default compiler is often too old, while a newer one is installed under another name.
AC_MSG_CHECKING([for GCC 16 or Clang 22])
AS_IF([test "$cross_compiling" = no], [cross_host=], [cross_host=$host_alias])
compiler=`"$srcdir/packaging/find_compiler.sh" "$CC" "$cross_host"`
AC_MSG_RESULT([${compiler:-no}])
AS_IF([test -z "$compiler"],
    [AC_MSG_ERROR([shmbus is written in C23, and needs GCC 16, Clang 22 or a later release of
either${CC:+, but CC is "$CC"}: apt-get install clang-22. Without such a compiler, use the bundle, the
wheels or the container image; see docs/install.md.])])
CC=$compiler
AC_PROG_CC
AC_MSG_CHECKING([whether pointers have 64 bits])
AC_COMPILE_IFELSE([AC_LANG_SOURCE([[_Static_assert(__SIZEOF_POINTER__ == 8, "");]])],
    [AC_MSG_RESULT([yes])],
    [AC_MSG_RESULT([no])
     AC_MSG_ERROR([shmbus needs a 64-bit system, because it maps gigabytes of each partition and
shares 64-bit atomics between processes: build for amd64 or arm64, on a Raspberry Pi with the
64-bit edition of its OS. A 32-bit program can use a Kafka client instead of libbus.])])
m4_ifdef([AM_PROG_AR], [AM_PROG_AR])
AC_PROG_SED
AC_PATH_PROG([BASH], [bash])
AS_IF([test -z "$BASH"], [AC_MSG_ERROR([bash is missing: apt-get install bash])])
AC_PROG_MKDIR_P
AC_CHECK_TOOL([OBJCOPY], [objcopy])
AS_IF([test -z "$OBJCOPY"], [AC_MSG_ERROR([objcopy is missing: apt-get install binutils])])
# Not every linker writes RUNPATH by default. Without it, LD_LIBRARY_PATH cannot select the libbus of
# the build directory, so libtool links each program again at its first run, under another name.
LDFLAGS="-Wl,--enable-new-dtags $LDFLAGS"
LT_INIT([disable-static pic-only])
AM_PATH_PYTHON([3.9], [], [AC_MSG_ERROR([Python 3.9 or newer is needed to build: apt-get install python3])])
PKG_PROG_PKG_CONFIG([0.29])
AS_IF([test -z "$PKG_CONFIG"], [AC_MSG_ERROR([pkg-config is missing: apt-get install pkg-config])])

# ---- options ---------------------------------------------------------------------------------

AC_ARG_ENABLE([daemon],
    [AS_HELP_STRING([--disable-daemon], [build libbus and its bindings, without busd and busctl])])
AM_CONDITIONAL([WITH_DAEMON], [test "x$enable_daemon" != xno])
AC_ARG_ENABLE([werror], [AS_HELP_STRING([--enable-werror], [warnings are errors (for CI)])])
AC_ARG_ENABLE([hardening],
    [AS_HELP_STRING([--disable-hardening], [add no flags for hardening, such as _FORTIFY_SOURCE])])
AC_ARG_ENABLE([asan],
    [AS_HELP_STRING([--enable-asan], [build with the address and undefined behaviour sanitizers])])
AC_ARG_ENABLE([tsan], [AS_HELP_STRING([--enable-tsan], [build with the thread sanitizer])])
AC_ARG_ENABLE([lock-checks],
    [AS_HELP_STRING([--enable-lock-checks],
        [abort if a function lacks a lock that it requires (default with asan, tsan and coverage)])])
AC_ARG_ENABLE([fuzz],
    [AS_HELP_STRING([--enable-fuzz], [build tests/fuzz with libFuzzer (needs CC=clang-22)])])
AC_ARG_ENABLE([coverage],
    [AS_HELP_STRING([--enable-coverage], [count the code that runs, for llvm-cov (needs CC=clang-22)])])
AC_ARG_WITH([systemdsystemunitdir],
    [AS_HELP_STRING([--with-systemdsystemunitdir=DIR],
        [directory for the systemd unit @<:@PREFIX/lib/systemd/system@:>@; no: do not install it])],
    [], [with_systemdsystemunitdir='${prefix}/lib/systemd/system'])
AC_ARG_WITH([sysusersdir],
    [AS_HELP_STRING([--with-sysusersdir=DIR],
        [directory for the sysusers.d file @<:@PREFIX/lib/sysusers.d@:>@; no: do not install it])],
    [], [with_sysusersdir='${prefix}/lib/sysusers.d'])
AC_ARG_WITH([bashcompletiondir],
    [AS_HELP_STRING([--with-bashcompletiondir=DIR],
        [directory for the bash completion @<:@DATADIR/bash-completion/completions@:>@; no: do not install it])],
    [], [with_bashcompletiondir='${datadir}/bash-completion/completions'])
AC_ARG_WITH([fishcompletiondir],
    [AS_HELP_STRING([--with-fishcompletiondir=DIR],
        [directory for the fish completion @<:@DATADIR/fish/vendor_completions.d@:>@; no: do not install it])],
    [], [with_fishcompletiondir='${datadir}/fish/vendor_completions.d'])
AC_ARG_WITH([zshcompletiondir],
    [AS_HELP_STRING([--with-zshcompletiondir=DIR],
        [directory for the zsh completion @<:@DATADIR/zsh/site-functions@:>@; no: do not install it])],
    [], [with_zshcompletiondir='${datadir}/zsh/site-functions'])

AS_IF([test "x$enable_asan" = xyes && test "x$enable_tsan" = xyes],
    [AC_MSG_ERROR([--enable-asan and --enable-tsan exclude each other: build twice, in two directories])])

AC_SUBST([systemdsystemunitdir], [$with_systemdsystemunitdir])
AC_SUBST([sysusersdir], [$with_sysusersdir])
AC_SUBST([bashcompletiondir], [$with_bashcompletiondir])
AC_SUBST([fishcompletiondir], [$with_fishcompletiondir])
AC_SUBST([zshcompletiondir], [$with_zshcompletiondir])
AM_CONDITIONAL([WITH_SYSTEMD_UNIT], [test "x$with_systemdsystemunitdir" != xno])
AM_CONDITIONAL([WITH_SYSUSERS], [test "x$with_sysusersdir" != xno])

# ---- flags -----------------------------------------------------------------------------------

# SHMBUS_TRY_CFLAGS(VARIABLE, FLAGS): appends each of FLAGS that the compiler accepts to VARIABLE.
AC_DEFUN([SHMBUS_TRY_CFLAGS], [
    for flag in $2; do
        AC_MSG_CHECKING([whether $CC accepts $flag])
        saved_CFLAGS=$CFLAGS
        CFLAGS="$CFLAGS -Werror $flag"
        AC_COMPILE_IFELSE([AC_LANG_PROGRAM([], [])],
            [AC_MSG_RESULT([yes]); $1="$$1 $flag"], [AC_MSG_RESULT([no])])
        CFLAGS=$saved_CFLAGS
    done
])

WARN_CFLAGS=
SHMBUS_TRY_CFLAGS([WARN_CFLAGS], [-Wall -Wextra -Wshadow -Wconversion -Wstrict-prototypes \
    -Wmissing-prototypes -Wvla -Wformat=2 -Wundef -Wpointer-arith -Wno-format-nonliteral \
    -Wlogical-op -Wduplicated-cond -Wflex-array-member-not-at-end])
AS_IF([test "x$enable_werror" = xyes], [WARN_CFLAGS="$WARN_CFLAGS -Werror"])
AC_SUBST([WARN_CFLAGS])

AC_ARG_VAR([CC_FOR_BUILD], [C compiler for the program that generates the manuals during the build])
AC_ARG_VAR([CFLAGS_FOR_BUILD], [flags for CC_FOR_BUILD])
AS_IF([test "$cross_compiling" = no && test -z "$CC_FOR_BUILD"],
    [CC_FOR_BUILD=$CC CFLAGS_FOR_BUILD=${CFLAGS_FOR_BUILD-$WARN_CFLAGS}])
CC_FOR_BUILD=`"$srcdir/packaging/find_compiler.sh" "$CC_FOR_BUILD"` ||
    AC_MSG_ERROR([CC_FOR_BUILD must be GCC 16 or Clang 22 for this machine: apt-get install clang-22])

MODE_CFLAGS=
MODE_LDFLAGS=
AS_IF([test "x$enable_asan" = xyes], [
    MODE_CFLAGS="-fsanitize=address,undefined -fno-sanitize-recover=all -fno-omit-frame-pointer"
    MODE_LDFLAGS="-fsanitize=address,undefined"
])
AS_IF([test "x$enable_tsan" = xyes], [
    MODE_CFLAGS="-fsanitize=thread -fno-omit-frame-pointer"
    MODE_LDFLAGS="-fsanitize=thread"
    # gcc warns that it does not model fences; our fences are paired with atomics that it does model.
    SHMBUS_TRY_CFLAGS([MODE_CFLAGS], [-Wno-tsan])
])
FUZZ_LDFLAGS=
AS_IF([test "x$enable_fuzz" = xyes], [
    MODE_CFLAGS="$MODE_CFLAGS -fsanitize=fuzzer-no-link"
    FUZZ_LDFLAGS="-fsanitize=fuzzer"
])
AS_IF([test "x$enable_coverage" = xyes], [
    # The tests end most processes with SIGKILL, and gcov writes its counters only at exit. With %c,
    # clang keeps them in a mapped file instead. -Wp keeps libtool from separating the two words.
    MODE_CFLAGS="$MODE_CFLAGS -fprofile-instr-generate=$PWD/profiles/%m%c.profraw"
    MODE_CFLAGS="$MODE_CFLAGS -fcoverage-mapping -Wp,-mllvm,-runtime-counter-relocation"
])
AC_SUBST([MODE_CFLAGS])
AC_SUBST([MODE_LDFLAGS])
AC_SUBST([FUZZ_LDFLAGS])
AM_CONDITIONAL([WITH_FUZZ], [test "x$enable_fuzz" = xyes])
AM_CONDITIONAL([WITH_ASAN], [test "x$enable_asan" = xyes])
AM_CONDITIONAL([WITH_TSAN], [test "x$enable_tsan" = xyes])
AM_CONDITIONAL([WITH_SANITIZER], [test -n "$MODE_CFLAGS"])
AS_IF([test -n "$MODE_CFLAGS"], [
    AC_MSG_CHECKING([whether $CC can link with $MODE_CFLAGS])
    saved_CFLAGS=$CFLAGS
    saved_LDFLAGS=$LDFLAGS
    CFLAGS="$CFLAGS $MODE_CFLAGS"
    LDFLAGS="$LDFLAGS $MODE_LDFLAGS"
    AC_LINK_IFELSE([AC_LANG_PROGRAM([], [])], [AC_MSG_RESULT([yes])], [
        AC_MSG_RESULT([no])
        AC_MSG_ERROR([this mode needs a compiler with its runtime: for CC=clang-22, apt-get install libclang-rt-22-dev])
    ])
    CFLAGS=$saved_CFLAGS
    LDFLAGS=$saved_LDFLAGS
])

# See libbus/base/lock_check.h. This is not in MODE_CFLAGS, which would make some tests skip.
AS_CASE([$enable_asan$enable_tsan$enable_coverage], [*yes*], [: "${enable_lock_checks:=yes}"])
AS_IF([test "x$enable_lock_checks" = xyes], [LOCK_CHECK_CFLAGS=-DLOCK_CHECKS=1])
AC_SUBST([LOCK_CHECK_CFLAGS])

# See COUNTED_BY in libbus/protocol/schema.h. Only Clang has this flag, with which an array may name
# a count that is declared after it.
AS_IF([test "x$enable_asan" = xyes],
    [SHMBUS_TRY_CFLAGS([BOUNDS_CHECK_CFLAGS], [-fexperimental-late-parse-attributes])])
AC_SUBST([BOUNDS_CHECK_CFLAGS], ["${BOUNDS_CHECK_CFLAGS:+$BOUNDS_CHECK_CFLAGS -DBOUNDS_CHECKS=1}"])

# A sanitizer does not check the functions that _FORTIFY_SOURCE substitutes.
HARDENED=no
AS_IF([test "x$enable_hardening" != xno && test -z "$MODE_CFLAGS"], [
    HARDENED=yes
    HARDENING_LDFLAGS=-Wl,-z,relro,-z,now
    SHMBUS_TRY_CFLAGS([HARDENING_CFLAGS], [-fstack-protector-strong -fstack-clash-protection \
        -fcf-protection])
    AC_MSG_CHECKING([whether to define _FORTIFY_SOURCE])
    AC_COMPILE_IFELSE([AC_LANG_SOURCE([[#if defined _FORTIFY_SOURCE || !defined __OPTIMIZE__
#error the compiler or the user has chosen a level, or it would have no effect
#endif]])],
        [AC_MSG_RESULT([yes]); HARDENING_CFLAGS="$HARDENING_CFLAGS -D_FORTIFY_SOURCE=3"],
        [AC_MSG_RESULT([no])])
])
AC_SUBST([HARDENED])
AC_SUBST([HARDENING_CFLAGS])
AC_SUBST([HARDENING_LDFLAGS])

AC_MSG_CHECKING([whether the linker accepts a version script])
saved_LDFLAGS=$LDFLAGS
LDFLAGS="$LDFLAGS -Wl,--version-script=$srcdir/libbus.map -shared -fPIC"
AC_LINK_IFELSE([AC_LANG_SOURCE([[int bus_probe(void); int bus_probe(void) { return 0; }]])],
    [AC_MSG_RESULT([yes])],
    [AC_MSG_RESULT([no]); AC_MSG_ERROR([the linker must accept a version script: apt-get install binutils])])
LDFLAGS=$saved_LDFLAGS

# With link-time optimization, the object in libbus.a must be machine code for objcopy to edit it.
RELOCATABLE_FLAGS=
AS_CASE([$CFLAGS], [*-flto*], [
    RELOCATABLE_FLAGS=$CFLAGS
    $CC --version | grep -q clang || RELOCATABLE_FLAGS="$CFLAGS -flinker-output=nolto-rel"
])
AC_SUBST([RELOCATABLE_FLAGS])

# ---- the system ------------------------------------------------------------------------------

AC_CHECK_HEADERS([linux/futex.h sys/eventfd.h sys/mman.h], [],
    [AC_MSG_ERROR([shmbus needs Linux and its headers: apt-get install linux-libc-dev])])
AC_SEARCH_LIBS([shm_open], [rt], [], [AC_MSG_ERROR([shm_open is missing: apt-get install libc6-dev])])
AC_SEARCH_LIBS([pthread_create], [pthread], [],
    [AC_MSG_ERROR([POSIX threads are missing: apt-get install libc6-dev])])

# ---- libraries -------------------------------------------------------------------------------

# SHMBUS_NEED(VARIABLE, MODULE, WHAT, PACKAGE): a required library.
AC_DEFUN([SHMBUS_NEED], [
    PKG_CHECK_MODULES([$1], [$2], [],
        [AC_MSG_ERROR([$3 is missing or too old (required: $2): apt-get install $4])])
])

# SHMBUS_USE(VARIABLE, MODULE, WHAT, PACKAGE): an optional library.
AC_DEFUN([SHMBUS_USE], [
    PKG_CHECK_MODULES([$1], [$2],
        [AC_DEFINE([HAVE_$1], [1], [Define if $3 is available.])],
        [AC_MSG_NOTICE([$3 is missing, so support for it is disabled: apt-get install $4])])
])

AC_CHECK_HEADERS([uthash.h utlist.h], [],
    [AC_MSG_ERROR([uthash is missing: apt-get install uthash-dev])])
SHMBUS_NEED([ZSTD], [libzstd >= 1.4], [zstd], [libzstd-dev])

AS_IF([test "x$enable_daemon" != xno], [
# Earlier versions can lose committed entries, or free memory twice. The code after that release has
# other rules for who frees entries. This check comes first, because on many systems it is the one
# that no package can satisfy.
PKG_CHECK_MODULES([RAFT], [raft = 0.22.1], [],
    [raft_version=`$PKG_CONFIG --modversion raft 2>/dev/null`
     AC_MSG_ERROR([busd needs exactly C-Raft 0.22.1; found: ${raft_version:-none}.
On Debian 13: apt-get install libraft-dev. On Debian 12 and Ubuntu, ./quickstart build unpacks it
into build/raft; add that directory to PKG_CONFIG_PATH. Its source is the tag v0.22.1 of the project
cowsql/raft. Do not use the development branch, which has the same number but another API.
To build only the client library, use --disable-daemon. See docs/install.md.])])
# busd verifies the pages of LMDB's files itself. Their format changes in 0.9.90, which precedes 1.0.
PKG_CHECK_MODULES([LMDB], [lmdb < 0.9.90], [],
    [lmdb_version=`$PKG_CONFIG --modversion lmdb 2>/dev/null`
     AC_MSG_ERROR([busd needs LMDB 0.9, because 1.0 has another file format; found: ${lmdb_version:-none}.
On Debian and Ubuntu: apt-get install liblmdb-dev. See docs/install.md.])])
SHMBUS_NEED([UV], [libuv >= 1.40], [libuv], [libuv1-dev])
SHMBUS_NEED([JANSSON], [jansson >= 2.10], [jansson], [libjansson-dev])
SHMBUS_NEED([PCRE2], [libpcre2-8 >= 10.30], [PCRE2], [libpcre2-dev])
SHMBUS_NEED([CRYPTO], [libcrypto >= 3.0], [libcrypto of OpenSSL], [libssl-dev])
SHMBUS_NEED([NCURSES], [ncursesw], [ncurses], [libncurses-dev])
SHMBUS_NEED([OPENSSL], [openssl >= 3.0], [OpenSSL], [libssl-dev])
# nng has no pkg-config file.
AC_MSG_CHECKING([for nng >= 1.5.2 and < 2])
AC_COMPILE_IFELSE([AC_LANG_PROGRAM([[#include <nng/nng.h>
#if NNG_MAJOR_VERSION != 1 || NNG_MINOR_VERSION * 100 + NNG_PATCH_VERSION < 502
#error
#endif]])], [AC_MSG_RESULT([yes])],
    [AC_MSG_RESULT([no])
     AC_MSG_ERROR([nng is missing or has another version: apt-get install libnng-dev])])
AC_SUBST([NNG_LIBS], [-lnng])
# busd embeds Chart.js for its web console. The other major versions have another API.
AC_ARG_WITH([chart-js],
    [AS_HELP_STRING([--with-chart-js=FILE],
        [chart.min.js of Chart.js 3 @<:@/usr/share/javascript/chart.js/chart.min.js@:>@])])
AS_CASE([$with_chart_js],
    ["" | yes], [chart_js=/usr/share/javascript/chart.js/chart.min.js], [chart_js=$with_chart_js])
AS_IF([grep -qs 'Chart\.js v3\.' "$chart_js"], [CHART_JS=$(realpath -s "$chart_js")],
    [test "${with_chart_js:-no}" != no],
    [AC_MSG_ERROR([$chart_js is missing, or is not Chart.js 3: apt-get install libjs-chart.js])],
    [AC_MSG_NOTICE([Chart.js 3 is missing, so the web console has no charts: apt-get install libjs-chart.js])
     CHART_JS='$(srcdir)/busd/console/no_chart.js'])
AC_SUBST([CHART_JS])
])

SHMBUS_USE([LZ4], [liblz4], [lz4], [liblz4-dev])
SHMBUS_USE([SNAPPY], [snappy], [snappy], [libsnappy-dev])
SHMBUS_USE([ZLIB], [zlib], [zlib], [zlib1g-dev])
SHMBUS_USE([ISAL], [libisal], [ISA-L], [libisal-dev])
# The libraries that libbus.a needs. Snappy is written in C++, which its own .pc file omits.
AC_SUBST([STATIC_LIBS], ["$LZ4_LIBS $ZLIB_LIBS $SNAPPY_LIBS ${SNAPPY_LIBS:+-lstdc++ -lm}"])
PKG_CHECK_MODULES([CUNIT], [cunit], [have_cunit=yes],
    [have_cunit=no
     AC_MSG_NOTICE([CUnit is missing, so make check will fail: apt-get install libcunit1-dev])])
AM_CONDITIONAL([HAVE_CUNIT], [test "x$have_cunit" = xyes])
PKG_CHECK_MODULES([RDKAFKA], [rdkafka >= 2.0], [have_rdkafka=yes],
    [have_rdkafka=no
     AC_MSG_NOTICE([librdkafka 2 is missing, so shmbus-forward is not built: apt-get install librdkafka-dev])])
AM_CONDITIONAL([HAVE_RDKAFKA], [test "x$have_rdkafka" = xyes])

AC_ARG_ENABLE([mosquitto], [AS_HELP_STRING([--disable-mosquitto], [omit the plug-in for Mosquitto])])
AC_ARG_VAR([MOSQUITTO_CPPFLAGS], [preprocessor flags that find mosquitto_broker.h])
have_mosquitto=no
AS_IF([test "x$enable_mosquitto" != xno], [
    PKG_CHECK_MODULES([LIBMOSQUITTO], [libmosquitto >= 2.0], [
        saved_CPPFLAGS=$CPPFLAGS
        CPPFLAGS="$CPPFLAGS $MOSQUITTO_CPPFLAGS $LIBMOSQUITTO_CFLAGS"
        AC_CHECK_HEADER([mosquitto_broker.h], [have_mosquitto=yes])
        CPPFLAGS=$saved_CPPFLAGS
    ], [:])
    hint="apt-get install libmosquitto-dev mosquitto-dev"
    AS_CASE([$have_mosquitto:$enable_mosquitto],
        [no:yes], [AC_MSG_ERROR([the plug-in needs the headers of Mosquitto 2: $hint])],
        [no:*], [AC_MSG_NOTICE([Mosquitto 2 is missing, so its plug-in is not built: $hint])])
])
AM_CONDITIONAL([WITH_MOSQUITTO], [test $have_mosquitto = yes])

# ---- bindings --------------------------------------------------------------------------------

# SHMBUS_BINDING(OPTION, LANGUAGE, TEST, WHAT, PACKAGES): sets have_OPTION to whether the shell
# commands TEST succeed, unless --disable-OPTION is given. With --enable-OPTION, the binding
# must be available.
AC_DEFUN([SHMBUS_BINDING], [
    AC_ARG_ENABLE([$1], [AS_HELP_STRING([--disable-$1], [omit the $2 binding])])
    AC_MSG_CHECKING([for $4])
    have_$1=no
    AS_IF([test "x$enable_$1" != xno && { $3; } >&AS_MESSAGE_LOG_FD 2>&1], [have_$1=yes])
    AC_MSG_RESULT([$have_$1])
    AS_IF([test $have_$1 = yes || test "x$enable_$1" = xno], [],
        [test "x$enable_$1" = xyes],
        [AC_MSG_ERROR([the $2 binding needs $4: apt-get install $5])],
        [AC_MSG_NOTICE([the $2 binding is disabled, because it needs $4: apt-get install $5])])
])

# The C++ binding consists of headers, so only the tests run this compiler.
AC_ARG_VAR([CXX], [C++ compiler command])
AC_CHECK_TOOLS([CXX], [c++ g++ clang++], [false])
SHMBUS_BINDING([cxx], [C++],
    [printf '@%:@include <span>\nstd::span<int> s;\n' | $CXX -std=c++20 -fsyntax-only -x c++ -],
    [a C++20 compiler], [g++])
AS_IF([test $have_cxx = no], [CXX=])
AM_CONDITIONAL([WITH_CXX], [test $have_cxx = yes])

python_include=`$PYTHON -c 'import sysconfig; print(sysconfig.get_path("include"))'`
AC_SUBST([PYTHON_CPPFLAGS], ["-isystem $python_include"])
# The module uses the stable ABI, which a free-threaded Python lacks.
SHMBUS_BINDING([python], [Python],
    [printf '@%:@include <Python.h>\n@%:@ifdef Py_GIL_DISABLED\n@%:@error\n@%:@endif\n' |
        $CC $CPPFLAGS $PYTHON_CPPFLAGS -E -o /dev/null -],
    [the headers of $PYTHON, which must not be free-threaded], [python3-dev])
# In /usr/local, the Python of Debian and Ubuntu does not search the directory that automake selects.
python_platlib=`$PYTHON -c 'import sysconfig; print(sysconfig.get_path("platlib"))'`
AS_CASE([$prefix:$python_platlib], [NONE:/usr/local/lib/* | /usr/local:/usr/local/lib/*],
    [pyexecdir="\${exec_prefix}${python_platlib@%:@/usr/local}"])
AC_SUBST([HAVE_PYTHON_BINDING], [$have_python])
AM_CONDITIONAL([WITH_PYTHON], [test $have_python = yes])

# Applications build the crates themselves, so only the tests run cargo. They prefer the
# distribution's toolchain, which is usually the oldest.
AC_ARG_VAR([CARGO], [path of cargo; rustc and rustdoc must be in the same directory])
AC_PATH_PROG([CARGO], [cargo], [false], [/usr/bin$PATH_SEPARATOR$PATH])
SHMBUS_BINDING([rust], [Rust],
    [$CARGO --version && test "`"${CARGO%cargo}rustc" --version | cut -d. -f2`" -ge 63],
    [Rust 1.63 or newer], [cargo rustc])
AS_IF([test $have_rust = no], [CARGO=])

AC_CONFIG_FILES([Makefile libbus.pc libbus-uninstalled.pc])
AC_OUTPUT
