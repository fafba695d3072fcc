/* SPDX-License-Identifier: Apache-2.0
 * libbus: the C and C++ client library for shmbus, which keeps topics in shared memory.
 *
 *     struct bus *bus;
 *     if (bus_open(NULL, &bus) < 0)
 *         errx(1, "%s", bus_error());
 *     struct bus_producer *producer;
 *     struct bus_topic *topic;
 *     bus_producer_open(bus, NULL, &producer);
 *     bus_producer_topic(producer, "greetings", &topic);
 *     bus_send(topic, &(struct bus_message){.value = "hello", .value_size = 5}, NULL);
 *     bus_producer_close(&producer, 5000);
 *     bus_close(&bus);
 *
 * This header includes all stable ones. Each of these begins with its shortest use:
 * - <bus/client.h>: the connection and its settings.
 * - <bus/producer.h> and <bus/consumer.h>: sending and reading records.
 * - <bus/queue.h>: workers and scheduled jobs.
 * - <bus/reqrep.h>: services and their callers.
 * - <bus/admin.h>: creating topics, and the state of the bus.
 *
 * <bus/groups.h>, <bus/security.h> and <bus/transactions.h> are for tools that administer a bus,
 * and <bus/binding.h> is for language bindings. <bus/table.h>, <bus/lock.h> and <bus/cluster.h> are
 * unstable, so a program includes them itself.
 *
 * Conventions:
 * - Functions return 0 or a count on success and a negated `enum bus_err` on failure. "Fails with
 *   X" means that the function returns -BUS_ERR_X. bus_error() then describes the failure. A
 *   field named `error` holds 0 or a negated code too.
 * - Sizes are in bytes and durations in milliseconds. Timestamps are milliseconds since the Unix
 *   epoch. A timeout of -1 waits indefinitely, and a timeout of 0 does not wait. The timeouts
 *   in the settings still apply with -1. A call that cannot finish within its `timeout_ms`
 *   fails with TIMED_OUT; a poll returns 0.
 * - String arguments are NUL-terminated and are borrowed for the duration of the call.
 * - Zero a struct before filling it in, as an initializer does. Zero is the default of every
 *   optional field. Later versions take new fields from `reserved`, so the size of a struct never
 *   changes. A nonzero `reserved` fails with INVALID_ARGUMENT, and the library zeroes it in
 *   results. The few structs without it will never get another field.
 * - The `close` and `free` functions take the address of a handle and set the handle to NULL. They
 *   do nothing if it is already NULL. A connection and the handles that were opened on it may be
 *   closed in any order. Topics and loans are part of their producer, and end with it.
 * - "Thread: any" functions may be called concurrently on the same handle. "Thread: owner" calls on
 *   one handle must not overlap. Different handles are independent.
 * - A handle belongs to the process that opened it. In a forked child, calls on it fail with
 *   WRONG_STATE and closing it has no effect on the parent. See libbus(3).
 */
#ifndef BUS_BUS_H
#define BUS_BUS_H

#include <bus/admin.h>
#include <bus/binding.h>
#include <bus/client.h>
#include <bus/consumer.h>
#include <bus/errors.h>
#include <bus/groups.h>
#include <bus/producer.h>
#include <bus/queue.h>
#include <bus/reqrep.h>
#include <bus/security.h>
#include <bus/transactions.h>

#endif
