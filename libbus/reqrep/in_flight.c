/* SPDX-License-Identifier: Apache-2.0
 * The table of requests and the queue of results; see in_flight.h.
 */
#include "reqrep/in_flight.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/list.h"

#include <stdlib.h>
#include <string.h>

static bool
insert_pending(struct in_flight *table, struct pending *pending)
{
    HASH_ADD_BYHASHVALUE(hh, table->by_id, id, sizeof pending->id, (unsigned)pending->id, pending);
    return hash_added(&pending->hh);
}

struct pending *
in_flight_add(struct in_flight *table, int64_t deadline_ns)
{
    if (!table->by_id && !insert_pending(table, &table->sentinel))
        return NULL;

    struct pending *pending = malloc(sizeof *pending);
    if (!pending || !heap_reserve(&table->deadlines, table->deadlines.count + 1)) {
        free(pending);
        return NULL;
    }

    *pending = (struct pending){.id = ++table->last_id, .partition = -1};
    siphash128(table->secret, &pending->id, sizeof pending->id, pending->tag);
    memcpy(pending->tag, &table->channel, sizeof table->channel);
    if (!insert_pending(table, pending)) {
        free(pending);
        return NULL;
    }
    heap_set(&table->deadlines, &pending->deadline, deadline_ns);
    return pending;
}

struct pending *
in_flight_find(const struct in_flight *table, int64_t id)
{
    struct pending *pending; /* consecutive ids need no hash function */
    HASH_FIND_BYHASHVALUE(hh, table->by_id, &id, sizeof id, (unsigned)id, pending);
    return pending == &table->sentinel ? NULL : pending;
}

struct pending *
in_flight_match(const struct in_flight *table, const struct envelope *reply)
{
    const struct envelope_value *id = &reply->fields[ENVELOPE_CORRELATION_ID];
    if (id->size != CORRELATION_ID_BYTES || *(const uint8_t *)id->bytes != table->channel)
        return NULL;
    struct pending *pending =
        in_flight_find(table, bytes_get_i64((const uint8_t *)id->bytes + TAG_BYTES));
    return pending && memcmp(id->bytes, pending->tag, TAG_BYTES) == 0 ? pending : NULL;
}

void
in_flight_remove(struct in_flight *table, struct pending *pending)
{
    HASH_DEL(table->by_id, pending);
    heap_remove(&table->deadlines, &pending->deadline);
    free(pending);
}

static const void *
append_copy(char **at, const void *bytes, size_t size)
{
    const void *copy = bytes ? memcpy(*at, bytes, size) : NULL;
    *at += size;
    return copy;
}

void
in_flight_save_result(
    struct in_flight *table, struct pending *pending, int error, const struct bus_record *reply)
{
    struct bus_record copy = reply ? *reply : (struct bus_record){0};
    const char *text = error < 0 ? err_text() : "";
    size_t text_size = strlen(text) + 1;
    struct saved_result *saved =
        malloc(sizeof *saved + copy.value_size + copy.key_size + copy.headers_size + text_size);
    if (!saved)
        return;

    char *at = saved->bytes;
    copy.value = append_copy(&at, copy.value, copy.value_size);
    copy.key = append_copy(&at, copy.key, copy.key_size);
    copy.headers = append_copy(&at, copy.headers, copy.headers_size);
    saved->error_text = append_copy(&at, text, text_size);

    saved->result = (struct bus_request_result){.id = pending->id, .error = error, .reply = copy};
    DL_APPEND(table->results, saved);
    in_flight_remove(table, pending);
}

void
in_flight_fail_range(
    struct in_flight *table, int32_t partition, int64_t from, int64_t to, const char *what)
{
    for (struct pending *pending = in_flight_oldest(table), *next; pending; pending = next) {
        next = pending->hh.next;
        if (pending->partition != partition || pending->offset < from || pending->offset >= to)
            continue;
        int error = err_set(BUS_ERR_TIMED_OUT,
            "%s was deleted, probably while this process was stopped or could not reach the "
            "leader: " MAY_HAVE_RUN,
            what);
        in_flight_save_result(table, pending, error, NULL);
    }
}

void
in_flight_cancel(struct in_flight *table, int64_t id)
{
    struct pending *pending = in_flight_find(table, id);
    if (pending) {
        in_flight_remove(table, pending);
        return;
    }

    struct saved_result *saved;
    DL_SEARCH_SCALAR(table->results, saved, result.id, id);
    if (saved)
        DL_DELETE(table->results, saved);
    free(saved);
}

void
in_flight_fini(struct in_flight *table)
{
    while (in_flight_oldest(table))
        in_flight_remove(table, in_flight_oldest(table));
    while (table->results)
        in_flight_cancel(table, table->results->result.id);
    HASH_CLEAR(hh, table->by_id);
    heap_fini(&table->deadlines);
}
