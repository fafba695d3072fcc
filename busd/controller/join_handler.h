/* SPDX-License-Identifier: Apache-2.0
 * The side of a broker that admits others: it lets the holders of invitations connect, and turns
 * their requests into NODE_JOIN records.
 *
 * Thread: event loop.
 */
#ifndef CONTROLLER_JOIN_HANDLER_H
#define CONTROLLER_JOIN_HANDLER_H

#include "controller/controller.h"

struct pending_join;

/** All members are private. */
struct join_handler {
    struct controller *controller;
    struct controller_listener listener;
    struct task task;
    struct pending_join *pending;
};

/**
 * Starts to serve PEER_JOINING of controller->transport. The handler must stay in place until
 * controller_close(). Returns 0 or NO_MEMORY.
 */
int join_handler_start(
    struct join_handler *handler, struct controller *controller, struct task_queue *tasks);

/** Stops a handler, which may be zeroed, and cancels its proposals. */
void join_handler_stop(struct join_handler *handler);

#endif
