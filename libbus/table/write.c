/* SPDX-License-Identifier: Apache-2.0
 * Writing to a table.
 *
 * A write does not touch the handle's entries. It only leaves its offset, and the next read applies
 * the log up to there. All handles thus see the writes in one order.
 */
#include "table/handle.h"

#include "process/fork.h"

int
table_reject_empty_key(const char *name)
{
    return err_set(BUS_ERR_INVALID_ARGUMENT,
        "table %s: the key is empty: a key needs at least one byte", name);
}

int
table_check_key(const struct bus_table *table, const void *key, size_t key_size)
{
    if (fork_is_inherited(table->fork_depth))
        return fork_error();
    if (!key || key_size == 0)
        return table_reject_empty_key(table->name);
    if (!key_filter_accepts(&table->filter, key, key_size))
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "table %s: the handle was opened for another key: use bus_table_open()", table->name);
    return 0;
}

static void
record_own_write(struct bus_table *table, const struct bus_delivery *delivery)
{
    /* Release: pairs with take_own_writes(), after which the reader must find the record. */
    int64_t end = atomic_load_explicit(&table->acknowledged_end, memory_order_relaxed);
    while (end <= delivery->offset &&
           !atomic_compare_exchange_weak_explicit(&table->acknowledged_end, &end,
               delivery->offset + 1, memory_order_release, memory_order_relaxed))
        continue;
}

void
table_on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    /* This comes first, because the application may read as soon as it has the result. */
    struct bus_table *table = context;
    if (delivery->error == 0)
        record_own_write(table, delivery);

    if (opaque)
        table->on_delivery(table->delivery_context, opaque, delivery);
}

void
bus_table_on_delivery(struct bus_table *table, bus_delivery_callback *callback, void *context)
{
    table->on_delivery = callback;
    table->delivery_context = context;
}

/* The topic is opened by the first write, because a reader may lack the right to write. */
static int
open_topic(struct bus_table *table, bool no_wait, struct bus_topic **topic)
{
    /* Acquire and release: the two pair with each other. Threads that race get the same handle. */
    *topic = atomic_load_explicit(&table->topic, memory_order_acquire);
    if (*topic)
        return 0;
    if (no_wait)
        return err_set(
            BUS_ERR_WOULD_BLOCK, "the first write needs busd: repeat it without no_wait");

    int rc = bus_producer_topic(table->producer, table->name, topic);
    if (rc == 0)
        atomic_store_explicit(&table->topic, *topic, memory_order_release);
    return rc;
}

static int
send_and_wait(struct bus_table *table, struct bus_topic *topic, const struct bus_message *message)
{
    /* The first record after the topic was created again may fail, because the producer has sent it
     * to the old one. The application knows only the table's name, so send it to the new one. */
    struct bus_delivery delivery;
    int rc = bus_send(topic, message, &delivery);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        rc = bus_send(topic, message, &delivery);

    if (rc == 0)
        record_own_write(table, &delivery);
    return rc;
}

enum write_mode { WAIT_FOR_ACK, ONLY_QUEUE };

static int
write_message(struct bus_table *table, const struct bus_message *from, enum write_mode mode)
{
    int rc = table_check_key(table, from->key, from->key_size);
    if (rc < 0)
        return rc;
    if (!from->value && from->value_size > 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "table %s: the value is NULL, but has %zu bytes",
            table->name, from->value_size);

    const struct bus_message message = {.has_partition = true,
        .no_wait = from->no_wait,
        .key = from->key,
        .key_size = from->key_size,
        .value = from->value,
        .value_size = from->value_size,
        .opaque = table->on_delivery ? from->opaque : NULL,
        .flags = from->flags};
    struct bus_topic *topic;
    rc = open_topic(table, message.no_wait, &topic);
    if (rc == 0 && mode == WAIT_FOR_ACK)
        rc = send_and_wait(table, topic, &message);
    else if (rc == 0)
        rc = bus_send_async(topic, &message);
    return err_prefix(rc, "cannot write to table %s", table->name);
}

int
bus_table_send_async(struct bus_table *table, const struct bus_message *message)
{
    return write_message(table, message, ONLY_QUEUE);
}

/* A NULL `value` deletes the key. */
static int
write_key(struct bus_table *table, const void *key, size_t key_size, const void *value,
    size_t value_size, enum write_mode mode)
{
    const struct bus_message message = {
        .key = key, .key_size = key_size, .value = value, .value_size = value_size};
    return write_message(table, &message, mode);
}

/* An empty buffer often has a NULL pointer. A put of it must not delete the key. */
static const void *
non_null_if_empty(const void *value, size_t value_size)
{
    return value_size == 0 ? "" : value;
}

int
bus_table_put(
    struct bus_table *table, const void *key, size_t key_size, const void *value, size_t value_size)
{
    value = non_null_if_empty(value, value_size);
    return write_key(table, key, key_size, value, value_size, WAIT_FOR_ACK);
}

int
bus_table_put_async(
    struct bus_table *table, const void *key, size_t key_size, const void *value, size_t value_size)
{
    value = non_null_if_empty(value, value_size);
    return write_key(table, key, key_size, value, value_size, ONLY_QUEUE);
}

int
bus_table_delete(struct bus_table *table, const void *key, size_t key_size)
{
    return write_key(table, key, key_size, NULL, 0, WAIT_FOR_ACK);
}

int
bus_table_delete_async(struct bus_table *table, const void *key, size_t key_size)
{
    return write_key(table, key, key_size, NULL, 0, ONLY_QUEUE);
}

int
bus_table_flush(struct bus_table *table, int timeout_ms)
{
    if (fork_is_inherited(table->fork_depth))
        return fork_error();
    return err_prefix(
        bus_flush(table->producer, timeout_ms), "cannot write to table %s", table->name);
}
