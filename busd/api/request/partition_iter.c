/* SPDX-License-Identifier: Apache-2.0 */
#include "api/request/partition_iter.h"

#include "api/request/checks.h"
#include "base/err.h"
#include "storage/log/log.h"

void
walk_again(struct api_request *r)
{
    struct walk *walk = r->state;
    walk->again = true;
}

static int
wait_for_partition(struct api_request *r)
{
    struct walk *walk = r->state;
    walk->again = false;
    walk->partition--;
    r->deadline_ms = request_now_ms(r) + LOG_RETRY_MS;
    return HANDLED_PARKED;
}

static int
walk_on(struct api_request *r)
{
    struct walk *walk = r->state;
    int64_t since_ms = request_now_ms(r);
    r->wake = walk_on;
    for (; walk->topic < walk->topics; walk->topic++, walk->partition = 0) {
        int rc = walk->begun == walk->topic ? walk->steps->begin(r, walk->topic) : 0;
        if (rc < 0)
            return rc;
        walk->begun = walk->topic + 1;
        while (walk->partition < walk->steps->count(r, walk->topic)) {
            walk->steps->visit(r, walk->topic, walk->partition++);
            if (walk->again)
                return wait_for_partition(r);
            if (request_yields(r, since_ms))
                return HANDLED_PARKED;
        }
    }
    return walk->steps->end ? walk->steps->end(r) : HANDLED_DONE;
}

int
walk_partitions(struct api_request *r, const struct walk_steps *steps, int32_t topics)
{
    size_t partitions = 0;
    for (int32_t i = 0; i < topics; i++)
        partitions += (size_t)steps->count(r, i);
    int rc = peer_check_count(r, partitions);
    if (rc < 0)
        return rc;
    if (!r->state)
        r->state = arena_alloc(&r->arena, sizeof(struct walk));
    if (!r->state)
        return -BUS_ERR_NO_MEMORY;
    *(struct walk *)r->state = (struct walk){.steps = steps, .topics = topics};
    return walk_on(r);
}
