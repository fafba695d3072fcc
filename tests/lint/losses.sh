#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A function of busd that logs a loss or a repetition must also report it to health, unless it is
# listed here with the check that finds it, or with a reason. An unused entry fails too.
. "$(dirname "$0")/files.sh"

exceptions='
graceful_stop.c                       on_store_timer            only unconfirmed jobs run again
partition/data_loss.c                 save_locked               data_loss, until the restart
partition/producer_tracker.c          limit_producers           limits
replication/leader.c                  leader_run                only unconfirmed jobs run again
replication/leader.c                  leader_skip_range         put_loss() reports it
replication/proposals.c               on_losses_reported        an unclean election reports it
share/leader.c                        share_leader_report_expiry unread_records_deleted
share/page.c                          report_corruption         only unanswered requests run again
storage/log/segments.c                segment_rewrite_unflushed nothing is known to be lost
storage/manager/reclaim.c             count_deletion            unread_records_deleted
storage/recovery/loss_segments.c      write_loss_segment        missing_records
storage/recovery/partition_metadata.c move_to_stray             the files are kept
storage/recovery/recover.c            check_first_segment       the replica is copied again
storage/recovery/verify_tail.c        lower_checkpoint          the replica is copied again
storage/recovery/verify_tail.c        set_log_end               missing_records
storage/shm/shm_dir.c                 replace                   restore_dir() reports it
transport/peer_thread.c               report_closed             it is about a connection
'

mapfile -t sources < <(files 'busd/*.c')
words='(^| )los[st]|lack |are missing|deleted (before|the)|twice|duplicate|(run|deliver).* again'
unreported=$(awk -v words="$words" '
    match($0, /^[a-z_0-9]+\(/) { name = substr($0, 1, RLENGTH - 1) }
    /(data_loss_report|log_report_data_loss|loss_marks_record)\(/ { reports = 1 }
    /^ +trace(_failure)?\(/ { in_call = 1; call = "" }
    in_call { call = call $0 }
    in_call && /;$/ {
        in_call = 0
        text = ""
        for (i = split(call, parts, "\"") - 1; i > 0; i -= 2)
            text = parts[i] text
        logs = logs || text ~ words
    }
    /^}/ {
        if (logs && !reports)
            print substr(FILENAME, length("busd/") + 1), name
        logs = reports = 0
    }' "${sources[@]}" | sort)
! diff <(echo "$unreported") <(awk 'NF > 2 { print $1, $2 }' <<<"$exceptions" | sort) |
    sed -n 's/^< /call data_loss_report(), or list with a reason: /p; s/^> /remove from the list: /p' |
    grep .
