/* SPDX-License-Identifier: Apache-2.0
 * The MCAP reader. It first scans the headers of the records, because an index shows neither the
 * messages outside chunks nor whether each chunk still follows its extras.
 *
 * That scan decides between two ways of reading:
 *
 *   merging     Chunks are opened when they become due, and a heap merges their messages.
 *               This needs another program's file with an intact end, an index, all its messages in
 *               chunks, and its definitions in the summary.
 *   file order  All other files, including our own, whose extras depend on the order. At most one
 *               chunk is open, and a truncated file is read up to its last whole record.
 *
 * A "link" is the CRC and message count with which our extras announce the next chunk.
 * See docs/design/recordings.md.
 */
#include "busctl/mcap/reader.h"

#include "base/array.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/heap.h"
#include "busctl/mcap/input.h"

#include <stdlib.h>

enum { MERGE_CHUNKS_MAX = 1 << 20 }; /* a file with more is read in its own order */

/** The position of a chunk in the file, or of a message in its chunk. */
struct location {
    uint64_t time_ns;
    uint64_t offset;
};

struct locations {
    struct location *items;
    size_t count, capacity;
    size_t next;
};

/** A decompressed chunk. */
struct chunk {
    struct heap_node node; /* by the time of the next message, then by file offset */
    struct buf records;
    struct locations messages;
};

/** The body of a schema or channel record, after its id. */
struct definition {
    size_t size;
    uint8_t data[];
};

struct mcap_reader {
    struct mcap_input input;
    struct mcap_status status;
    struct buf profile;
    struct definition *schemas[MCAP_IDS], *channels[MCAP_IDS];
    size_t definition_bytes;

    bool is_merging;
    struct locations chunks; /* if merging */
    uint64_t next_offset;    /* otherwise */
    struct heap open_chunks; /* owns them */
    size_t open_bytes;

    struct buf extras;
    struct mcap_link link; /* `messages` is 0 unless a chunk must follow */
};

/** The state and the findings of the first scan. */
struct scan {
    int64_t from_ms, to_ms;
    struct mcap_link link;
    uint64_t data_end; /* the offset of that record, or 0 */
    bool has_broken_link;
    bool has_unchunked_message;
    bool has_chunk_index;
};

static int
add_location(struct locations *list, uint64_t time_ns, uint64_t offset)
{
    if (!ARRAY_RESERVE(list->items, list->capacity, list->count + 1))
        return err_no_memory();
    list->items[list->count++] = (struct location){time_ns, offset};
    return 0;
}

static int
compare_locations(const void *a, const void *b)
{
    const struct location *left = a, *right = b;
    if (left->time_ns != right->time_ns)
        return left->time_ns < right->time_ns ? -1 : 1;
    return (left->offset > right->offset) - (left->offset < right->offset);
}

static void
sort_locations(struct locations *list)
{
    if (list->count > 1)
        qsort(list->items, list->count, sizeof *list->items, compare_locations);
}

/*
 * Returns the time of the next location as a heap key. Keys are signed, and flipping the top bit
 * keeps the order of the unsigned times.
 */
static int64_t
next_key(const struct locations *list)
{
    return (int64_t)(list->items[list->next].time_ns ^ (UINT64_C(1) << 63));
}

/* ---- schemas and channels ---- */

static bool
is_definition(int opcode)
{
    return opcode == MCAP_SCHEMA || opcode == MCAP_CHANNEL;
}

