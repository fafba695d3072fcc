/* SPDX-License-Identifier: Apache-2.0
 * Calls the checks of all components that can reject a configuration.
 */
#include "config_check.h"

#include "cluster_join.h"
#include "config/config_file.h"
#include "http/server.h"
#include "network/tcp_listener.h"

int
config_check(const struct config *config, enum directories_mode mode)
{
    char data[CONFIG_PATH_BYTES_MAX], socket[CONFIG_PATH_BYTES_MAX];

    int rc = config_data_dir(&config->settings, data);
    if (rc == 0)
        rc = config_socket_path(&config->settings, socket);
    if (rc == 0)
        rc = tcp_listener_check_config(&config->settings);
    if (rc == 0)
        rc = http_server_check_config(&config->settings);
    if (rc == 0)
        rc = cluster_join_check_config(config, data);

    /* These come last, so that a start with invalid settings creates nothing. */
    if (rc == 0)
        rc = directories_prepare_data(data, mode);
    return rc < 0 ? rc : directories_prepare_socket(socket, mode);
}
