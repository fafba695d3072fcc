/* SPDX-License-Identifier: Apache-2.0
 * Recognizes JSON messages, and derives their schemas; see json_schema.h.
 */
#include "busctl/mcap/json_schema.h"

#include "busctl/json/scan.h"

#include <string.h>

static struct json_span
span_of(struct slice value)
{
    return (struct json_span){value.data, value.data + value.size};
}

bool
json_schema_applies(struct slice value)
{
    struct json_iter members = json_iter_begin(span_of(value), '{');
    while (json_iter_next(&members))
        continue;
    return json_iter_is_valid(&members);
}

static const char *
type_name(uint8_t first_byte)
{
    switch (first_byte) {
    case '{':
        return "object";
    case '[':
        return "array";
    case '"':
        return "string";
    case 't':
    case 'f':
        return "boolean";
    case 'n':
        return "null";
    default:
        return "number";
    }
}

/*
 * Returns false for the values whose schemas viewers reject: null, and arrays that are empty,
 * nested, of nulls or of several types.
 */
static bool
can_describe(struct json_span value)
{
    if (*value.at != '[')
        return *value.at != 'n';

    struct json_iter elements = json_iter_begin(value, '[');
    if (!json_iter_next(&elements))
        return false;

    uint8_t first = *elements.value.at;
    while (json_iter_next(&elements))
        if (strcmp(type_name(*elements.value.at), type_name(first)) != 0)
            return false;
    return first != '[' && first != 'n';
}

/* `kind` is the first byte of the value, before which `text` may have space. */
static void
describe(struct json_span text, uint8_t kind, struct buf *schema)
{
    struct json_iter items = json_iter_begin(text, kind == '[' ? '[' : '{');
    buf_printf(schema, "{\"type\":\"%s\"", type_name(kind));
    if (kind == '[' && json_iter_next(&items)) {
        buf_printf(schema, ",\"items\":");
        describe(items.value, *items.value.at, schema);
    } else if (kind == '{') {
        const char *separator = "";
        buf_printf(schema, ",\"properties\":{");
        while (json_iter_next(&items)) {
            if (!can_describe(items.value))
                continue;
            buf_printf(schema, "%s%.*s", separator, (int)(items.value.at - items.name.at),
                (const char *)items.name.at);
            describe(items.value, *items.value.at, schema);
            separator = ",";
        }
        buf_printf(schema, "}");
    }
    buf_printf(schema, "}");
}

void
json_schema_derive(struct slice value, struct buf *schema)
{
    describe(span_of(value), '{', schema);
}