static int
add_definition(struct mcap_reader *reader, int opcode, struct mcap_cursor body)
{
    struct definition **table = opcode == MCAP_SCHEMA ? reader->schemas : reader->channels;
    int id = (int)mcap_get(&body, 2);
    struct definition **slot = &table[id];
    struct slice fields = body.unread;

    /* Validate the fields: both kinds have three with a length, after a channel's schema id. */
    if (opcode == MCAP_CHANNEL)
        mcap_get(&body, 2);
    for (int i = 0; i < 3; i++)
        mcap_get_string(&body);
    if (body.failed || !fields.data)
        return mcap_input_corrupt(&reader->input, "malformed schema or channel");

    if (*slot)
        return 0; /* definitions are repeated in chunks and in the summary */
    reader->definition_bytes += fields.size;
    if (reader->definition_bytes > MCAP_DEFINITION_BYTES_MAX)
        return mcap_input_corrupt(&reader->input, "the schemas and channels are too large");

    *slot = malloc(sizeof **slot + fields.size);
    if (!*slot)
        return err_no_memory();
    if (id > reader->status.max_id)
        reader->status.max_id = id;
    (*slot)->size = fields.size;
    memcpy((*slot)->data, fields.data, fields.size);
    return 0;
}

static int
read_definition(struct mcap_reader *reader)
{
    struct mcap_cursor body;
    int rc = mcap_input_read(&reader->input, &body);
    return rc < 0 ? rc : add_definition(reader, reader->input.opcode, body);
}

bool
mcap_reader_channel(const struct mcap_reader *reader, uint16_t id, struct mcap_channel *channel)
{
    const struct definition *found = reader->channels[id];
    if (!found)
        return false;

    struct mcap_cursor fields = {.unread = {found->data, found->size}};
    uint64_t schema_id = mcap_get(&fields, 2);
    *channel = (struct mcap_channel){.profile = slice_of_buf(&reader->profile)};
    channel->name = mcap_get_string(&fields);
    channel->encoding = mcap_get_string(&fields);
    channel->metadata = mcap_get_string(&fields);
    if (schema_id == 0)
        return true;

    found = reader->schemas[schema_id];
    if (!found)
        return false;
    fields.unread = (struct slice){found->data, found->size};
    channel->schema_name = mcap_get_string(&fields);
    channel->schema_encoding = mcap_get_string(&fields);
    channel->schema = mcap_get_string(&fields);
    return true;
}

/* ---- the first scan ---- */

/* Consumes the link. Returns true if it announced the chunk with this CRC. */
static bool
take_link(struct mcap_link *link, uint32_t crc)
{
    bool matches = link->messages > 0 && link->crc == crc;
    link->messages = 0;
    return matches;
}

static void
raise_max_message(struct mcap_reader *reader, uint64_t bytes)
{
    if (bytes > reader->status.max_message_bytes)
        reader->status.max_message_bytes = bytes;
}

static int
scan_chunk(struct mcap_reader *reader, struct scan *scan)
{
    struct mcap_chunk_header header;
    int rc = mcap_input_read_chunk(&reader->input, &header, NULL);
    if (rc < 0)
        return rc;

    scan->has_broken_link |= !take_link(&scan->link, header.crc);
    raise_max_message(reader, header.size);

    bool is_in_range = (int64_t)(header.end_ns / NS_PER_MS) >= scan->from_ms &&
                       (int64_t)(header.start_ns / NS_PER_MS) <= scan->to_ms;
    if (!is_in_range || reader->chunks.count == MERGE_CHUNKS_MAX)
        return 0;
    return add_location(&reader->chunks, header.start_ns, reader->input.start);
}

static int
scan_record(struct mcap_reader *reader, struct scan *scan)
{
    struct mcap_input *input = &reader->input;
    if (input->opcode == MCAP_CHUNK)
        return scan_chunk(reader, scan);

    /* If extras have announced a chunk, any other record in its place breaks the link. */
    scan->has_broken_link |= scan->link.messages > 0;

    int rc = 0;
    switch (input->opcode) {
    case MCAP_ATTACHMENT:
        rc = mcap_input_read_extras(input, &scan->link, NULL);
        if (rc > 0)
            reader->status.origin = MCAP_ORIGIN_OWN;
        break;
    case MCAP_MESSAGE:
        scan->has_unchunked_message = scan->has_broken_link = true;
        raise_max_message(reader, input->end - input->start);
        break;
    case MCAP_CHUNK_INDEX:
        scan->has_chunk_index = true;
        break;
    case MCAP_DATA_END:
        scan->data_end = input->start;
        break;
    default:
        break;
    }
    return rc;
}

