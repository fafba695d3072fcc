/* SPDX-License-Identifier: Apache-2.0
 * Queries the brokers for their free space and the sizes of their replicas. Whatever is about to
 * start a move does so first.
 *
 * A broker runs one survey at a time. Its owner ends it only after the moves have been applied, so
 * the next survey finds them in the image, and does not give their space away again.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_MOVES_SPACE_SURVEY_H
#define REPLICATION_MOVES_SPACE_SURVEY_H

#include "replication/call.h"

struct space_budget;
struct space_survey;

/**
 * Begins a survey if `*survey` is NULL, and advances it. `task` is woken by the responses. Returns
 * 0 once it has a budget; PEER_CALL_PENDING, after which the caller calls again within
 * PEER_CALL_POLL_MS; NO_MEMORY; or REQUEST_TIMED_OUT if other surveys have kept it from starting.
 * In any case, the caller finally calls space_survey_end(). Blocks: like space_survey_serve().
 */
int space_survey_run(struct space_survey **survey, struct peer_calls *calls, struct task *task);

/** Returns the result (borrowed) of a survey for which space_survey_run() has returned 0. */
struct space_budget *space_survey_budget(struct space_survey *survey);

/** Returns false if a broker that is not fenced has failed to report in time. */
bool space_survey_is_complete(const struct space_survey *survey);

/** Frees `*survey`, which may be NULL, sets it to NULL, and lets the next survey start. */
void space_survey_end(struct space_survey **survey);

/** Responds to a BROKER_CALL_SPACE. Blocks: for the disk, on the first call for a closed log. */
void space_survey_serve(struct peer_calls *calls, struct peer_caller caller);

#endif
