#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that each header compiles by itself, and that the public headers also compile as C++. A
# public header must still declare what has moved from it to another one.
. "$(dirname "$0")/files.sh"

bad=0
read -ra compiler <<<"${CC:-cc} ${RAFT_CFLAGS-}"
flags=(-D_GNU_SOURCE -Wall -Wextra -Werror -fsyntax-only -Ilibbus -Ibusd)
[ -z "${top_builddir:-}" ] || flags+=(-I"$top_builddir/libbus" -I"$top_builddir")

while IFS= read -r header; do
    printf '#include "%s"\n' "$PWD/$header" |
        "${compiler[@]}" -x c -std=c11 "${flags[@]}" - || { echo "$header: does not compile by itself" && bad=1; }
done < <(files 'libbus/*.h' 'busd/*.h')

# still_declares HEADER NAME…: fails unless a program that includes only HEADER can use each NAME.
still_declares() {
    printf '#include <bus/%s>\nvoid use(void) { %s }\n' "$1" "$(printf '(void)%s; ' "${@:2}")" |
        "${compiler[@]}" -x c -std=c11 "${flags[@]}" - ||
        { echo "<bus/$1> has lost a declaration that programs for 0.4.0 expect there" && bad=1; }
}
still_declares client.h bus_wait_connected bus_grace_ms bus_identity BUS_GRACE_MS_{MIN,MAX}
still_declares consumer.h bus_try_poll bus_subscribe_shared bus_consumer_set_concurrency bus_ack \
    bus_retry bus_reject bus_record_{lock_ms,deliveries} bus_watch_handler BUS_ACCEPT BUS_HANG_EXIT
still_declares producer.h bus_producer_exempt bus_flush_step bus_prepare_exit bus_loan_guard \
    bus_{,un}schedule bus_ack BUS_MESSAGE_SENDER_WAITS BUS_EXEMPT_FROM_EXIT BUS_JOB_ID_BYTES
still_declares reqrep.h bus_reply_to bus_ack 'sizeof(struct bus_request_copy)'

cxx=
for candidate in c++ clang++; do
    command -v "$candidate" >/dev/null && cxx=$candidate && break
done
if [ -z "$cxx" ]; then
    echo "there is no C++ compiler, so the public headers were not checked as C++"
    [ "$bad" -eq 0 ] && exit 77
    exit 1
fi
while IFS= read -r header; do
    printf '#include <bus/%s>\n' "${header##*/}" |
        "$cxx" -x c++ -std=c++11 -Wall -Wextra -Wpedantic -Werror -fsyntax-only -Ilibbus - ||
        { echo "$header: does not compile as C++" && bad=1; }
done < <(files 'libbus/bus/*.h')
exit "$bad"