/*
 * Scans all records. Returns true if the file has an intact end. An error is not reported here, so
 * that the records before it can be read; the reader meets it again.
 */
static bool
scan_file(struct mcap_reader *reader, struct scan *scan)
{
    struct mcap_input *input = &reader->input;
    while (mcap_input_seek(input, input->end) == 0 && scan_record(reader, scan) >= 0)
        if (input->opcode == MCAP_FOOTER)
            return scan->data_end > 0 && mcap_input_check_footer(input) == 0;
    return false;
}

/* Reads the definitions from the current record to the footer. */
static int
read_summary(struct mcap_reader *reader)
{
    struct mcap_input *input = &reader->input;
    int rc = 0;
    while (rc == 0 && input->opcode != MCAP_FOOTER) {
        rc = mcap_input_seek(input, input->end);
        if (rc == 0 && is_definition(input->opcode))
            rc = read_definition(reader);
    }
    return rc;
}

/* Returns true if there are channels and all have their schemas, so that any chunk can be first. */
static bool
has_definitions(const struct mcap_reader *reader)
{
    struct mcap_channel channel;
    bool has_channel = false;
    for (int id = 0; id <= reader->status.max_id; id++) {
        if (!reader->channels[id])
            continue;
        if (!mcap_reader_channel(reader, (uint16_t)id, &channel))
            return false;
        has_channel = true;
    }
    return has_channel;
}

/* Decides how a file with an intact end is read. */
static int
choose_order(struct mcap_reader *reader, const struct scan *scan)
{
    int rc = mcap_input_seek(&reader->input, scan->data_end);
    if (rc < 0)
        return rc;

    if (reader->status.origin == MCAP_ORIGIN_OWN) {
        /* A broken link means either that another program has rewritten the file, or corruption,
         * which must not lead to a replay without keys. If the data section's CRC is wrong, the
         * file remains ours, and reading fails at the corrupt record. */
        if (!scan->has_broken_link || mcap_input_check_data(&reader->input) < 0)
            return 0;
        reader->status.origin = MCAP_ORIGIN_REWRITTEN;
    } else if (scan->has_unchunked_message) {
        /* Messages outside chunks are covered only by the CRC of the whole data section. */
        rc = mcap_input_check_data(&reader->input);
    }

    if (rc == 0)
        rc = read_summary(reader);
    reader->is_merging = scan->has_chunk_index && !scan->has_unchunked_message &&
                         reader->chunks.count < MERGE_CHUNKS_MAX && has_definitions(reader);
    sort_locations(&reader->chunks);
    return rc;
}

int
mcap_reader_open(FILE *file, int64_t from_ms, int64_t to_ms, struct mcap_reader **result)
{
    struct mcap_reader *reader = *result = calloc(1, sizeof *reader);
    struct mcap_cursor header = {0};
    if (!reader)
        return err_no_memory();

    int rc = mcap_input_open(&reader->input, file);
    if (rc == 0)
        rc = mcap_input_read(&reader->input, &header);
    if (rc < 0)
        return rc;

    struct slice profile = mcap_get_string(&header);
    if (slice_equals(mcap_get_string(&header), slice_of_text(MCAP_LIBRARY)))
        reader->status.origin = MCAP_ORIGIN_OWN;
    if (header.failed)
        return mcap_input_corrupt(&reader->input, "malformed header");

    buf_put(&reader->profile, profile.data, profile.size);
    if (buf_failed(&reader->profile))
        return err_no_memory();
    reader->next_offset = reader->input.end;

    struct scan scan = {.from_ms = from_ms, .to_ms = to_ms};
    return scan_file(reader, &scan) ? choose_order(reader, &scan) : 0;
}

/* ---- chunks ---- */

