# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Waiting for an event in a shell script, as waiting.py does in Python.

# wait_until COMMAND…: repeats the command until it succeeds. Fails after two minutes.
wait_until() {
    local deadline=$((SECONDS + 120))
    until "$@"; do
        ((SECONDS < deadline)) || { echo "timed out waiting for: $*" >&2 && return 1; }
        sleep 0.1
    done
}
