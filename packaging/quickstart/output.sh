# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# The output of ./quickstart: one line for each step. What the steps print goes to a log.

log=${top:?}/build/quickstart.log

say() {
    printf '== %s\n' "$*"
}

fail() {
    printf 'quickstart: %s\n' "$*" >&2
    exit 1
}

start_log() {
    { mkdir -p "${log%/*}" && : >"$log"; } ||
        fail "cannot write in ${log%/*}: if another user has built there, remove that directory"
}

# show_progress TITLE: reads the output of a step. On a terminal, it keeps one line up to date with
# the elapsed time, and with the latest output or the part of $file_count files that is compiled.
show_progress() {
    if [ ! -t 1 ] || [ "${TERM:-dumb}" = dumb ]; then
        say "$1"
        cat >/dev/null
        return
    fi

    local line detail='' compiled=0 started=$SECONDS
    # A status above 128 is the timeout, which keeps the clock running while the step is silent.
    while read -r -t 1 line || [ $? -gt 128 ]; do
        if [ "${file_count:-0}" -gt 0 ]; then
            [[ $line != 'CC '* ]] || compiled=$((compiled + 1))
            detail="$compiled of $file_count files"
        elif [ -n "$line" ]; then
            detail=${line//[^[:print:]]/ }
        fi

        # A line that has wrapped cannot be overwritten, so wrapping is off while it is printed.
        printf '\r\e[K\e[?7l== %s (%d s) %s\e[?7h' "$1" $((SECONDS - started)) "$detail"
    done
    printf '\r\e[K== %s (%d s)\n' "$1" $((SECONDS - started))
}

# try_step TITLE COMMAND…: runs a command in a subshell, with its output in the log. Returns the
# command's status. `set -e` has no effect in a function that is run this way.
try_step() {
    local title=$1
    shift
    step_start=$(($(wc -l <"$log") + 2))
    say "$title: $*" >>"$log"

    "$@" </dev/null 2>&1 | tee -a "$log" | show_progress "$title"
    return "${PIPESTATUS[0]}"
}

# fail_step MESSAGE: shows the end of the latest step's output, and exits.
fail_step() {
    tail -n "+$step_start" "$log" | tail -n 40 | sed 's/^/  | /' >&2
    fail "$1
The whole output is in $log"
}

# step TITLE COMMAND…: like try_step, but exits if the command fails.
step() {
    try_step "$@" || fail_step "$1 failed; see above."
}
