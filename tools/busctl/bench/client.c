/* SPDX-License-Identifier: Apache-2.0
 * Opens the connection, producer and consumer of a benchmark worker.
 */
#include "busctl/bench/bench.h"

#include <stdio.h>

static int
producer_open(struct bench_client *client, const struct bench_producer_options *producer_options)
{
    char batch_bytes[24];
    struct bus_config *config = bus_config_new();
    if (!config)
        return -BUS_ERR_NO_MEMORY;

    int rc = bus_config_set(config, "acks", producer_options->acks);
    if (rc == 0 && producer_options->is_exclusive)
        rc = bus_config_set(config, "exclusive", "true");
    if (rc == 0 && producer_options->batch_bytes > 0) {
        snprintf(batch_bytes, sizeof batch_bytes, "%lld", (long long)producer_options->batch_bytes);
        rc = bus_config_set(config, "batch.size", batch_bytes);
    }

    if (rc == 0)
        rc = bus_producer_open(client->bus, config, &client->producer);
    if (rc == 0)
        rc = bus_producer_topic(client->producer, producer_options->topic, &client->topic);
    bus_config_free(&config);
    return rc;
}

static int
consumer_open(struct bench_client *client, const char *topic, int64_t partitions)
{
    struct bus_assignment assignment = {.topic = topic,
        .partition = partitions > 1 ? BUS_PARTITION_ALL : 0,
        .offset = BUS_OFFSET_END};
    int rc = bus_consumer_open(client->bus, NULL, &client->consumer);
    return rc == 0 ? bus_assign(client->consumer, &assignment, 1) : rc;
}

int
bench_client_connect(struct bench_client *client, const char *socket)
{
    struct bus_config *config = bus_config_new();
    if (!config)
        return -BUS_ERR_NO_MEMORY;

    int rc = socket ? bus_config_set(config, "socket.path", socket) : 0;
    if (rc == 0)
        rc = bus_open(config, &client->bus);
    if (rc == 0)
        bus_on_log(client->bus, NULL, NULL); /* the benchmarks report their own failures */
    bus_config_free(&config);
    return rc;
}

int
bench_client_open(struct bench_client *client, struct bench_worker *worker,
    const struct bench_producer_options *producer_options, const char *consume_topic)
{
    const struct bench *bench = worker->context;
    *client = (struct bench_client){.report = worker->report};
    int rc = bench_client_connect(client, bench->ctl->socket);
    if (rc == 0 && producer_options)
        rc = producer_open(client, producer_options);
    if (rc == 0 && consume_topic)
        rc = consumer_open(client, consume_topic, bench->partitions);

    if (rc < 0)
        return worker_fail(worker, producer_options ? producer_options->topic : consume_topic);
    return 0;
}

void
bench_client_close(struct bench_client *client)
{
    client->report->is_direct =
        client->topic && bus_topic_path(client->topic, 0, NULL) == BUS_PATH_DIRECT;
    bus_consumer_close(&client->consumer, -1);
    bus_producer_close(&client->producer, 0);
    bus_close(&client->bus);
}
