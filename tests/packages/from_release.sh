#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Installs each binary file of build/release on a system without a compiler, by the commands of the
# documents, and runs the README's commands and program with it. bare.sh runs it.
. "$(dirname "$0")/container.sh"
release=/srv/release

# commands FILE TEXT: prints the indented paragraphs of a document that contain TEXT.
commands() {
    awk -v RS= -v text="$2" '/^    / && index($0, text) { print; n++ } END { exit !n }' "$1"
}

# follow_readme USER SETUP: runs the commands SETUP and those of the README, as a new user.
follow_readme() {
    local example output=/tmp/$1.out
    example=$(sed -n 's/^\$ //p' README.md)
    useradd --create-home --skel "$release" "$1"
    # shellcheck disable=SC2016 # the backquotes are Markdown
    sed -n '/^```python/,/^```$/{/^```/!p}' README.md >/tmp/hello.py

    # A script does not wait for busd to start. Without BUS_SOCKET, its next command could therefore
    # find the system service instead.
    runuser --login "$1" --shell /bin/bash --command "
        set -e
        export BUS_SOCKET=~/bus.sock
        $2
        cp /tmp/hello.py .
        $example
        shmbusctl sandbox -- sh -ec 'shmbusctl topic create greetings; python3 hello.py'
        kill \$!; wait \$!" >"$output" 2>&1 || { cat "$output" && false; }

    printf '%s\n' hello hello 'hello from Python' 'hello from Python' |
        diff - <(grep ^hello "$output") || { cat "$output" && false; }
    echo "== $1: done $SECONDS s after the first command"
}

cp -r build/release "$release"
env -C "$release" sha256sum --check --quiet SHA256SUMS
apt-get -q update
apt-get -qy install python3-venv

SECONDS=0
unpack=$(commands docs/install.md '&& cd shmbus-')
follow_readme bundle "$unpack"

SECONDS=0
install_wheel=$(commands docs/install.md 'pip install ./shmbus')
follow_readme wheel "$install_wheel"

tests/upgrade/packages.sh ./build/previous "$release"

SECONDS=0
echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/50yes
install_packages=$(commands docs/install.md 'apt-get install ./{')
env -C "$release" bash -ec "${install_packages/sudo/}"
# shellcheck disable=SC2016 # the user's shell expands it
follow_readme packages 'PATH=$PATH:/usr/sbin'

tests/packages/lifecycle.sh "$release" ./build/newer

echo "== the bundle as a service, on the data directory that the packages have left"
install_bundle=$(commands docs/install.md '-C /usr/local')
env -C "$release" bash -ec "$install_bundle"
[ "$(/usr/local/bin/shmbusctl consume -c 1 kept)" = first ]
/usr/local/bin/shmbus-forward --version
[ -z "$(find /usr/local -name 'busctl*')" ] # it would hide that of systemd
[ -z "$(type -P cc gcc clang || true)" ]
