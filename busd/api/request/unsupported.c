/* SPDX-License-Identifier: Apache-2.0
 * Errors for the parts of the Kafka protocol that busd does not implement.
 */
#include "api/request/unsupported.h"

#include "api/request/request.h"
#include "base/err.h"

/* The requests of Kafka 4 that kafka.messages lacks, by API key. */
static const char *const names[] = {
    [4] = "LeaderAndIsr",
    [5] = "StopReplica",
    [6] = "UpdateMetadata",
    [7] = "ControlledShutdown",
    [34] = "AlterReplicaLogDirs",
    [38] = "CreateDelegationToken",
    [39] = "RenewDelegationToken",
    [40] = "ExpireDelegationToken",
    [41] = "DescribeDelegationToken",
    [52] = "Vote",
    [53] = "BeginQuorumEpoch",
    [54] = "EndQuorumEpoch",
    [56] = "AlterPartition",
    [58] = "Envelope",
    [59] = "FetchSnapshot",
    [62] = "BrokerRegistration",
    [63] = "BrokerHeartbeat",
    [67] = "AllocateProducerIds",
    [70] = "ControllerRegistration",
    [71] = "GetTelemetrySubscriptions",
    [72] = "PushTelemetry",
    [73] = "AssignReplicasToDirs",
    [80] = "AddRaftVoter",
    [81] = "RemoveRaftVoter",
    [82] = "UpdateRaftVoter",
    [83] = "InitializeShareGroupState",
    [84] = "ReadShareGroupState",
    [85] = "WriteShareGroupState",
    [86] = "DeleteShareGroupState",
    [87] = "ReadShareGroupStateSummary",
    [88] = "StreamsGroupHeartbeat",
    [89] = "StreamsGroupDescribe",
};

int
unsupported_request(const struct api_request *r)
{
    const char *client = r->header.client_id ? r->header.client_id : "";
    int key = r->header.api_key, version = r->header.api_version;
    if (r->info && !api_supports_version(r->info, r->header.api_version))
        return err_set(BUS_ERR_UNSUPPORTED_VERSION,
            "%s request (API key %d version %d) from client id \"%.100s\" is not supported, only "
            "versions %d to %d; configure the client for Kafka 0.11 to 4.0",
            r->info->name, key, version, client, r->info->min, r->info->max);

    const char *name = r->info ? r->info->name : NULL;
    if (!name && key >= 0 && (size_t)key < sizeof names / sizeof names[0])
        name = names[key];
    return err_set(BUS_ERR_UNSUPPORTED_VERSION,
        "%s request (API key %d version %d) from client id \"%.100s\" is not supported%s; see "
        "shmbus-kafka(7)",
        name ? name : "unknown", key, version, client, r->info ? " on this listener" : "");
}
