/* SPDX-License-Identifier: Apache-2.0
 * What makes a topic a table, and the settings of the topic that its readers must know.
 */
#ifndef TABLE_DEFINITION_H
#define TABLE_DEFINITION_H

#include "client/metadata.h"

struct table_definition {
    struct metadata_topic topic;
    int64_t ttl_ms;              /* 0: none */
    int64_t delete_retention_ms; /* how long compaction keeps a tombstone */
    int32_t max_message_bytes;
    bool loses_old_records; /* cleanup.policy includes delete */
};

/**
 * Requests the definition from the local broker. Fails with INVALID_CONFIG if the topic is not a
 * table, or as metadata_find() does. Thread: any. Blocks: until `deadline_ns`.
 */
int table_definition_fetch(
    struct bus *bus, const char *name, int64_t deadline_ns, struct table_definition *definition);

#endif
