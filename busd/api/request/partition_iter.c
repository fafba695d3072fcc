/* SPDX-License-Identifier: Apache-2.0
 * Resumable iteration over the partitions of a request.
 */
#include "api/request/partition_iter.h"

#include "api/request/checks.h"
#include "api/request/request.h"
#include "base/err.h"
#include "protocol/arena.h"

void
partition_iter_retry(struct api_request *r, int64_t delay_ms)
{
    struct partition_iter *iter = r->state;
    iter->partition--;
    iter->delay_ms = delay_ms;
}

static int
resume_iteration(struct api_request *r)
{
    struct partition_iter *iter = r->state;
    int64_t since_ms = request_now_ms(r);
    r->wake = resume_iteration;

    for (; iter->topic < iter->topics; iter->topic++, iter->partition = 0) {
        /* A request that resumes in the middle of a topic must not begin that topic again. */
        int rc =
            iter->ops->begin && iter->begun == iter->topic ? iter->ops->begin(r, iter->topic) : 0;
        if (rc < 0)
            return rc;
        iter->begun = iter->topic + 1;

        while (iter->partition < iter->ops->count(r, iter->topic)) {
            iter->delay_ms = 0;
            iter->ops->visit(r, iter->topic, iter->partition++);
            if (iter->delay_ms > 0) {
                r->deadline_ms = request_now_ms(r) + iter->delay_ms;
                return HANDLED_PARKED;
            }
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
