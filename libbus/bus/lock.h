/* SPDX-License-Identifier: Apache-2.0
 * libbus: locks, with which one of several programs on the hosts of a bus is the active one.
 *
 * UNSTABLE: like <bus/table.h>, this header may change in any release, so <bus/bus.h> does not
 * include it.
 *
 *     struct bus_lock *lock;
 *     if (bus_lock_acquire(bus, "planner", NULL, -1, &lock) < 0)
 *         return report(bus_error());
 *     while (bus_lock_remaining_ms(lock) > STEP_MS)
 *         step(bus_lock_token(lock));
 *     bus_lock_release(&lock, 2000);
 *
 * The holder has a *lease*, which a thread of libbus renews. At most one lease of a lock is valid
 * at any time. If busd confirms no renewal for the lock's *ttl*, the lock is lost, and stays lost.
 *
 * libbus cannot stop a program that is suspended between its check of the lease and its action.
 * Only a resource that checks bus_lock_token() is safe from such a program.
 */
#ifndef BUS_LOCK_H
#define BUS_LOCK_H

#include <bus/client.h>

#ifdef __cplusplus
extern "C" {
#endif

/** One acquisition of a lock. Two handles exclude each other even within one thread. */
struct bus_lock;

/**
 * Waits for a lock, and takes it. `name` has up to 200 letters, digits, '.', '_' and '-'. `config`
 * may be NULL and is copied. The ttl is `session.timeout.ms`, which for a lock is 10 s by default.
 *
 * The caller needs the rights to read the group "lock.NAME", and to read and write the table
 * "locks", which is created if it is missing. The wait continues through restarts of busd.
 *
 * Fails with TIMED_OUT only if the lock has another holder. Also fails with INVALID_ARGUMENT (the
 * name), INVALID_SESSION_TIMEOUT, INVALID_CONFIG (the topic "locks" is not a table),
 * GROUP_AUTHORIZATION_FAILED, COORDINATOR_NOT_AVAILABLE, REQUEST_TIMED_OUT, LIMIT_REACHED (open
 * files), or as bus_table_ensure() and bus_send() do. Thread: any. Blocks: up to `timeout_ms` (-1:
 * no limit) while another handle has the lock. The requests that take a free lock have at least
 * `request.timeout.ms`, so a timeout of 0 makes one attempt.
 */
int bus_lock_acquire(struct bus *bus, const char *name, const struct bus_config *config,
    int timeout_ms, struct bus_lock **lock);

/**
 * Begins a bus_lock_acquire() that the caller can abandon, as after a signal. Call bus_lock_wait()
 * until it returns something other than 0, and bus_lock_release() in any case. Fails with
 * INVALID_ARGUMENT, or as bus_producer_open() does. Thread: any. Blocks: no.
 */
int bus_lock_begin(struct bus *bus, const char *name, const struct bus_config *config,
    int timeout_ms, struct bus_lock **lock);

/**
 * Continues the acquisition that bus_lock_begin() has begun. Returns 1 if the lock was acquired,
 * and 0 if the call must be repeated. Fails like bus_lock_acquire(). Thread: owner. Blocks: for
 * about 100 ms, or up to `request.timeout.ms` for a request to which busd does not respond.
 */
int bus_lock_wait(struct bus_lock *lock);

/**
 * Returns for how many milliseconds the lease is still valid, without a request to busd. Returns 0
 * once the lock is lost, before it is acquired, in a forked child, and if `lock` is NULL. Thread:
 * any. Blocks: no.
 */
int bus_lock_remaining_ms(const struct bus_lock *lock);

/**
 * Returns the fencing token: a number above those of all earlier holders, and at least 0. A
 * resource should reject a token below the highest that it has seen. Returns -1 before the lock is
 * acquired, and if `lock` is NULL. Thread: any, once the lock is acquired. Blocks: no.
 */
int64_t bus_lock_token(const struct bus_lock *lock);

/**
 * Releases the lock or stops waiting for it, frees the handle, and sets the pointer to NULL. If
 * busd cannot be reached in time, the lock becomes free after its ttl, which is not an error. In a
 * forked child, the call only clears the pointer.
 *
 * The call first waits until the earlier records of this process with acks=all are safe, so that
 * the next holder finds them; see bus_producer_open(). It fails with TIMED_OUT if they are not safe
 * in time, and with OUTPUT_LOST if some have failed while the lock was held. The lock is given up
 * in any case.
 *
 * Returns 0, or fails in those ways, or with FENCED_MEMBER_EPOCH if the lock was lost; bus_error()
 * then says why. Thread: owner, and no other call may be in progress. Blocks: up to `timeout_ms` or
 * the ttl, whichever is shorter, after an attempt to reach busd that is in progress. With -1, it
 * waits up to the ttl for the records, but for an absent busd at most bus_grace_ms(), and then up
 * to 2 s for the release itself.
 */
int bus_lock_release(struct bus_lock **lock, int timeout_ms);

#ifdef __cplusplus
}
#endif
#endif
