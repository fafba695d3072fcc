/* SPDX-License-Identifier: Apache-2.0
 * The one validation of a loaded configuration, which --check-config, a reload and a start all use.
 * A component that can reject its settings must do so in a function that is called from here.
 */
#ifndef BUSD_CONFIG_CHECK_H
#define BUSD_CONFIG_CHECK_H

#include "directories.h"

struct config;

/**
 * Checks the listeners, the certificates, the cluster's addresses, the token and the directories,
 * with the rights of this process. It opens no port and does not read the metadata, so another busd
 * may be running. Returns 0, INVALID_CONFIG, or the error of a file or directory. Blocks: for the
 * disk.
 */
int config_check(const struct config *config, enum directories_mode mode);

#endif
