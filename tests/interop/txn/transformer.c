/* SPDX-License-Identifier: Apache-2.0
 * The job "transform" of clients/JOBS.md with libbus.
 *
 *   transformer NAME INPUT OUTPUT PARTITIONS [name=value…]
 */
#include <bus/bus.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { RECORDS_MAX = 100, ABORT_EVERY = 5 };
enum { TIMEOUT_MS = 500 }; /* shorter than a fail-over, so that commits are repeated */

static struct bus_consumer *consumer;
static struct bus_producer *producer;
static struct bus_topic *output;
static int partitions;

static int
check(int rc, const char *action)
{
    if (rc >= 0)
        return rc;
    fprintf(stderr, "cannot %s: %s: %s\n", action, bus_err_name(rc), bus_error());
    _Exit(1);
}

static int
send_copy(const struct bus_record *record, const char *txn)
{
    char value[256];
    snprintf(
        value, sizeof value, "%.*s/%s", (int)record->value_size, (const char *)record->value, txn);
    struct bus_message message = {.partition = (int32_t)(record->offset % partitions),
        .has_partition = true,
        .value = value,
        .value_size = strlen(value)};
    return bus_send_async(output, &message);
}

static int
end_transaction(const char *txn, bool commits)
{
    int rc;
    do
        rc = commits ? bus_transaction_commit(producer, consumer, TIMEOUT_MS)
                     : bus_transaction_abort(producer, consumer, TIMEOUT_MS);
    while (rc == -BUS_ERR_TIMED_OUT);
    if (rc == 0)
        printf("{\"event\": \"%s\", \"txn\": \"%s\"}\n", commits ? "committed" : "aborted", txn);
    return rc;
}

static void
copy_batch(const char *txn, bool commits)
{
    struct bus_record records[RECORDS_MAX];
    int count = 0;
    int rc = check(bus_transaction_begin(producer), "begin");
    while (count == 0)
        count = check(bus_poll(consumer, records, RECORDS_MAX, -1), "poll");
    for (int i = 0; i < count && rc == 0; i++)
        rc = send_copy(&records[i], txn);
    if (rc == 0 && commits) {
        printf("{\"event\": \"committing\", \"txn\": \"%s\", \"count\": %d}\n", txn, count);
        rc = end_transaction(txn, true);
    } else if (rc == 0) {
        (void)bus_flush(producer, TIMEOUT_MS); /* an abort drops the unsent records */
    }
    if (!commits || rc == -BUS_ERR_TRANSACTION_ABORTABLE)
        rc = end_transaction(txn, false);
    check(rc, "copy a batch");
}

int
main(int argc, char **argv)
{
    struct bus_config *config = bus_config_new();
    struct bus *bus;
    if (argc < 5 || !config)
        return 2;
    setvbuf(stdout, NULL, _IOLBF, 0);
    const char *input = argv[2];
    partitions = (int)strtol(argv[4], NULL, 10);
    for (int i = 5; i < argc; i++) {
        char *value = strchr(argv[i], '=');
        if (!value)
            return 2;
        *value++ = '\0';
        check(bus_config_set(config, argv[i], value), "configure");
    }
    check(bus_open(config, &bus), "connect");
    check(bus_producer_open(bus, config, &producer), "open the producer");
    check(bus_producer_topic(producer, argv[3], &output), "open the output");
    check(bus_consumer_open(bus, config, &consumer), "open the consumer");
    check(bus_subscribe(consumer, &input, 1), "subscribe");
    for (unsigned number = 1;; number++) {
        char txn[64];
        snprintf(txn, sizeof txn, "%s.%u", argv[1], number);
        copy_batch(txn, number % ABORT_EVERY != 0);
    }
}
