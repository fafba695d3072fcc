# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# ./quickstart shell: a shell in which the build tree works like an installation.

uninstalled=${top:?}/build/uninstalled # see packaging/local.mk

export_paths() {
    export PATH=$uninstalled/bin:$PATH
    export PYTHONPATH=$uninstalled/python${PYTHONPATH:+:$PYTHONPATH}
    export PKG_CONFIG_PATH=$uninstalled/lib/pkgconfig${PKG_CONFIG_PATH:+:$PKG_CONFIG_PATH}

    # cargo does not pass on the run path that pkg-config gives.
    export LD_LIBRARY_PATH=$uninstalled/lib${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}

    # An empty element stands for the system's manuals.
    export MANPATH=$uninstalled/share/man:${MANPATH-}
}

# The default socket is in XDG_RUNTIME_DIR. After su or sudo, that variable is unset or names the
# directory of another user, and this shell would not find the bus of the user's other terminals.
correct_runtime_dir() {
    [ ! -O "${XDG_RUNTIME_DIR-}" ] || return 0
    unset XDG_RUNTIME_DIR
    [ ! -O "/run/user/$EUID" ] || export XDG_RUNTIME_DIR=/run/user/$EUID
}

# Prints the start-up file of an interactive bash. The user's own file may assign PATH, so our paths
# are added after it.
print_bashrc() {
    echo '[ ! -f ~/.bashrc ] || . ~/.bashrc'
    declare -p uninstalled
    declare -f export_paths
    cat <<'TEXT'
export_paths
. "$uninstalled/../tools/busctl/completion.bash"
unset uninstalled export_paths
PS1="(shmbus) $PS1"
TEXT
}

# open_shell [ARGUMENT…]: replaces this process with the user's shell. Commands in the arguments or
# on standard input always go to bash, so that a script means the same for each user.
open_shell() {
    local shell=${SHELL:-bash}
    [ -f "$uninstalled/stamp" ] || "$top/quickstart" build </dev/null >&2 || exit
    correct_runtime_dir

    if [ $# -gt 0 ] || [ ! -t 0 ]; then
        export_paths
        exec bash "$@"
    fi

    echo "In this shell, busd, shmbusctl, man, pkg-config and Python use the build. To leave it: exit"
    [ "${shell##*/}" != bash ] || exec "$shell" --rcfile <(print_bashrc) -i
    export_paths
    exec "$shell"
}
