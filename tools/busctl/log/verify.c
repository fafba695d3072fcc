/* SPDX-License-Identifier: Apache-2.0
 * Verifies the batches and offsets of a segment file.
 *
 * The check walks the batches, and knows the offset that it expects next. After corrupt bytes, it
 * continues at the next valid batch. These irregularities are not corruption:
 *
 *   - a gap in the offsets where the cleaner checkpoint shows that the log was compacted;
 *   - the remains of an unpublished append at the end of the last segment;
 *   - batches that a producer appends to the last segment during the check;
 *   - any bytes after a closed segment has reached the base offset of the next one;
 *   - the old contents of a recycled file.
 *
 * See shmbus-format(7) and docs/design/storage.md.
 */
#include "busctl/log/verify.h"

#include "base/bytes.h"
#include "base/err.h"
#include "busctl/log/cleaner_checkpoint.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define MISSING_FORMAT "offsets %lld to %lld are missing: their file was deleted or truncated"

/** The progress of the check of one segment. */
struct segment_check {
    struct verify *verify;
    struct segment_file *file;
    const struct segment_entry *entry;
    int64_t position;  /* bytes */
    int64_t offset;    /* expected at `position`; -1: any */
    int64_t rewritten; /* compaction may have left offset gaps below this */
    bool intact;       /* no corruption so far */
};

void
verify_report(struct verify *verify, const struct verify_corruption *corruption)
{
    verify->corruptions++;
    if (verify->quiet)
        return;

    progress_clear(&verify->progress);
    ctl_fail(verify->ctl, "%s: position %lld, offset %lld: %s", corruption->file,
        (long long)corruption->position, (long long)corruption->offset, corruption->problem);
    if (!verify->ctl->json)
        return;

    out_object(verify->ctl->out, NULL);
    out_text(verify->ctl->out, "file", corruption->file);
    out_integer(verify->ctl->out, "position", corruption->position);
    out_integer(verify->ctl->out, "offset", corruption->offset);
    out_text(verify->ctl->out, "problem", corruption->problem);
    out_end(verify->ctl->out);
}

static void
report_problem(struct segment_check *check, int64_t offset, const char *problem)
{
    struct verify_corruption corruption = {.file = check->file->path,
        .position = check->position,
        .offset = offset,
        .problem = problem};
    check->intact = false;
    verify_report(check->verify, &corruption);
}

/** Reads the segment's cleaner checkpoint. A corrupt checkpoint is reported only once. */
static void
read_checkpoint(struct segment_check *check)
{
    struct cleaner_file file;
    int rc = cleaner_checkpoint_read(check->file->path, &file);
    check->rewritten = file.rewritten;

    char path[PATH_MAX], problem[ERR_TEXT_BYTES_MAX + 80];
    if (rc == 0 || !cleaner_checkpoint_path(check->file->path, path) ||
        strcmp(path, check->verify->checkpoint) == 0)
        return;

    snprintf(check->verify->checkpoint, PATH_MAX, "%s", path);
    snprintf(problem, sizeof problem,
        "%s: cannot determine which offset gaps are due to compaction", bus_error());
    struct verify_corruption corruption = {.file = path, .problem = problem};
    verify_report(check->verify, &corruption);
}

/**
 * Returns true if a gap below `offset` is valid. Rereads the checkpoint, because busd may be
 * compacting right now.
 */
static bool
allows_gap(struct segment_check *check, int64_t offset)
{
    if (offset > check->rewritten)
        read_checkpoint(check);
    return check->verify->compacted || offset <= check->rewritten;
}

/** Returns true if `base` is plausible: within this segment and not below the expected offset. */
static bool
is_possible(const struct segment_check *check, int64_t base)
{
    int64_t next = check->entry->next;
    return base >= check->offset && base - check->offset <= INT32_MAX && (next < 0 || base < next);
}

/**
 * Checks a batch's base offset against the expected one. It is the only field that neither the CRC
 * nor the rest of the batch protects, so an implausible value is replaced by the expected one.
 * Returns the offset to continue from.
 */
static int64_t
check_offset(struct segment_check *check, const struct batch_header *header)
{
    char problem[160];
    int64_t base = header->base_offset, expected = check->offset;
    if (expected < 0 || base == expected)
        return base;

    if (!is_possible(check, base)) {
        snprintf(problem, sizeof problem,
            "the batch has base offset %lld, which is impossible at this position",
            (long long)base);
        report_problem(check, expected, problem);
        return expected;
    }

    /* The batch starts after a gap. Compaction gives such a batch a checksum of its offset. Without
     * that, the gap could be a flipped bit, even in a compacted range. */
    bool may_follow_gap =
        check->verify->compacted || batch_may_follow_gap(header->attributes, header->count);
    if (!may_follow_gap || !allows_gap(check, base)) {
        snprintf(problem, sizeof problem, "offsets %lld to %lld are missing", (long long)expected,
            (long long)base - 1);
        report_problem(check, expected, problem);
    }
    return base;
}

/**
 * Returns true if the invalid bytes at the position have become a valid batch. The check has
 * then caught up with a producer, and ends: it has seen all that the log had when it began.
 */
static bool
was_appended(struct segment_check *check)
{
    if (check->entry->next >= 0 || !check->intact)
        return false;

    const uint8_t *bytes;
    struct batch_header header;
    segment_file_refresh(check->file);
    int rc = segment_file_read_batch(check->file, check->position, &bytes, &header);
    return rc == SEGMENT_FILE_BATCH && segment_file_verify(check->file, bytes, &header) == 0;
}

