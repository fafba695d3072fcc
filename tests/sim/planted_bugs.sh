#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# `make planted-bugs`: shows that the cluster simulator finds bugs. Each bug is a substitution in a
# copy of one source file, whose object replaces the real one in a copy of the simulator. Runs in the
# build directory, with the commands in COMPILE and LINK and the simulator's objects in INPUTS.
# BUGS=PATTERN selects the bugs whose names or files match, and SEEDS=N limits the search.
set -eu
srcdir=${1:?run make planted-bugs}
seeds_max=${SEEDS:-500}
work=$(mktemp -d planted.XXXXXX)
trap 'rm -rf "$work"' EXIT
bad=0
default_model=cluster
fault_model='bad-host'

# compile_bug NAME FILE OLD NEW: replaces OLD, which must occur once, and compiles the result to
# bug.o. Fails if the bug is not selected or does not apply.
compile_bug() {
    local name=$1 file=$2 old=$3 new=$4 text
    [[ "$name $file" =~ ${BUGS:-.} ]] || return 1
    text=$(<"$srcdir/$file") || text=
    if [[ $text != *"$old"* || $text == *"$old"*"$old"* ]]; then
        echo "not ok - $name: $file must contain this exactly once; update $0: $old"
        bad=1
        return 1
    fi
    printf '%s\n' "${text%%"$old"*}$new${text#*"$old"}" >"$work/bug.c"
    eval "$COMPILE -fPIC -c -o $work/bug.o $work/bug.c" || exit 1
}

