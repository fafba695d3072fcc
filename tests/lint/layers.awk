# SPDX-License-Identifier: Apache-2.0
# The layers of ARCHITECTURE.md. layers.sh checks the includes against them, and calls.sh the calls.

function directory_of(path) { return sub(/\/[^\/]*$/, "", path) ? path : "" }

# Returns true if code in the directory `own` may use code in the directory `other`.
function may_use(own, other) {
    if (other == own || part_of[own] == other || part_of[other] == own)
        return 1

    # The files of the producer have layers of their own; see producer/calls.awk.
    if (own ~ /^libbus\/producer/ && other ~ /^libbus\/producer/)
        return 1
    return layer[other] < layer[own]
}

function layer_of(number, directories,    names, i) {
    for (i = split(directories, names, " "); i > 0; i--)
        layer[names[i]] = number
}

BEGIN {
    layer_of(-1, "libbus/bus")
    layer_of(0, "libbus/base")
    layer_of(1, "libbus/record libbus/protocol libbus/process libbus/text")
    layer_of(2, "libbus/shm libbus/group libbus/datadir")
    layer_of(3, "libbus/client")
    layer_of(4, "libbus/reader")
    layer_of(4.5, "libbus/admin libbus/service")
    layer_of(5, "libbus/worker libbus/backup")
    layer_of(6, "libbus/producer libbus/producer/broker libbus/producer/direct libbus/consumer")
    layer_of(7, "libbus/reqrep libbus/schedule libbus/table libbus/transaction")
    layer_of(8, "libbus/jobs libbus/lock")
    layer_of(5, "busd/runtime busd/metastore busd/metrics")
    layer_of(6, "busd/config busd/storage/segment busd/transport")
    layer_of(7, "busd/quota busd/storage/cleaner busd/storage/shm busd/storage/txn busd/raft")
    layer_of(8, "busd/security busd/storage/log busd/storage/log/replica")
    layer_of(8.5, "busd/storage/access")
    layer_of(9, "busd/metadata busd/storage/recovery")
    layer_of(10, "busd/storage/manager busd/controller")
    layer_of(11, "busd/partition")
    layer_of(12, "busd/replication busd/replication/mirror busd/replication/scrub")
    layer_of(12.5, "busd/replication/moves")
    layer_of(13, "busd/coordinator/state_log busd/mover")
    layer_of(14, "busd/coordinator/offsets")
    layer_of(15, "busd/coordinator/group busd/coordinator/txn")
    layer_of(16, "busd/share busd/share/jobs")
    layer_of(17, "busd/api/request")
    layer_of(18, "busd/api/data busd/api/group busd/api/admin busd/api/security " \
        "busd/api/share busd/api/cluster")
    layer_of(18.5, "busd/api/txn")
    layer_of(18.7, "busd/api/status")
    layer_of(19, "busd/api")
    layer_of(20, "busd/network/socket")
    layer_of(21, "busd/network")
    layer_of(22, "busd/http")
    layer_of(23, "busd/console")
    layer_of(24, "busd")
    layer_of(24.5, "tools/busctl/json")
    layer_of(25, "tools/busctl/output tools/busctl/mcap")
    layer_of(26, "tools/busctl/cli")
    layer_of(27, "tools/busctl/group tools/busctl/records " \
        "tools/busctl/log tools/busctl/security tools/busctl/config tools/busctl/cluster " \
        "tools/busctl/bench tools/busctl/sandbox")
    layer_of(28, "tools/busctl/top tools/busctl/queue tools/busctl/transaction " \
        "tools/busctl/recording tools/busctl/table")
    layer_of(29, "tools/busctl/topic tools/busctl/apply")
    layer_of(30, "tools/busctl tools/demo tools/forward tools/mosquitto")

    # A part and its component may use each other, but two parts may not.
    part_of["busd/replication/mirror"] = part_of["busd/replication/scrub"] = "busd/replication"
    part_of["busd/storage/log/replica"] = "busd/storage/log"
    part_of["busd/share/jobs"] = "busd/share"
}
