#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Installs each binary file of build/release on a system without a compiler, by the commands of the
# documents, and runs the README's tour and Python example with it. bare.sh runs it.
. "$(dirname "$0")/container.sh"
release=/srv/release

# commands FILE TEXT: prints the indented paragraphs of a document that contain TEXT.
commands() {
    awk -v RS= -v text="$2" '/^    / && index($0, text) { print; n++ } END { exit !n }' "$1"
}

# follow_readme USER SETUP: runs the commands SETUP, the tour and the example, as a new user.
follow_readme() {
    local tour line output=/tmp/$1.out
    tour=$(sed -n '/^## A short tour/,/^## /s/^    //p' README.md)
    useradd --create-home --skel "$release" "$1"
    # shellcheck disable=SC2016 # the backquotes are Markdown
    sed -n '/^```python/,/^```$/{/^```/!p}' README.md >/tmp/example.py
    # The tour waits for a killed busd. Any other command must succeed.
    runuser --login "$1" --shell /bin/bash --command "
        trap '[ \$? = 137 ] || { echo \"failed: \$BASH_COMMAND\"; exit 1; }' ERR
        $2
        $tour
        python3 /tmp/example.py
        shmbusctl sandbox -- python3 /tmp/example.py
        kill \$!; wait \$!" >"$output" 2>&1 || { cat "$output" && false; }
    for line in 'lag: +1' '[0-9]+ /etc/passwd' 'new: late' "b'welcome anna'"; do
        grep -qxE "$line" "$output" || { cat "$output" && false; }
    done
    echo "== $1: done $SECONDS s after the first command"
}

cp -r build/release "$release"
env -C "$release" sha256sum --check --quiet SHA256SUMS
apt-get -q update
apt-get -qy install python3-venv

SECONDS=0
unpack=$(commands README.md 'tar -xf')
follow_readme bundle "$unpack"

SECONDS=0
install_wheel=$(commands README.md 'pip install')
follow_readme wheel "$install_wheel"

SECONDS=0
echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/50yes
install_packages=$(commands README.md 'apt-get install')
env -C "$release" bash -ec "${install_packages/sudo/}"
follow_readme packages ''

tests/packages/lifecycle.sh "$release" ./build/newer

echo "== the bundle as a service, on the data directory that the packages have left"
install_bundle=$(commands docs/how-to/install.md '-C /usr/local')
env -C "$release" bash -ec "$install_bundle"
[ "$(/usr/local/bin/shmbusctl consume -c 1 kept)" = first ]
/usr/local/bin/shmbus-forward --version
[ -z "$(type -P cc gcc clang || true)" ]