# plant NAME FILE OLD NEW FAILURE [FAULT]: requires a seed that passes without the bug and fails
# with it, with a message that matches FAILURE. With a FAULT, the seeds are those of fault_model
# with that fault, and otherwise of default_model.
plant() {
    local name=$1 failure=$5 seed model=(--model "$default_model")
    [ $# -lt 6 ] || model=(--model "$fault_model" --fault "$6")
    compile_bug "$@" || return 0
    eval "$LINK -Wl,--allow-multiple-definition -o $work/sim $work/bug.o $INPUTS"
    for ((seed = 1; seed <= seeds_max; seed++)); do
        if ! "$work/sim" "${model[@]}" --seed "$seed" >"$work/out" 2>&1 &&
            grep -qE "$failure" "$work/out" &&
            tests/sim/sim "${model[@]}" --seed "$seed" >/dev/null; then
            echo "ok - $name: found by seed $seed"
            grep -E "$failure" "$work/out"
            return
        fi
    done
    echo "not ok - $name: not found by $seeds_max seeds"
    bad=1
}

# plant_in_libbus NAME FILE OLD NEW CASE TEST: for code that the simulator does not run. Links the
# bug with LIBBUS_INPUTS, and requires that CASE of the system test TEST fails only with that library.
plant_in_libbus() {
    local name=$1 case=$5 test=("$PYTHON" "$srcdir/tests/lib/run_pytest.py" "$srcdir/$6")
    compile_bug "$@" || return 0
    eval "$LIBBUS_LINK -Wl,--allow-multiple-definition -rpath /unused -o $work/libbug.la \
        $work/bug.o $LIBBUS_INPUTS" >/dev/null
    if ! LD_PRELOAD=$PWD/$work/.libs/libbug.so "${test[@]}" >"$work/out" 2>&1 &&
        grep -qi "^not ok.*$case" "$work/out" && "${test[@]}" >/dev/null; then
        echo "ok - $name: found by $6"
    else
        echo "not ok - $name: not found by $6"
        bad=1
    fi
}

plant "acknowledge before the followers flush" busd/replication/isr.c \
    'input->flushes ? min_i64(durable, end) : end' 'end' \
    'durability: '
plant "never fence a silent broker" busd/raft/decisions.c \
    'if (heartbeat_is_silent(q, peer) && !lease_may_be_inherited(q))' 'if (false)' \
    'more than 15 s' pause
plant "health: overlook a partition that cannot commit" busd/replication/stall.c \
    'offset > wait->offset' 'offset >= wait->offset' \
    'does not name the broker' stuck-follower
plant "health: blame the leader for a slow follower" busd/replication/stall.c \
    'count == 1 ? node : p->leader' 'p->leader' \
    'does not name the broker' stuck-follower
plant "health: keep a stall from the followers" busd/replication/leader.c \
    'stream->blocker = replica->stall.blocker;' '-1;' \
    'does not name the broker' stuck-follower
plant "health: report a stall after its end" busd/replication/follower.c \
    'fetcher->blocker = in->blocker;' 'if (fetcher->blocker <= 0) fetcher->blocker = in->blocker;' \
    'no recovery: partitions that could not commit' stuck-follower
plant "age records by the wall clock" busd/storage/manager/clock_monitor.c \
    '.now_ms = boot_ms() + monitor->offset_ms' '.now_ms = clock_wall_ms()' \
    'deletes offset .* early' clock-jumps
plant "take the downtime from the local clock" busd/controller/local_node.c \
    'if (status.wall_source == WALL_MEDIAN) {' 'if (false) {' \
    'deletes offset .* early' clock-from-boot
plant "trust the local clock until another broker is heard" busd/controller/local_node.c \
    'return status.wall_source != WALL_UNKNOWN;' 'return true;' \
    'deletes offset .* early' clock-boots-first
plant "date records before the downtime is added" busd/storage/log/age.c \
    'now.may_leap || ' '' \
    'deletes offset .* early'
plant "date no records after a reboot" busd/storage/manager/clock_monitor.c \
    'set_phase(monitor, CLOCK_RUNNING, 0);' ';' \
    'has not deleted its old records' clock-from-boot
plant "give a follower the age of the oldest record" busd/replication/leader.c \
    'log_min_age_ms(replica->log->log, stream->next_offset - 1)' 'log_min_age_ms(replica->log->log, 0)' \
    'deletes offset .* early'
plant "send no wall clock in heartbeats" busd/raft/heartbeat.c \
    '.wall_ms = q->real_ms + q->view.wall_offset_ms,' '' \
    'says "clock"' clock-jumps
plant "elect outside the ISR" busd/metadata/election.c \
    'first_of(eligible_of(p) & continuous)))' 'first_of(continuous)))' \
    'durability: '
plant "truncate by the high watermark, not by epochs" busd/replication/divergence.c \
    'if (leader->epoch_end.epoch != follower->last_epoch ||' \
    'if (follower->end_offset <= leader->high_watermark)
        return DIVERGENCE_NONE;
    if (leader->epoch_end.epoch != follower->last_epoch ||' \
    '(log matching|durability|visibility): '
plant "send a Raft message before the write to the store" busd/raft/raft_node.c \
    'int rc = store_update(n, update, payload);' \
    'if (update->messages.n == 1 && update->messages.batch->type != RAFT_APPEND_ENTRIES) {
        send_message(n, update->messages.batch, answers_old_term);
        update->messages.n = 0;
    }
    int rc = store_update(n, update, payload);' \
    'has not stored'
plant "keep the leader epoch after a loss" busd/metadata/election.c \
    'p->leader_epoch += node != p->leader;' 'p->leader_epoch += node >= 0 && p->leader >= 0 && node != p->leader;' \
    'log matching: '
plant "keep the leader epoch in an election" busd/metadata/election.c \
    'p->leader_epoch += node != p->leader;' '' \
    'log matching: '
plant "commit without the replica that is being added to the ISR" busd/replication/isr.c \
    'if (!may_be_in_isr(state, input->partition, follower->node) && !is_joining(input, follower))' \
    'if (!is_in_isr(input->partition, follower->node))' \
    'durability: '
plant "commit while the ISR is too small" busd/replication/isr.c \
    'input->partition->isr_count >= input->min_isr && input->partition->eligible_count == 0' 'true' \
    'durability: '
plant "comparison: commit before the recovering replicas are dropped" busd/replication/isr.c \
    ' && input->partition->eligible_count == 0' '' \
    'durability: '
plant "comparison: trust a log after a reboot" busd/metadata/election.c \
    'if (e->has_rebooted && p->replica_count > 1)' 'if (false)' \
    '(log matching|durability): ' lost-tail
plant "comparison: elect the shorter log" busd/metadata/comparison.c \
    'return a->end_offset > b->end_offset;' 'return a->end_offset < b->end_offset;' \
    'durability: ' lost-tail
plant "comparison: wait for every candidate" busd/metadata/comparison.c \
    'return (has_two && flushes) || has_waited;' 'return !(silent & candidates);' \
    'more than 15 s' power-loss
plant "comparison: ignore the evidence of a loss" busd/metadata/election.c \
    'has_evidence ? node & candidates_of(p) : 0' 'has_evidence && false' \
    'durability: ' lost-directory
plant "comparison: take a corrupt batch for a torn write" busd/storage/recovery/verify_tail.c \
    'return log_note_loss(scan->log, LOG_LOSS_EVIDENT)' 'return 0' \
    'durability: ' bit-flip-at-rest
plant "comparison: never overrule a single report" busd/metadata/election.c \
    'if (p->leader < 0 && __builtin_popcount(witnesses) >= 2)' 'if (true)' \
    'durability: ' lost-tail
plant "comparison: keep a log that lacks old segments" busd/replication/roles.c \
    '!log_has_lost_start(replica->log->log)' 'true' \
    'durability: ' lost-segment
plant "comparison: keep a winner that is faulty" busd/metadata/election.c \
    'leads && p->isr_count == 1 &&' 'false &&' \
    'more than 15 s' no-jumbo-frames
plant "comparison: trust the file of leader epochs" busd/storage/log/replica/leader_epochs.c \
    'found == EOF ||' 'true ||' \
    '(log matching|durability): ' bit-flip-in-other-file
plant "complete a move without enough in-sync replicas" busd/metadata/reassignment.c \
    'in_target >= needed ? leader : -1' 'leader' \
    'durability: '
plant "leave a replaced broker eligible" busd/metadata/election.c \
    'set_isr(e, p, isr, node);
    else if' 'set_isr(e, p, isr, 0);
    else if' \
    'durability: '
plant "revoke the key of a voter" busd/raft/decisions.c \
    '!node->is_removing || (member && member->is_voter)' '!node->is_removing' \
    'no recovery'
plant "append a repeated proposal" busd/raft/proposals.c \
    'proposal->sequence <= accepted->sequence ||' '' \
    'repeats or precedes'
plant "show direct writers the high watermark as flushed" busd/replication/leader.c \
    'log->log, isr->high_watermark, isr->replicated_offset' \
    'log->log, isr->high_watermark, isr->high_watermark' \
    'durability: '
plant "report unflushed records as durable" busd/replication/follower.c \
    '.durable_offset = bounds->durable_offset' '.durable_offset = bounds->end_offset' \
    'durability: '
plant "keep a loss from the controller" busd/replication/roles.c \
    'replica->loss = LOSS_FOUND;' 'replica->loss = LOSS_APPLIED;' \
    '(log matching|durability|visibility): '
plant "truncate one record too many" busd/storage/log/replica/truncate.c \
    'rc = find_truncation(log, offset, &truncation);' 'rc = find_truncation(log, offset - (offset > 0), &truncation);' \
    'durability: '
plant "serve a group before replaying its log" busd/coordinator/state_log/failover.c \
    'rc = replay_committed(partition, bounds.end_offset);' 'rc = 0;' \
    'returns offset commit'
plant "return a committed offset that the log has lost" busd/api/group/committed_offset.c \
    'position->offset = end.end_offset;' '' \
    'the group skips'
plant "forget the epoch in which a committed offset was read" busd/coordinator/offsets/node.c \
    '.read_epoch = entry->read_epoch,' '.read_epoch = 0,' \
    'the group reads offset'
plant "ignore the leader epoch of a commit" busd/coordinator/offsets/record.c \
    'item->leader_epoch >= 0 && item->leader_epoch < current' 'false' \
    'the group skips'
plant "expect no truncation after an election" busd/metadata/election.c \
    'p->truncation_epoch = p->leader_epoch + 1;' '(void)p;' \
    'the group skips' lost-batch
plant "read durable records before the followers flush" busd/storage/log/tail.c \
    'log_is_replicated(log) && log->replicated_offset < end' 'false' \
    'durability: '
plant "keep the leader epoch after the loss of a control page" busd/partition/log_cache.c \
    'controller_count_restart(cache->deletions.controller)' '0' \
    'log matching: '
plant "wait 30 s for the reply to a lost snapshot" busd/raft/raft_node.c \
    'raft_set_install_snapshot_timeout(&n->raft, SNAPSHOT_RESEND_MS);' '' \
    'no recovery'
plant "overlook a flush that hangs" busd/replication/self_check.c \
    'has_stall = true;' ';' \
    'more than 15 s' flushes-hang
plant "overlook a full disk" busd/replication/self_check.c \
    'log_manager_is_full(manager, false)' 'false' \
    'more than 15 s|full disk' disk-full
plant "never depose a faulty leader" busd/raft/decisions.c \
    'node->can_be_deposed &&' 'false &&' \
    'more than 15 s' flushes-hang
plant "move partitions to a broker with the same fault" busd/raft/diagnosis.c \
    'q->now_ms - peer->suspicion.last_ms < recent_ms' 'diagnosis_confirmed_fault(q, node)' \
    'in a healthy cluster' all-disks-full
plant "blame the broker that reports a broken link" busd/raft/diagnosis.c \
    'excess > 0 ||' 'true ||' \
    'more than 15 s|cannot be reached' firewall-inbound
plant "overlook connections that open and stall" busd/replication/peers.c \
    'peer->unstable_until_ms = now_ms + stable_ms;' ';' \
    'cannot keep a connection' small-mtu
plant "keep a controller that has a broken link" busd/raft/decisions.c \
    'diagnosis_confirmed_fault(q, q->options.node) != FAULT_NONE' 'false' \
    'stays fenced' broken-link
plant "let a leader drop all its healthy followers" busd/replication/isr.c \
    'return healthy >= 2;' 'return false;' \
    'more than 15 s' records-trickle
plant "return to a preferred leader as soon after a fault" busd/replication/isr.c \
    'min_i64(2 * wait_ms, ISR_PREFERRED_MS_MAX)' 'wait_ms' \
    'leads again too soon' firewall-then-wait
plant "return to a preferred leader that cannot be reached" busd/replication/isr.c \
    'is_healthy(input, preferred)' 'is_available(input, preferred)' \
    'leads again too soon' firewall-then-wait
plant "scrub nothing unless a read fails" busd/replication/scrub/scrub.c \
    'now_ms - health->since_ms >= interval_ms' 'false' \
    'not repaired in time' bit-flip
plant "send a placeholder without asking the other replicas" busd/replication/leader.c \
    'offset >= replica->sent_offset' 'true' \
    'durability: ' bit-flip-move
plant "give up a range that a broker which is down may have" busd/replication/scrub/repair.c \
    'has_none ? INT64_MAX : -1' 'has_none || true ? INT64_MAX : -1' \
    'durability: |tells a consumer to skip' last-copy
plant "never pass a range that all replicas have lost" busd/replication/scrub/repair.c \
    'is_lost && replica->role == REPLICA_LEADING' 'false' \
    'not built in time' lost-batch
plant "keep a leader that cannot be repaired in place" busd/replication/scrub/repair.c \
    'isr_request_handover(&replica->isr, s->repair.successor);' '' \
    'no recovery' lost-batch
plant "let a direct writer see its lost batch as committed" busd/replication/leader.c \
    'log_fence_writers(replica->log->log) != 0' 'false' \
    'corrupt batch .* is acknowledged' invalid-batch
plant "resolve a lost batch as committed" busd/api/data/resolve_appends.c \
    '!batch_is_placeholder(header)' 'true' \
    'corrupt batch .* is acknowledged' invalid-batch
plant "rollback: go on behind the revision that another broker has seen" busd/raft/rollback.c \
    'in->echo_revision > log->state.revision' 'false' \
    'no recovery' rollback
plant "rollback: forget the revisions of the other brokers in a restart" busd/raft/metadata_log.c \
    'log->peer_count = count;' 'log->peer_count = 0;' \
    'was rolled back' rollback

default_model=consumer-group
plant "groups: assign a partition that is still being revoked" busd/coordinator/group/reconcile.c \
    '!reports_revoking(member, owned)' '(owned = &(struct consumer_report){0})' \
    'ownership: '
plant "groups: respond before the entry is stored" busd/coordinator/group/reconcile.c \
    'waiter->version <= group->stored_version' 'true' \
    'stored assignment: '
plant "groups: accept the previous epoch with any partitions" busd/coordinator/group/consumer.c \
    'consumer_owns_all(member, request->owned)' 'true' \
    'ownership: '
plant "groups: convert a group during a rebalance" busd/coordinator/group/classic_member.c \
    'base->state != GROUP_STABLE || base->joined_count > 0' '!base->protocol' \
    '(ownership|convergence): '
plant "groups: convert without what a member is revoking" busd/coordinator/group/classic_member.c \
    'rc == 0 && j < owned->count' 'false' \
    'ownership: '
plant "groups: start the session of libbus at the response" libbus/group/member.c \
    'member->session_start_ms, heartbeat->sent_ms' 'member->session_start_ms, now_ms' \
    'ownership: |stored assignment: node . does not know member'
plant "groups: accept any older epoch in a commit" busd/coordinator/group/consumer.c \
    'p->owner == member && p->epoch <= epoch' 'true' \
    'commit fencing: '
plant "groups: leave a heartbeat parked when a partition is free" busd/coordinator/group/reconcile.c \
    'if (waiter->stage != CONSUMER_STORING) {' \
    'if (waiter->stage == CONSUMER_ARRIVED ||
        (waiter->stage == CONSUMER_IDLE && waiter->member->epoch != group->epoch)) {' \
    'convergence: '
plant "groups: revoke all partitions in a new epoch" busd/coordinator/group/reconcile.c \
    'p->target != member && !p->is_revoking' \
    '(p->target != member || member->epoch != member->group->epoch) && !p->is_revoking' \
    'stickiness: '
plant "groups: forget a change during a write" busd/coordinator/state_log/object.c \
    'bool has_changed = object->has_changed;' 'bool has_changed = false;' \
    'convergence: '
plant "groups: keep a deleted entry in the snapshot" busd/coordinator/state_log/entry.c \
    'snapshot_mark_deleted(partition->state_log, &entry->node);' \
    'entry->node.stored = false; snapshot_mark_deleted(partition->state_log, &entry->node);' \
    'cache consistency: '

default_model=take-page
plant "take page: read the seats without marking the last taker" busd/share/page.c \
    'take_page_mark_winner(page->shared, cursor);' '' \
    'completeness: '
plant "take page: fetch past the cursor" busd/share/page.c \
    'if (!take_page_advance(page->shared, cursor, taken_end, 0))' 'if (false)' \
    'exclusivity: |finality: '
plant "take page: outlast the grace period of the next load" busd/share/page.c \
    'now_ms(l) + VALID_MS' 'INT64_MAX' \
    'expiry: '

default_model=private-reply
plant "private reply: read only the shared topic" libbus/service/filter.c \
    'return rc > 0;' 'return false;' \
    'finality: '
plant "private reply: deny the servers its topic" busd/api/request/authorize.c \
    'access.read = is_listed_server(api, session, topic);' ';' \
    'finality: '
plant "private reply: give a topic up after one failure" libbus/service/private_replies.c \
    'router_check_leader(bus, topic, 0, deadline_ns)' '-BUS_ERR_LEADER_NOT_AVAILABLE' \
    'finality: '

default_model=memory
plant "memory topic: read a snapshot's batch past the end" busd/partition/producer_tracker.c \
    'newest.base_offset < bounds->end_offset ?' 'true ?' \
    'an idempotent producer is stuck'

default_model=solo
plant "solo: append any user's batch to the files" busd/replication/commit_wait.c \
    'wait->is_sole_writer && ' '' \
    'marking: |isolation: '
plant "solo: append for the next writer during a revocation" busd/api/request/solo.c \
    '!is_revoking && ' '' \
    'marking: |isolation: '
plant "solo: attach a trusted writer to the files" busd/api/data/shm_attach.c \
    'rc = log_end_solo(log->log);' 'rc = 0;' \
    'marking: |isolation: '
plant "solo: give the writer any segment" busd/api/data/shm_attach.c \
    '(request->seq < 0 || (uint32_t)request->generation != a->solo_generation)' 'false' \
    'isolation: '

default_model=group-offsets
plant "added partitions: forget the subscription of an empty group" \
    busd/coordinator/group/added_partitions.c \
    'has_added || keeps_all' 'has_added' \
    'added partitions: '
plant "offsets: expire before the records" busd/coordinator/offsets/expiration.c \
    'return has_limit ? retention_ms : INT64_MAX;' 'return has_limit ? 0 : INT64_MAX;' \
    'lifetime: '
plant "offsets: go on expiring below the half" busd/coordinator/offsets/expiration.c \
    'o->excess_groups--;' '' \
    'space: '
plant "lost host: begin the grace period with the fail-over" busd/coordinator/group/coordinator.c \
    'grace_ms - quorum.members[i].silent_ms' 'grace_ms' \
    'lost host: '

default_model=lone-service
plant "lone service: wait for the coordinator" busd/share/leader_service.c \
    'return is_served && is_local_service(l);' 'return is_served && false;' \
    'availability: '
plant "lone service: load from the start of the log" busd/share/leader_service.c \
    'min_i64(leased_offset, log->undelivered_offset)' '0' \
    'finality: '
plant "lone service: load the old state after the return" busd/share/leader_store.c \
    'rc == -BUS_ERR_FENCED_STATE_EPOCH && l->lone.is_ahead' 'false' \
    'finality: '
plant "lone service: exempt Kafka workers" busd/share/leader_service.c \
    'return handle->is_server && ' 'return ' \
    'confinement: |first_serial'

default_model=share-group
plant "queues: confirm before the Store" busd/share/leader_requests.c \
    'l ? share_leader_check_stored(l, handle->ack_serial) : 0' '0' \
    'finality: '
plant "queues: confirm what an unload has dropped" busd/share/leader_store.c \
    'h->losses += h->ack_serial > l->stored_serial;' '' \
    'finality: '
plant "queues: answer a Store before it is committed" busd/share/entry.c \
    'entry->caller = caller;' \
    'if (caller.type == SHARE_CALL_LOAD) entry->caller = caller;
    else peer_call_respond(entries->calls, caller, 0, NULL);' \
    'finality: '
plant "queues: store the state without the acquired ranges" busd/share/layers.c \
    'struct share_range *range = &p->ranges[i];' \
    'struct share_range *range = &p->ranges[i]; if (range->state == SHARE_ACQUIRED) continue;' \
    'completeness: '
plant "queues: accept a Store with an old token" busd/share/entry.c \
    'request->token != entry->token ||' '' \
    'finality: '
plant "queues: accept a Store with an old serial number" busd/share/entry.c \
    'request->serial <= entry->serial' 'false' \
    'finality: '
plant "queues: keep the state of offsets that the log has lost" busd/share/leader_store.c \
    '(&l->state, epoch, log,' '(&l->state, bounds->leader_epoch, log,' \
    'completeness: '
plant "queues: serve a new session without a Store" busd/share/leader_requests.c \
    'handle->first_serial = l->sent_serial + 1;' \
    'handle->first_serial = max_i64(l->stored_serial, 1);' \
    'reset fencing: |completeness: '
plant "queues: keep the token in a reset" busd/share/entry.c \
    'entry->token = 0;' '' \
    'reset fencing: |completeness: '
plant "queues: accept an acknowledgement from a former holder" busd/share/partition.c \
    'p->ranges[i].holder != acks->holder ||' '' \
    'exclusivity: '
plant "queues: finish a dead record before its letter is committed" busd/share/append.c \
    'commit_wait_check(&a->commit)' '0' \
    'completeness: .* no dead letter'
plant "queues: drop dead records while their topic is unavailable" busd/share/dead_letter.c \
    'letters->retry_ms = now_ms + letters->backoff_ms;' \
    'share_partition_finish_dead(p, letters->selected->first, letters->selected->end);' \
    'completeness: .* no dead letter'
plant "queues: write a letter before its record is stored as dead" busd/share/leader.c \
    'l->stored_serial >= l->dead_serial &&' '' \
    'dead_serial <= l->stored_serial'
plant "queues: do not repeat a failed Store" busd/share/leader_store.c \
    'else if (l->phase == LOADED)' 'else if (false)' \
    'is_stored_or_coming'
plant "queues: keep the locks of a closed session" busd/share/leader.c \
    'share_partition_release(&l->state, &config, now_ms(l), handle->holder);' '' \
    'flow control: '
plant "queues: wake no worker for a released record" busd/share/leader.c \
    'task_wake(l->record_waiters.head->task);' ';' \
    'flow control: '
plant "queues: name a location in the wrong segment" busd/api/share/share_fetch.c \
    '.segment_offset = found->slice.segment_offset' '.segment_offset = 0' \
    'integrity: '
plant "queues: confirm a cancellation before it is stored" busd/api/share/cancel_job.c \
    'share_confirm(&c->handle, c->begun)' '0' \
    'finality: '
plant "scheduling: delete a job before its copy is committed" busd/mover/mover.c \
    'peer_call_check(&m->call, leader)' '0 * leader' \
    'never lost: '
plant "scheduling: do not flush the copy in a topic that does not flush" busd/share/append.c \
    'a->commit.must_flush = request->has_jobs;' '' \
    'never lost: '
plant "scheduling: delete a job that was replaced during its move" busd/mover/move.c \
    ' && !entry->is_held' '' \
    'never lost: '
plant "scheduling: trust the leader's own clock" busd/mover/mover.c \
    '? wall.earliest_ms : -1' '? clock_source_wall_ms(deps->clock) : -1' \
    'never early: '

# These bugs break the rules of docs/design/transactions.md.
default_model=transaction
fault_model='transaction-race'
txn=busd/coordinator/txn
plant "transactions: admit before the partition is stored" $txn/coordinator.c \
    'txn_find(&e->txn, op->partitions)->version;' '0;' \
    'atomicity: ' lost-registration
plant "transactions: send markers before the decision is stored" $txn/coordinator.c \
    'state_log_stored_version(e->object) >= e->txn.decision_version &&' '' \
    'atomicity: ' lost-decision
plant "transactions: go on before a marker is committed" $txn/participant.c \
    'w->commit.log ? check_marker(w, flushes) :' 'w->commit.log ? 0 :' \
    'atomicity: ' lost-marker
plant "transactions: answer a repeated request from memory" $txn/coordinator.c \
    'op->version = ++e->txn.version;' 'op->version = e->txn.version;' \
    'atomicity: ' deposed-coordinator
plant "transactions: serve a connection that the producer has left" $txn/coordinator.c \
    'op->connection < e->connection' 'false' \
    'atomicity: ' late-commit
plant "transactions: serve a connection that is older than the load" $txn/coordinator.c \
    'op->connection < e->min_connection' 'false' \
    'atomicity: ' late-commit-after-move
plant "transactions: append without an admission" $txn/participant.c \
    'admit_v1(p, q, log, NULL)' '0' \
    'ordering: ' late-batch
plant "transactions: keep an admission after a marker" $txn/participant.c \
    'void_answers(p->admissions, partition, producer.id);' '' \
    'ordering: ' late-admission
plant "transactions: append before the previous marker" $txn/participant.c \
    'q->producer.epoch > open.producer_epoch' 'false' \
    'atomicity: ' overtaken-marker
plant "transactions: accept the marker of an earlier coordinator" $txn/participant.c \
    'txn_check_coordinator(p->deps, producer.id, request->coordinator_epoch)' '0' \
    'atomicity: ' old-coordinator-epoch
plant "transactions: accept a marker for an earlier leader epoch" $txn/participant.c \
    'info->leader_epoch != request->leader_epoch' 'false' \
    'atomicity: ' old-leader-epoch
plant "transactions: confirm a marker at once if nothing is open" $txn/participant.c \
    'if (w->has_next) {' \
    'if (!is_open) return 0; if (w->has_next) {' \
    'atomicity: ' lost-marker
plant "transactions: repeat a marker into the next transaction" $txn/participant.c \
    'if (w->has_next) {' 'if (false) {' \
    'atomicity: ' chain-takeover
plant "transactions: forget a chain at a takeover" $txn/transaction.c \
    'has_next && is_chained(txn)' 'false' \
    'atomicity: ' chain-takeover
plant "transactions: check the member before the admission" busd/api/group/offset_commit.c \
    'if (rc == 0 && change->waited)' 'if (false)' \
    'exactly once: ' replaced-member
plant "transactions: let a fenced producer recover" $txn/transaction.c \
    'txn->previous.epoch = -1;' ';' \
    '(atomicity|ordering): '
plant "transactions: ignore RequireStable" busd/api/group/offset_fetch.c \
    'return request->require_stable' 'return false' \
    'atomicity: .* stable offset|exactly once: '
plant "transactions: abort no orphan" $txn/orphans.c \
    'txn->is_querying = true;' '' \
    'termination: ' orphan
plant "transactions: fetch a stable offset without a write" busd/api/group/offset_fetch.c \
    'request->require_stable && !f->barrier.task' 'false' \
    'atomicity: .* stable offset' stale-offset
plant "transactions: write a marker before a repair" $txn/participant.c \
    'offset < 0 || !replica_expects_repair(log, offset)' 'true' \
    'atomicity: ' corrupt-first-batch
plant "transactions: accept an outdated marker" $txn/participant.c \
    '(flags & TXN_FLAG_LOADED)' 'false' \
    'atomicity: ' outdated-marker
plant "transactions: accept an outdated marker as a new leader" $txn/participant.c \
    'history.admitted_end > 0' 'false' \
    'atomicity: ' outdated-marker-new-leader
plant "transactions: join a transaction that the coordinator has forgotten" $txn/participant.c \
    'q->call.response.txn_admit.is_orphan ||' '' \
    'atomicity: ' forgotten-transaction
plant "transactions: keep the producers after a recovery" $txn/coordinator.c \
    'txn_fence_all(&e->txn);' '' \
    'atomicity: ' recovery
plant "transactions: map aborted keys in the cleaner" busd/storage/cleaner/compact.c \
    'txn_filter_is_aborted(&job->filter.txns, header)' 'false' \
    'isolation: '
plant "transactions: keep an index entry past its marker" busd/storage/manager/compaction.c \
    'int rc = copy_sources(new_job, snapshot);' \
    'int rc = copy_sources(new_job, snapshot);
#define log_each_aborted_txn(l, from, ...) log_each_aborted_txn(l, new_job->clean_offset, __VA_ARGS__)
#define txns_compacted(...)' \
    'abort index: '
plant "transactions: take a marker above the high watermark as final" busd/storage/txn/recent.c \
    'if (at < recent->count) {' 'if (false) {' \
    'ordering: .* LSO'
plant_in_libbus "transactions: keep an old segment during the look-ahead" libbus/reader/lookahead.c \
    'lookahead->checked_segment == lookahead->cursor.segments_entered' 'true' \
    'stalls across two compactions' tests/system/client/isolation.py
plant_in_libbus "transactions: commit after losing a partition" libbus/consumer/rewind.c \
    'if (consumer->rewind.has_lost_partition)' 'if (false)' \
    'after a lost partition' tests/system/client/transactions.py

default_model=counter
plant "counter: take an earlier attempt for a conflict" busd/api/data/key_scan.c \
    '? KEY_SCAN_OWN :' '? KEY_SCAN_CONFLICT :' \
    'counter: .* took effect'
plant "counter: overlook the key in the first record" busd/api/data/key_scan.c \
    'record.offset >= scan->offset' 'record.offset > scan->offset' \
    'counter: .* has the number'
plant "counter: respond before the commit" busd/api/data/append_if.c \
    '(rc = commit_wait_check(&state->commit)) == 0' 'true' \
    'counter: .* is lost'

default_model=mixed
plant "mixed: acknowledge a batch of the state log that the followers lack" \
    busd/replication/commit_wait.c \
    'int rc = check_not_lost(wait);' \
    "int rc = log_options(wait->log->log)->topic[0] == '_' ? 0 : check_not_lost(wait);" \
    '(stored assignment|commit fencing|cache consistency): |(atomicity|exactly once): |finality: '
plant "mixed: give a Kafka client records before their flush" busd/api/data/isolation.c \
    'r->session->listener_kind == API_LISTENER_TCP' 'false' \
    'durability: '
plant "mixed: confirm a job before its flush" busd/share/leader_store.c \
    '.offset = l->done_offset}' '.offset = 0}' \
    'durability: '
plant "mixed: accept any gap in a compacted log" busd/storage/segment/batch_reader.c \
    'header->base_offset == reader->expected_offset' \
    '(reader->allow_gaps ? header->base_offset >= reader->expected_offset
        : header->base_offset == reader->expected_offset)' \
    'cannot read offset'
exit "$bad"
