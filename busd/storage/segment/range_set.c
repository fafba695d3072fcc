/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/range_set.h"

#include "base/check.h"

int64_t
spans_reach(const struct spans *spans, int64_t from)
{
    for (const struct span *span = spans->list; span < spans->list + SPANS; span++)
        if (from >= span->from && from < span->to)
            return span->to;
    return from;
}

bool
spans_have(const struct spans *spans, int64_t from, int64_t to)
{
    return spans_reach(spans, from) >= to;
}

void
spans_add(struct spans *spans, int64_t from, int64_t to)
{
    MUST(from <= to);
    struct span *place = spans->list;
    for (struct span *span = spans->list; span < spans->list + SPANS; span++) {
        if (span->to > span->from && span->from <= to && span->to >= from) {
            from = span->from < from ? span->from : from;
            to = span->to > to ? span->to : to;
            *span = (struct span){0};
        }
        if (span->to - span->from < place->to - place->from)
            place = span;
    }
    *place = (struct span){from, to};
}
