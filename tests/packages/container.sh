# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Sourced by the scripts that bare.sh runs in its container. They change the whole system.
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
. tests/lib/waiting.sh
export DEBIAN_FRONTEND=noninteractive
trap 'echo "${0##*/}: line $LINENO failed: $BASH_COMMAND" >&2' ERR
[ -e /run/systemd/container ] || { echo "run bare.sh instead" >&2 && exit 1; }

# systemd_is_intact: its files, which include /usr/bin/busctl, have their checksums.
systemd_is_intact() {
    [ -z "$(dpkg --verify systemd)" ]
}
