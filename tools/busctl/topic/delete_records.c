/* SPDX-License-Identifier: Apache-2.0
 * `topic delete-records`: advances the log start offset of partitions.
 */
#include "base/clock.h"
#include "busctl/cli/command.h"
#include "busctl/cli/partition_list.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { OPT_BEFORE = OPT_LONG };

struct deletion {
    bool has_spec, dry_run, yes;
    struct offset_spec spec;
    struct partition_list partitions;
    struct partition_offsets *offsets; /* owned; one per partition */
};

static const struct opt_def options[] = {
    {OPT_BEFORE, "before", "end|latest|offset N|time T",
        "the first record to keep; T is a time such as -1h, 14:00 or 2026-08-01T14:00:00Z",
        OPT_NOTHING},
    {'n', "dry-run", NULL, "only show what would be deleted", OPT_NOTHING},
    {'y', "yes", NULL, "do not ask for confirmation", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 topic delete-records logs --before time -24h --dry-run",
    "$0 topic delete-records orders:0 --before offset 1000",
    "$0 topic delete-records --yes logs greetings --before end",
    NULL,
};

/** Returns the new log start offset of partition number `index` in the list. */
static int64_t
new_start(const struct deletion *deletion, size_t index)
{
    int64_t offset;
    offset_spec_resolve(&deletion->spec, &deletion->offsets[index], &offset);
    return offset;
}

/**
 * Rejects an offset past the log end. It is likely a mistake, and clamping it would delete
 * everything.
 */
static int
check_ends(struct ctl *ctl, const struct deletion *deletion)
{
    for (size_t i = 0; deletion->spec.kind == OFFSET_SPEC_OFFSET && i < deletion->partitions.count;
         i++)
        if (deletion->spec.value > deletion->offsets[i].log_end)
            return ctl_fail(ctl,
                "nothing was deleted: %s-%d ends at offset %lld: specify only the intended "
                "partitions, or use --before end",
                deletion->partitions.items[i].topic, deletion->partitions.items[i].partition,
                (long long)deletion->offsets[i].log_end);
    return CTL_OK;
}

/**
 * Checks that busd permits deletion in every topic, by deleting the records before offset 0, which
 * removes nothing.
 */
static int
check_topics(struct ctl *ctl, const struct deletion *deletion)
{
    const struct bus_topic_partition *items = deletion->partitions.items;
    for (size_t i = 0; i < deletion->partitions.count; i++)
        if ((i == 0 || strcmp(items[i].topic, items[i - 1].topic) != 0) &&
            bus_records_delete(ctl->bus, items[i].topic, items[i].partition, 0, NULL) < 0)
            return ctl_fail(ctl, "nothing was deleted: %s", bus_error());
    return CTL_OK;
}

/** Asks for confirmation, unless no records would be deleted. */
static bool
confirmed(const struct deletion *deletion)
{
    bool any = false;
    for (size_t i = 0; i < deletion->partitions.count; i++) {
        long long from = deletion->offsets[i].log_start, to = new_start(deletion, i);
        if (to == from)
            continue;
        fprintf(stderr, "%s-%d: offsets %lld to %lld%s\n", deletion->partitions.items[i].topic,
            deletion->partitions.items[i].partition, from, to - 1,
            to == deletion->offsets[i].log_end ? " (all records)" : "");
        any = true;
    }

    if (any)
        fputs("Delete these records", stderr);
    return !any || ctl_confirm();
}

static int
delete_from_partition(struct ctl *ctl, const struct deletion *deletion, size_t index)
{
    const struct bus_topic_partition *item = &deletion->partitions.items[index];
    int64_t start = new_start(deletion, index);
    int rc = 0;
    if (!deletion->dry_run)
        rc = bus_records_delete(ctl->bus, item->topic, item->partition, start, &start);

    out_object(ctl->out, NULL);
    out_text(ctl->out, "topic", item->topic);
    out_integer(ctl->out, "partition", item->partition);
    out_offset(ctl->out, "old_start", deletion->offsets[index].log_start);
    out_offset(ctl->out, "new_start", rc < 0 ? -1 : start);
    out_offset(ctl->out, "end_offset", deletion->offsets[index].log_end);
    out_boolean(ctl->out, "done", !deletion->dry_run && rc == 0);
    out_end(ctl->out);
    return rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;
}

static int
delete_records(struct ctl *ctl, struct deletion *deletion, char **topics)
{
    int code = CTL_OK;
    for (; code == CTL_OK && *topics; topics++)
        code = partition_list_add(ctl, ctl->bus, &deletion->partitions, *topics);
    if (code == CTL_OK)
        code = partition_list_fetch_offsets(
            ctl, ctl->bus, &deletion->partitions, &deletion->spec, &deletion->offsets);

    /* Check all partitions before deleting from any. */
    if (code == CTL_OK)
        code = check_ends(ctl, deletion);
    if (code == CTL_OK)
        code = check_topics(ctl, deletion);
    if (code != CTL_OK)
        return code;

    if (!deletion->dry_run && !deletion->yes && ctl_is_interactive() && !confirmed(deletion))
        return ctl_fail(ctl, "cancelled; nothing was deleted (confirm with y, or use --yes)");

    out_list(ctl->out, NULL);
    for (size_t i = 0; i < deletion->partitions.count; i++)
        if (delete_from_partition(ctl, deletion, i) != CTL_OK)
            code = CTL_FAILED;
    out_end(ctl->out);
    return code;
}

static int
parse_spec(struct opts *opts, struct deletion *deletion)
{
    const char *word = opts->value;
    const char *next_word = offset_spec_needs_value(word) ? opts_next_word(opts) : NULL;
    int64_t now_ms = clock_wall_ms();
    int rc = offset_spec_parse(word, next_word, now_ms, &deletion->spec);
    deletion->has_spec = true;

    if (rc < 0 && (next_word || *word == '@'))
        return ctl_usage(opts->ctl, "--before: %s", bus_error());
    if (rc < 0 || deletion->spec.kind == OFFSET_SPEC_SHIFT ||
        deletion->spec.kind == OFFSET_SPEC_BEGINNING)
        return ctl_usage(
            opts->ctl, "invalid --before '%s': expected end, offset N or time T", word);
    if (deletion->spec.kind == OFFSET_SPEC_TIME && deletion->spec.value > now_ms)
        return ctl_usage(
            opts->ctl, "--before: the time is in the future; use 'end' to delete all records");
    return CTL_OK;
}

static int
parse(struct opts *opts, struct deletion *deletion)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == OPT_BEFORE)
            code = parse_spec(opts, deletion);
        deletion->dry_run |= key == 'n';
        deletion->yes |= key == 'y';
    }

    if (code == CTL_OK)
        code = opts_expect(opts, 1, -1, "topic name");
    if (code == CTL_OK && !deletion->has_spec)
        return ctl_usage(opts->ctl, "missing --before: specify the first record to keep");
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct deletion deletion = {0};
    int code = parse(opts, &deletion);
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code == CTL_OK) {
        code = delete_records(ctl, &deletion, opts_arguments(opts));
        partition_list_fini(&deletion.partitions);
        free(deletion.offsets);
    }
    return code;
}

const struct command command_topic_delete_records = {
    .group = "topic",
    .name = "delete-records",
    .arguments = "TOPIC[:PARTITIONS]...",
    .text = "Delete the records before an offset or a time.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
