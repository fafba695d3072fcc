/* SPDX-License-Identifier: Apache-2.0
 * Resumable iteration over the partitions of a request.
 */
#include "api/request/partition_iter.h"

#include "api/request/checks.h"
#include "api/request/request.h"
#include "base/err.h"
#include "protocol/arena.h"
#include "storage/log/log.h"

void
partition_iter_retry(struct api_request *r)
{
    struct partition_iter *iter = r->state;
    iter->retry = true;
}

static int
wait_for_partition(struct api_request *r)
{
    struct partition_iter *iter = r->state;
    iter->retry = false;
    iter->partition--;
    r->deadline_ms = request_now_ms(r) + LOG_RETRY_MS;
    return HANDLED_PARKED;
}

static int
resume_iteration(struct api_request *r)
{
    struct partition_iter *iter = r->state;
    int64_t since_ms = request_now_ms(r);
    r->wake = resume_iteration;
    for (; iter->topic < iter->topics; iter->topic++, iter->partition = 0) {
        int rc = iter->begun == iter->topic ? iter->ops->begin(r, iter->topic) : 0;
        if (rc < 0)
            return rc;
        iter->begun = iter->topic + 1;
        while (iter->partition < iter->ops->count(r, iter->topic)) {
            iter->ops->visit(r, iter->topic, iter->partition++);
            if (iter->retry)
                return wait_for_partition(r);
            if (request_yields(r, since_ms))
                return HANDLED_PARKED;
        }
    }
    return iter->ops->end ? iter->ops->end(r) : HANDLED_DONE;
}

int
partition_iter_run(struct api_request *r, const struct partition_iter_ops *ops, int32_t topics)
{
    size_t partitions = 0;
    for (int32_t i = 0; i < topics; i++)
        partitions += (size_t)ops->count(r, i);
    int rc = check_partition_count(r, partitions);
    if (rc < 0)
        return rc;
    if (!r->state)
        r->state = arena_alloc(&r->arena, sizeof(struct partition_iter));
    if (!r->state)
        return -BUS_ERR_NO_MEMORY;
    *(struct partition_iter *)r->state = (struct partition_iter){.ops = ops, .topics = topics};
    return resume_iteration(r);
}
