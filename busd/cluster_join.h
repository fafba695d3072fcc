/* SPDX-License-Identifier: Apache-2.0
 * What busd does at start-up to take part in a cluster: it loads its key, joins if it was given a
 * token, and creates the transport.
 */
#ifndef CLUSTER_JOIN_H
#define CLUSTER_JOIN_H

struct config;
struct controller;
struct transport;

/**
 * Validates the addresses in the cluster.* settings, without using them. If `data_dir` has never
 * been part of a cluster, also validates the roles and the token. Returns 0, INVALID_CONFIG or the
 * error of the token's file. Blocks: for the disk.
 */
int cluster_join_check_config(const struct config *config, const char *data_dir);

/**
 * Checks that the roles and the cluster.listener in `config` suit the broker that `controller`
 * describes. Returns 0 or INVALID_CONFIG.
 */
int cluster_join_check_membership(
    const struct config *config, const char *data_dir, const struct controller *controller);

/**
 * Joins a cluster if there is a token and the data directory is not a member yet. Then creates
 * `*transport`, which the caller starts and frees; it stays NULL without a cluster.listener. Call
 * it after controller_open(). Returns 0 or a negative error. Blocks: for the disk and the network.
 */
int cluster_join_open(const struct config *config, const char *data_dir,
    struct controller *controller, struct transport **transport);

#endif
