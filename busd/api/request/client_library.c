/* SPDX-License-Identifier: Apache-2.0
 * The name and the request versions of librdkafka.
 */
#include "api/request/client_library.h"

#include "api/request/request.h"

#include <string.h>

enum { NAME_FROM_VERSION = 3 }; /* of ApiVersions; librdkafka 1.4 to 2.15 send this version */

static enum client_library
classify_handshake(const struct api_request *r)
{
    const struct api_versions_request *request = r->message;
    const char *name = request->client_software_name;
    if (r->header.api_version < NAME_FROM_VERSION)
        return CLIENT_OTHER;
    if (strcmp(name, "libbus") == 0)
        return CLIENT_LIBBUS;
    if (strstr(name, "rdkafka") || strstr(name, "confluent-kafka"))
        return CLIENT_LIBRDKAFKA;
    return r->header.api_version == NAME_FROM_VERSION ? CLIENT_MAYBE_LIBRDKAFKA : CLIENT_OTHER;
}

/**
 * Returns true for a version that librdkafka sends, but that was not the latest in any release of
 * Kafka in which version 3 of ApiVersions was (2.4 to 3.8).
 */
static bool
has_distinctive_version(const struct api_request *r)
{
    switch (r->header.api_key) {
    case API_METADATA:
        return r->header.api_version >= 13;
    case API_FIND_COORDINATOR:
        return r->header.api_version == 2;
    case API_ADD_PARTITIONS_TO_TXN:
    case API_ADD_OFFSETS_TO_TXN:
        return r->header.api_version == 0;
    default:
        return false;
    }
}

enum client_library
client_library_of(const struct api_request *r)
{
    if (r->header.api_key == API_API_VERSIONS)
        return classify_handshake(r);
    if (r->session->library == CLIENT_MAYBE_LIBRDKAFKA && has_distinctive_version(r))
        return CLIENT_LIBRDKAFKA;
    return r->session->library;
}