/** Checks a batch with a valid header. Returns false if nothing more can be read. */
static bool
check_batch(struct segment_check *check, const uint8_t *bytes, const struct batch_header *header)
{
    struct verify *verify = check->verify;
    int64_t base = check_offset(check, header);
    if (segment_file_verify(check->file, bytes, header) < 0) {
        if (was_appended(check))
            return false;
        report_problem(check, header->base_offset, bus_error());
    } else if (batch_is_loss(header)) {
        char problem[160];
        snprintf(problem, sizeof problem, MISSING_FORMAT, (long long)base,
            (long long)base + header->last_offset_delta);
        report_problem(check, base, problem);
    } else {
        verify->batches++;
        verify->records += header->count;
        verify->bytes += (int64_t)batch_bytes(header);
    }

    check->offset = base + header->last_offset_delta + 1;
    check->position += (int64_t)batch_bytes(header);
    return true;
}

/**
 * Handles bytes that are not a valid batch. In the last segment of a partition they may be the
 * remains of an unpublished append, if they do not start with the expected offset and no valid
 * batch follows. Anything else is corruption. Returns false if nothing more can be read.
 */
static bool
skip_corruption(struct segment_check *check, const char *problem)
{
    int64_t next = segment_file_resync(
        check->file, check->position + 1, check->offset < 0 ? 0 : check->offset);
    /* After earlier corruption, the expected offset may be unknown (-1), so a mismatch would prove
     * nothing. */
    if (next < 0 && check->entry->next < 0 && check->intact) {
        uint8_t first[8] = {0};
        ssize_t got = pread(check->file->fd, first, sizeof first, (off_t)check->position);
        if (got == (ssize_t)sizeof first && bytes_get_i64(first) != check->offset)
            return false;
    }

    if (was_appended(check))
        return false;

    /* If no valid batch follows, the base offset of the next segment shows what is lost. */
    char with_range[ERR_TEXT_BYTES_MAX + 80];
    if (next < 0 && check->offset >= 0 && check->offset < check->entry->next) {
        snprintf(with_range, sizeof with_range, "%s; offsets %lld to %lld cannot be read", problem,
            (long long)check->offset, (long long)check->entry->next - 1);
        problem = with_range;
    }
    report_problem(check, check->offset, problem);

    /* Do not report the resulting offset gap as a second problem. */
    check->offset = -1;
    if (next < 0)
        return false;
    check->position = next;
    return true;
}

/*
 * Handles a header of zeros, which normally ends the segment. Any data after it is corruption, but
 * in the last segment only if it contains a valid batch. Returns false if nothing more can be read.
 */
static bool
check_remainder(struct segment_check *check)
{
    int64_t at = segment_file_find_nonzero(check->file, check->position);
    if (at < 0 || (check->entry->next < 0 && segment_file_resync(check->file, at, 0) < 0))
        return false;
    return skip_corruption(check, "a batch header is zero, but more data follows");
}

/**
 * Checks that the segment ends where the next one begins. Compaction leaves no gap there, because
 * it keeps the last batch of each segment.
 */
static void
check_end(struct segment_check *check)
{
    int64_t next = check->entry->next;
    if (next < 0 || check->offset < 0 || check->offset == next || check->verify->compacted)
        return;

    char problem[160];
    if (check->offset < next)
        snprintf(
            problem, sizeof problem, MISSING_FORMAT, (long long)check->offset, (long long)next - 1);
    else
        snprintf(problem, sizeof problem,
            "the segment ends here, but the next one starts at offset %lld", (long long)next);
    report_problem(check, check->offset, problem);
}

/** Returns true at the end of a closed segment, which may be followed by unpublished data. */
static bool
is_complete(const struct segment_check *check)
{
    return check->entry->next >= 0 && check->offset == check->entry->next;
}

static int
check_batches(struct segment_check *check)
{
    struct verify *verify = check->verify;
    int64_t bytes_scanned = verify->bytes_scanned;
    for (bool more = true; more && !is_complete(check);) {
        const uint8_t *bytes;
        struct batch_header header;
        if (segment_file_is_leftover(check->file, check->position, check->offset))
            break;

        int rc = segment_file_read_batch(check->file, check->position, &bytes, &header);
        if (rc == SEGMENT_FILE_BATCH)
            more = check_batch(check, bytes, &header);
        else if (rc == SEGMENT_FILE_END)
            more = check_remainder(check);
        else if (rc == -BUS_ERR_CORRUPT_MESSAGE) {
            char problem[ERR_TEXT_BYTES_MAX];
            snprintf(problem, sizeof problem, "%s", bus_error());
            more = skip_corruption(check, problem);
        } else
            return rc;

        verify->bytes_scanned = bytes_scanned + check->position;
        progress_show(&verify->progress, verify->bytes_scanned, verify->records);
    }

    verify->bytes_scanned = bytes_scanned + check->file->size;
    return 0;
}

int
verify_segment(struct verify *verify, const struct segment_entry *entry)
{
    struct segment_file file;
    int rc = segment_file_open(&file, entry->path);
    if (rc < 0)
        return rc;

    struct segment_check check = {.verify = verify,
        .file = &file,
        .entry = entry,
        .offset = file.base_offset,
        .intact = true};
    read_checkpoint(&check);
    rc = check_batches(&check);
    if (rc == 0) {
        check_end(&check);
        verify->files++;
    }

    /* The indexes can be compared only with an intact segment, and a spare has none. The last
     * segment may have grown since its check. */
    int64_t end = entry->next < 0 ? INT64_MAX : check.position;
    if (rc == 0 && check.intact && file.base_offset >= 0)
        rc = verify_indexes(verify, &file, end);
    segment_file_close(&file);
    return rc;
}
