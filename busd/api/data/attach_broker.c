/* SPDX-License-Identifier: Apache-2.0
 * AttachBroker: passes the broker page to a local client. The page names no topic, so every client
 * may have it. A forwarded client cannot map it, and waits here for changes of the metadata.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/clock.h"
#include "base/err.h"
#include "controller/controller.h"
#include "replication/replication.h"

#include <errno.h>
#include <fcntl.h>

/* A response now and then lets the forwarding program find out that its network has failed. */
enum { CHANGE_WAIT_MS = 30000 };

static int
await_metadata_change(struct api_request *r)
{
    const struct attach_broker_request *request = r->message;
    struct attach_broker_response *out = r->response;
    struct controller *controller = r->api->deps.controller;

    out->metadata_index = controller->applied_index;
    if (out->metadata_index != request->known_index || request_now_ms(r) >= r->deadline_ms)
        return HANDLED_DONE;

    request_wait(r, &controller->apply_waiters);
    return HANDLED_PARKED;
}

int
handle_attach_broker(struct api_request *r)
{
    if (r->session->is_forwarded) {
        r->wake = await_metadata_change;
        r->deadline_ms = request_now_ms(r) + CHANGE_WAIT_MS;
        r->ends_on_input = true;
        return await_metadata_change(r);
    }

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
