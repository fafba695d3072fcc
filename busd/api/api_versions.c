/* SPDX-License-Identifier: Apache-2.0
 * ApiVersions: lists the APIs and versions that the client's listener supports, and the features
 * (KIP-584).
 */
#include "api/request/handlers.h"
#include "base/err.h"
#include "controller/controller.h"
#include "protocol/wire.h"

#include <string.h>

/** Kafka's features, and their levels. */
static const struct feature {
    const char *name;
    int16_t level;
} features[] = {
    {"group.version", 1},
    {"share.version", 1},
    {"transaction.version", 2},
};

enum {
    FEATURE_COUNT = sizeof features / sizeof features[0],
    LEVEL_ZERO_FROM_VERSION = 4, /* older clients reject a supported range that starts at 0 */
};

/**
 * Applies Kafka's rule for client software names and versions: alphanumeric, with dots and dashes
 * allowed inside.
 */
static bool
is_valid_software_name(const char *text)
{
    size_t n = 0;
    for (; text[n]; n++) {
        char c = text[n];
        bool letter = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
        bool plain = letter || (c >= '0' && c <= '9');
        bool inner = (c == '-' || c == '.') && n > 0 && text[n + 1] != '\0';
        if (!plain && !inner)
            return false;
    }
    return n > 0;
}

static int
list_features(struct api_request *r, struct api_versions_response *response)
{
    const struct metadata_image *image = request_cluster(r);
    response->supported_features =
        wire_array(&api_versions_response_supported_feature_schema, &r->arena, FEATURE_COUNT);
    response->finalized_features =
        wire_array(&api_versions_response_finalized_feature_schema, &r->arena, FEATURE_COUNT);
    if (!response->supported_features || !response->finalized_features)
        return -BUS_ERR_NO_MEMORY;

    response->finalized_features_epoch = image->version;
    for (const struct feature *f = features; f < features + FEATURE_COUNT; f++) {
        if (r->header.api_version >= LEVEL_ZERO_FROM_VERSION)
            response->supported_features[response->supported_features_count++] =
                (struct api_versions_response_supported_feature){
                    .name = f->name, .max_version = f->level};
        response->finalized_features[response->finalized_features_count++] =
            (struct api_versions_response_finalized_feature){f->name, f->level, f->level};
    }
    return 0;
}

static int
list_api_versions(struct api_request *r, struct api_versions_response *response)
{
    const struct schema *schema = &api_versions_response_api_key_schema;
    response->api_keys = wire_array(schema, &r->arena, handler_table_count);
    if (!response->api_keys)
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < handler_table_count; i++) {
        const struct api_info *info = api_find(handler_table[i].key);
        if (!info || !session_offers(r->session, info))
            continue;
        response->api_keys[response->api_keys_count++] = (struct api_versions_response_api_key){
            .api_key = info->key,
            .min_version = info->min_announced,
            .max_version = info->max,
        };
    }
    return HANDLED_DONE;
}

/** Marks the session as forwarded if the client's socket is not the peer of ours. */
static void
detect_forwarding(struct session *session, const struct api_versions_request *request)
{
    /* Only the broker that has accepted the connection knows its peer. An established session must
     * not change, because it may have shared memory already. */
    if (session->remote || session->is_established || !request->socket_name)
        return;

    session->is_forwarded = strcmp(request->socket_name, session->socket_name) != 0;
    session->forwarded_pid = session->is_forwarded ? request->pid : 0;
}

int
handle_api_versions(struct api_request *r)
{
    const struct api_versions_request *request = r->message;
    struct api_versions_response *response = r->response;

    if (r->header.api_version >= 3 &&
        (!is_valid_software_name(request->client_software_name) ||
            !is_valid_software_name(request->client_software_version))) {
        response->error_code = BUS_ERR_INVALID_REQUEST;
        return HANDLED_DONE;
    }

    /* libbus learns here whether it must look up leaders, which a single broker does not need. */
    if (r->session->listener_kind == API_LISTENER_UNIX) {
        const struct metadata_image *image = request_cluster(r);
        response->node_id = controller_node_id(r->api->deps.controller);
        response->is_cluster = *settings_text(&image->settings, BROKER_CLUSTER_LISTENER) != '\0';

        detect_forwarding(r->session, request);
        response->is_forwarded = r->session->is_forwarded;
    }

    int rc = list_features(r, response);
    return rc < 0 ? rc : list_api_versions(r, response);
}
