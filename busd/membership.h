/* SPDX-License-Identifier: Apache-2.0
 * What busd does at start-up to take part in a cluster: it loads its key, joins if it was given a
 * token, and creates the transport.
 */
#ifndef MEMBERSHIP_H
#define MEMBERSHIP_H

struct config;
struct controller;
struct transport;

/** Validates cluster.listener, without using it. Returns 0 or INVALID_CONFIG. */
int membership_check_config(const struct config *config);

/**
 * Joins a cluster if --join asks for it and the data directory is not a member yet. Then creates
 * `*transport`, which the caller starts and frees; it stays NULL without a cluster.listener. Call
 * it after controller_open(). Returns 0 or a negative error. Blocks: for the disk and the network.
 */
int membership_open(const struct config *config, const char *data_dir,
    struct controller *controller, struct transport **transport);

#endif
