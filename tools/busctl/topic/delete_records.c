/* SPDX-License-Identifier: Apache-2.0 */
#include "base/clock.h"
#include "busctl/cli/command.h"
#include "busctl/cli/partition_list.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { OPT_BEFORE = OPT_LONG };

struct cut {
    bool has_target, dry_run, yes;
    struct target target;
    struct bus *bus;
    struct places places;
    struct target_place *known; /* owned; of each of the places */
};

static const struct opt_row options[] = {
    {OPT_BEFORE, "before", "end|offset N|time T",
        "the first record that stays: times as in -1h, 14:00 or 2026-08-01T14:00:00Z", OPT_NOTHING},
    {'n', "dry-run", NULL, "only show what would go", OPT_NOTHING},
    {'y', "yes", NULL, "do not ask", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 topic delete-records logs --before time -24h --dry-run",
    "$0 topic delete-records orders:0 --before offset 1000",
    "$0 topic delete-records --yes logs greetings --before end",
    NULL,
};

/** Where place number `index` is to start. */
static int64_t
new_start(const struct cut *cut, size_t index)
{
    int64_t offset;
    target_resolve(&cut->target, &cut->known[index], &offset);
    return offset;
}

/** An offset that does not exist yet is a slip, and the end in its place would take everything. */
static int
check_ends(struct ctl *ctl, const struct cut *cut)
{
    for (size_t i = 0; cut->target.kind == TARGET_OFFSET && i < cut->places.count; i++)
        if (cut->target.value > cut->known[i].log_end)
            return ctl_fail(ctl,
                "nothing was deleted: %s-%d ends at offset %lld: name the partitions that are "
                "meant, or write --before end",
                cut->places.rows[i].topic, cut->places.rows[i].partition,
                (long long)cut->known[i].log_end);
    return CTL_OK;
}

/** No record is before offset 0: asking for those shows what busd would refuse, and takes none. */
static int
check_topics(struct ctl *ctl, const struct cut *cut)
{
    const struct bus_place *rows = cut->places.rows;
    for (size_t i = 0; i < cut->places.count; i++)
        if ((i == 0 || strcmp(rows[i].topic, rows[i - 1].topic) != 0) &&
            bus_records_delete(cut->bus, rows[i].topic, rows[i].partition, 0, NULL) < 0)
            return ctl_fail(ctl, "nothing was deleted: %s", bus_error());
    return CTL_OK;
}

/** Where nothing would go there is nothing to ask. */
static bool
confirmed(const struct cut *cut)
{
    bool any = false;
    for (size_t i = 0; i < cut->places.count; i++) {
        long long from = cut->known[i].log_start, to = new_start(cut, i);
        if (to == from)
            continue;
        fprintf(stderr, "%s-%d: offsets %lld to %lld%s\n", cut->places.rows[i].topic,
            cut->places.rows[i].partition, from, to - 1,
            to == cut->known[i].log_end ? ", all that it has" : "");
        any = true;
    }
    if (any)
        fputs("Delete these records", stderr);
    return !any || ctl_agrees();
}

static int
cut_one(struct ctl *ctl, const struct cut *cut, size_t index)
{
    const struct bus_place *place = &cut->places.rows[index];
    int64_t start = new_start(cut, index);
    int rc = 0;
    if (!cut->dry_run)
        rc = bus_records_delete(cut->bus, place->topic, place->partition, start, &start);
    out_object(ctl->out, NULL);
    out_text(ctl->out, "topic", place->topic);
    out_integer(ctl->out, "partition", place->partition);
    out_offset(ctl->out, "old_start", cut->known[index].log_start);
    out_offset(ctl->out, "new_start", rc < 0 ? -1 : start);
    out_offset(ctl->out, "end_offset", cut->known[index].log_end);
    out_boolean(ctl->out, "done", !cut->dry_run && rc == 0);
    out_end(ctl->out);
    return rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;
}

static int
cut_all(struct ctl *ctl, struct cut *cut, char **topics)
{
    int code = CTL_OK;
    for (; code == CTL_OK && *topics; topics++)
        code = places_add(ctl, cut->bus, &cut->places, *topics);
    if (code == CTL_OK)
        code = places_survey(ctl, cut->bus, &cut->places, &cut->target, &cut->known);
    if (code == CTL_OK)
        code = check_ends(ctl, cut);
    if (code == CTL_OK)
        code = check_topics(ctl, cut);
    if (code != CTL_OK)
        return code;
    if (!cut->dry_run && !cut->yes && ctl_is_watched() && !confirmed(cut))
        return ctl_fail(ctl, "nothing was deleted: answer y, or give --yes");
    out_list(ctl->out, NULL);
    for (size_t i = 0; i < cut->places.count; i++)
        if (cut_one(ctl, cut, i) != CTL_OK)
            code = CTL_FAILED;
    out_end(ctl->out);
    return code;
}

static int
take_target(struct opts *opts, struct cut *cut)
{
    const char *word = opts->value;
    const char *more = target_wants_more(word) ? opts_more(opts) : NULL;
    int64_t now_ms = clock_wall_ms();
    int rc = target_parse(word, more, now_ms, &cut->target);
    cut->has_target = true;
    if (rc < 0 && (more || *word == '@'))
        return ctl_usage(opts->ctl, "--before: %s", bus_error());
    if (rc < 0 || cut->target.kind == TARGET_SHIFT || cut->target.kind == TARGET_BEGINNING)
        return ctl_usage(opts->ctl, "--before %s: write end, offset N or time T", word);
    if (cut->target.kind == TARGET_TIME && cut->target.value > now_ms)
        return ctl_usage(opts->ctl, "--before: that time is in the future: write end for all");
    return CTL_OK;
}

static int
parse(struct opts *opts, struct cut *cut)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == OPTS_EXIT)
            return -1;
        if (key == OPT_BEFORE)
            code = take_target(opts, cut);
        cut->dry_run |= key == 'n';
        cut->yes |= key == 'y';
    }
    if (code == CTL_OK)
        code = opts_expect(opts, 1, -1, "the name of a topic");
    if (code == CTL_OK && !cut->has_target)
        return ctl_usage(opts->ctl, "--before is missing: say which record is the first to stay");
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct cut cut = {0};
    int code = parse(opts, &cut);
    if (code == CTL_OK)
        code = ctl_out(ctl);
    if (code == CTL_OK)
        code = ctl_connect(ctl, &cut.bus);
    if (code == CTL_OK) {
        code = cut_all(ctl, &cut, opts_arguments(opts));
        places_fini(&cut.places);
        free(cut.known);
        bus_close(&cut.bus);
    }
    return code < 0 ? opts->exit_code : code;
}

const struct command command_topic_delete_records = {
    .group = "topic",
    .name = "delete-records",
    .arguments = "TOPIC[:PARTITIONS]...",
    .text = "Deletes the oldest records now, up to an offset or a time; asks first on a terminal.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
