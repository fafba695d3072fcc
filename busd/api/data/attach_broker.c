/* SPDX-License-Identifier: Apache-2.0
 * AttachBroker: passes the broker page to a local client. The page names no topic, so every client
 * may have it.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/clock.h"
#include "base/err.h"
#include "replication/replication.h"

#include <errno.h>
#include <fcntl.h>

int
handle_attach_broker(struct api_request *r)
{
    struct attach_broker_response *out = r->response;
    int fd = replication_broker_page_fd(r->api->deps.replication);
    if (fd >= 0 && (fd = fcntl(fd, F_DUPFD_CLOEXEC, 3)) < 0)
        fd = err_sys(errno, "cannot duplicate the descriptor of the broker page");

    if (fd >= 0) {
        request_add_fd(r, fd);
        out->clock_ms = clock_mono_ms();
        return HANDLED_DONE;
    }

    out->error_code = request_error_code(r, fd);
    out->error_message = request_error_text(r);
    return HANDLED_DONE;
}
