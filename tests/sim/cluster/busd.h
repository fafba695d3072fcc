/* SPDX-License-Identifier: Apache-2.0
 * busd on a simulated host: the unmodified broker, controller and storage, started and stopped as
 * in busd/daemon.c. It has no listeners; clients call api_dispatch() through a struct sim_session.
 */
#ifndef SIM_CLUSTER_BUSD_H
#define SIM_CLUSTER_BUSD_H

#include "api/request/session.h"
#include "broker.h"
#include "quota/resource_limit.h"
#include "sim/cluster/machine/host.h"

/** What makes a data directory a member of the cluster. */
struct sim_identity {
    int64_t raft_id; /* 0 while the disk is empty, and busd must not start */
    struct node_addresses addresses;
};

/** The ways in which busd ends without notice. */
enum sim_crash {
    CRASH_KILL,
    CRASH_NEW_SHM, /* as in a container: the clients and /dev/shm go too, but not the page cache */
    CRASH_POWER_LOSS,
    CRASH_KINDS,     /* of the above, which may strike all hosts at once */
    CRASH_SAME_BOOT, /* loses what a power loss does, but the boot id stays */
};

/** A connection of a client. */
struct sim_session {
    struct session session;
    struct resource_limit limits;
    uint32_t uid; /* of the client; 0 for root. An access list names it as user:UID. */
    int32_t node; /* 0 once it is closed, by either side */
    struct sim_session *prev, *next;
};

/** Gives a host with an empty disk its place in the cluster. busd starts in the next step. */
void sim_broker_install(int32_t node, const struct sim_identity *identity);

/** Ends busd for good, and empties the disk. */
void sim_broker_wipe(int32_t node);

/** Returns the identity of a host's data directory. */
const struct sim_identity *sim_broker_identity(int32_t node);

/** Starts busd if that is due. Otherwise runs its network, its threads and its event loop once. */
void sim_broker_step(int32_t node);

/** Returns the broker of a host, or NULL if busd is not running. Only checks may use it as is. */
struct broker *sim_broker(int32_t node);

/** Returns a number that rises with each start of busd on a host. */
int32_t sim_broker_starts(int32_t node);

/** Returns the error with which busd last exited on a host, or failed to start there, or "". */
const char *sim_broker_exit_message(int32_t node);

/** Returns true if busd is running and its event loop is not held up. */
bool sim_broker_is_serving(int32_t node);

/** Returns true if busd has been told to stop. */
bool sim_broker_is_stopping(int32_t node);

/** Returns the running broker of a host, for calls on its event loop until sim_broker_leave(). */
struct broker *sim_broker_enter(int32_t node);

/** Ends those calls. If busd has crashed in one of them, it no longer runs afterwards. */
void sim_broker_leave(void);

/** Ends busd at once, if it is running. It starts again after `down_ms`. */
void sim_broker_crash(int32_t node, enum sim_crash crash, int64_t down_ms);

/** Starts busd in the next step, if it is down. */
void sim_broker_start_now(int32_t node);

/** Works like sim_broker_crash(), but at one of the flushes of the next `down_ms`. */
void sim_broker_crash_in_flush(int32_t node, enum sim_crash crash, int64_t down_ms);

/** Stops busd as SIGTERM does, if it is running. It starts again after `down_ms`. */
void sim_broker_terminate(int32_t node, int64_t down_ms);

/** Holds up the event loop, but not the other threads, until `until_ms`. */
void sim_broker_stall(int32_t node, int64_t until_ms);

/** Opens a session of the local user session->uid on a running broker. */
void sim_session_open(struct sim_session *session, int32_t node, const struct session_ops *ops);

/** Closes a session, unless it is closed. */
void sim_session_close(struct sim_session *session);

/** Stops all brokers at the end of a run, so that the sanitizers can find leaks. */
void sim_brokers_close(void);

#endif