/* Reads a record from a chunk, and returns its opcode. */
static int
get_record(struct mcap_cursor *records, struct mcap_cursor *body)
{
    int opcode = (int)mcap_get(records, 1);
    *body = (struct mcap_cursor){.unread = mcap_get_bytes(records, mcap_get(records, 8))};
    return opcode;
}

static int
parse_message(const struct mcap_reader *reader, struct mcap_cursor body, struct mcap_item *item)
{
    item->channel = (uint16_t)mcap_get(&body, 2);
    mcap_get(&body, 4); /* sequence */
    item->time_ns = mcap_get(&body, 8);
    mcap_get(&body, 8); /* publish_time */
    item->data = body.unread;
    return body.failed ? mcap_input_corrupt(&reader->input, "malformed message") : MCAP_GOT_MESSAGE;
}

/* Validates the records of a chunk, keeps its definitions and lists its messages. */
static int
index_chunk(struct mcap_reader *reader, struct chunk *chunk)
{
    struct mcap_cursor records = {.unread = slice_of_buf(&chunk->records)}, body;
    int rc = 0;
    while (rc == 0 && records.unread.size > 0) {
        size_t offset = chunk->records.length - records.unread.size;
        int opcode = get_record(&records, &body);
        if (records.failed || opcode == 0)
            return mcap_input_corrupt(&reader->input, "malformed record in a chunk");

        if (is_definition(opcode)) {
            rc = add_definition(reader, opcode, body);
        } else if (opcode == MCAP_MESSAGE) {
            struct mcap_item message;
            rc = parse_message(reader, body, &message);
            if (rc > 0)
                rc = add_location(&chunk->messages, message.time_ns, offset);
        }
    }

    if (reader->is_merging)
        sort_locations(&chunk->messages);
    return rc;
}

static size_t
chunk_bytes(const struct chunk *chunk)
{
    return sizeof *chunk + chunk->records.capacity +
           chunk->messages.capacity * sizeof(struct location);
}

static void
free_chunk(struct chunk *chunk)
{
    buf_fini(&chunk->records);
    free(chunk->messages.items);
    free(chunk);
}

/* Adds the current record to the open chunks. */
static int
open_chunk(struct mcap_reader *reader)
{
    struct mcap_chunk_header header;
    if (!heap_reserve(&reader->open_chunks, reader->open_chunks.count + 1))
        return err_no_memory();
    struct chunk *chunk = calloc(1, sizeof *chunk);
    if (!chunk)
        return err_no_memory();

    int rc = mcap_input_read_chunk(&reader->input, &header, &chunk->records);
    if (rc == 0 && reader->status.origin == MCAP_ORIGIN_OWN &&
        !take_link(&reader->link, header.crc))
        rc = mcap_input_corrupt(&reader->input, "the chunk lacks the attachment with its keys");
    if (rc == 0)
        rc = index_chunk(reader, chunk);
    if (rc < 0 || chunk->messages.count == 0) {
        free_chunk(chunk);
        return rc;
    }

    chunk->node.order = reader->input.start;
    heap_set(&reader->open_chunks, &chunk->node, next_key(&chunk->messages));
    reader->open_bytes += chunk_bytes(chunk);
    return 0;
}

static struct chunk *
first_chunk(const struct mcap_reader *reader)
{
    struct heap_node *node = heap_first(&reader->open_chunks);
    return node ? HEAP_OWNER(node, struct chunk, node) : NULL;
}

static void
close_chunk(struct mcap_reader *reader, struct chunk *chunk)
{
    heap_remove(&reader->open_chunks, &chunk->node);
    reader->open_bytes -= chunk_bytes(chunk);
    free_chunk(chunk);
}

