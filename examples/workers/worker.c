/* SPDX-License-Identifier: Apache-2.0
 * Runs the jobs of submit.py, until Ctrl-C. Run any number of workers, and kill any of them.
 */
#include <bus/bus.h>

#include <ctype.h>
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { TEXT_BYTES = 64 };

/* Copies a key or a value. Returns false unless it fits, and has only valid characters. */
static bool
copy_text(char text[TEXT_BYTES], const char *bytes, size_t size, int (*is_valid)(int))
{
    size_t i = 0;
    for (; i < size && i < TEXT_BYTES - 1 && is_valid((unsigned char)bytes[i]); i++)
        text[i] = bytes[i];
    text[i] = '\0';
    return size > 0 && i == size;
}

static enum bus_ack_type
run_job(const struct bus_record *job)
{
    char name[TEXT_BYTES], seconds[TEXT_BYTES], path[sizeof "results/" + TEXT_BYTES];
    if (!copy_text(name, job->key, job->key_size, isalnum) ||
        !copy_text(seconds, job->value, job->value_size, isdigit))
        return BUS_REJECT; /* no retry would help, so it becomes a dead letter */
    printf("running %s\n", name);
    fflush(stdout);
    sleep((unsigned)strtoul(seconds, NULL, 10));
    snprintf(path, sizeof path, "results/%s", name);
    FILE *result = fopen(path, "w");
    if (result && fclose(result) == 0)
        return BUS_ACCEPT;
    warn("cannot write the result");
    return BUS_RELEASE; /* it runs again, after a delay that grows with each failure */
}

int
main(void)
{
    struct bus *bus;
    struct bus_consumer *consumer;
    struct bus_config *config = bus_config_new();
    if (!config || bus_config_set(config, "group.id", "jobs") < 0 || bus_open(config, &bus) < 0 ||
        bus_consumer_open(bus, NULL, &consumer) < 0 ||
        bus_subscribe_shared(consumer, (const char *[]){"jobs"}, 1) < 0)
        errx(1, "%s", bus_error());
    bus_config_free(&config);
    for (struct bus_record job; bus_poll(consumer, &job, 1, -1) > 0;)
        if (bus_ack(consumer, &job, run_job(&job)) < 0)
            warnx("the job may run again: %s", bus_error());
    errx(1, "%s", bus_error());
}
