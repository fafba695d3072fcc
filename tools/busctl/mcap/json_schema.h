/* SPDX-License-Identifier: Apache-2.0
 * Recognizes JSON messages, and derives the schema that viewers need to list their fields.
 */
#ifndef BUSCTL_MCAP_JSON_SCHEMA_H
#define BUSCTL_MCAP_JSON_SCHEMA_H

#include "busctl/mcap/format.h"

/**
 * Returns true if `value` is one JSON object (RFC 8259) that strict parsers accept: it has valid
 * Unicode, numbers in the range of a double, and at most 64 levels. Allocates nothing.
 */
bool json_schema_applies(struct slice value);

/**
 * Appends a JSON Schema for a value that json_schema_applies() has accepted. It omits the fields
 * that viewers reject: nulls, and arrays that are empty, nested or of several types.
 */
void json_schema_derive(struct slice value, struct buf *schema);

#endif