/* Opens the chunks that begin before the next message of the open ones. */
static int
open_due_chunks(struct mcap_reader *reader)
{
    struct locations *chunks = &reader->chunks;
    int rc = 0;
    while (rc == 0 && chunks->next < chunks->count) {
        const struct chunk *first = first_chunk(reader);
        const struct location *next = &chunks->items[chunks->next];
        if (first) {
            struct location message = {
                first->messages.items[first->messages.next].time_ns, first->node.order};
            if (compare_locations(&message, next) < 0)
                break;
        }

        /* Too many chunks overlap in time. Bound the memory, and open this one late. */
        if (reader->open_bytes >= MCAP_MERGE_BYTES_MAX) {
            reader->status.exceeded_merge_limit = true;
            break;
        }

        reader->status.percent = (int)(100 * chunks->next++ / chunks->count);
        rc = mcap_input_seek(&reader->input, next->offset);
        if (rc == 0)
            rc = open_chunk(reader);
    }
    return rc;
}

/*
 * Reads records in the order of the file. Returns 0 once a chunk is open or the file has ended, the
 * kind of `item` for extras or for a message outside a chunk, or an error.
 */
static int
read_in_file_order(struct mcap_reader *reader, struct mcap_item *item)
{
    struct mcap_input *input = &reader->input;
    int rc = 0;
    while (rc == 0 && !first_chunk(reader)) {
        rc = mcap_input_seek(input, reader->next_offset);
        if (rc < 0)
            return rc;

        /* Extras describe the messages of the chunk that they announce, so it must come next. */
        if (reader->link.messages > 0 && input->opcode != MCAP_CHUNK)
            return mcap_input_corrupt(input, "expected a chunk");
        if (input->opcode == MCAP_FOOTER)
            return mcap_input_check_footer(input);

        reader->next_offset = input->end;
        reader->status.percent = (int)(100 * input->start / input->size);

        if (is_definition(input->opcode)) {
            rc = read_definition(reader);
        } else if (input->opcode == MCAP_CHUNK) {
            rc = open_chunk(reader);
        } else if (input->opcode == MCAP_MESSAGE) {
            struct mcap_cursor body;
            rc = mcap_input_read(input, &body);
            rc = rc < 0 ? rc : parse_message(reader, body, item);
        } else if (input->opcode == MCAP_ATTACHMENT && reader->status.origin == MCAP_ORIGIN_OWN) {
            /* Our files store their extras as attachments. Those of other programs are skipped,
             * like any other kind of record. */
            rc = mcap_input_read_extras(input, &reader->link, &reader->extras);
            item->data = slice_of_buf(&reader->extras);
            rc = rc > 0 ? MCAP_GOT_EXTRAS : rc;
        }
    }
    return rc;
}

int
mcap_reader_next(struct mcap_reader *reader, struct mcap_item *item)
{
    /* The previous message pointed into the first chunk, so move past it only now. */
    struct chunk *chunk = first_chunk(reader);
    if (chunk && ++chunk->messages.next == chunk->messages.count)
        close_chunk(reader, chunk);
    else if (chunk)
        heap_set(&reader->open_chunks, &chunk->node, next_key(&chunk->messages));

    int rc = reader->is_merging ? open_due_chunks(reader) : read_in_file_order(reader, item);
    chunk = first_chunk(reader);
    if (rc != 0 || !chunk)
        return rc;

    struct mcap_cursor records = {.unread = slice_of_buf(&chunk->records)}, body;
    mcap_get_bytes(&records, chunk->messages.items[chunk->messages.next].offset);
    get_record(&records, &body);
    return parse_message(reader, body, item);
}

const struct mcap_status *
mcap_reader_status(const struct mcap_reader *reader)
{
    return &reader->status;
}

void
mcap_reader_free(struct mcap_reader *reader)
{
    if (!reader)
        return;
    for (struct chunk *chunk; (chunk = first_chunk(reader));)
        close_chunk(reader, chunk);
    for (int id = 0; id <= reader->status.max_id; id++) {
        free(reader->schemas[id]);
        free(reader->channels[id]);
    }

    heap_fini(&reader->open_chunks);
    free(reader->chunks.items);
    buf_fini(&reader->extras);
    buf_fini(&reader->profile);
    buf_fini(&reader->input.body);
    free(reader);
}
