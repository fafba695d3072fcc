/* SPDX-License-Identifier: Apache-2.0
 * Password verification as an asynchronous job.
 */
#include "api/security/password_check.h"

#include "api/request/request.h"
#include "base/err.h"
#include "runtime/async_job.h"
#include "security/sasl.h"

#include <stdlib.h>

struct password_check {
    struct async_job job;           /* must be first */
    struct sasl_password *password; /* owned */
    int rc;                         /* valid once the job is done */
};

static void
password_check_free(struct async_job *job)
{
    struct password_check *check = (struct password_check *)job;
    sasl_password_free(&check->password);
    free(check);
}

/** Verifies the password. Thread: auth worker. */
static void
verify_password(struct async_job *job)
{
    struct password_check *check = (struct password_check *)job;
    check->rc = sasl_verify_password(check->password);
}

int
password_check_start(struct api *api, struct task *task, struct sasl_password **password,
    struct password_check **check)
{
    struct password_check *l = calloc(1, sizeof *l);
    if (!l) {
        sasl_password_free(password);
        return err_no_memory();
    }

    l->job = (struct async_job){.run = verify_password, .free = password_check_free};
    l->password = *password;
    *password = NULL;

    int rc = async_job_start(&l->job, task, api->deps.auth_worker);
    if (rc == 0)
        *check = l;
    else
        async_job_release(&l->job);
    return rc;
}

bool
password_check_is_done(const struct password_check *check, int *rc)
{
    if (!async_job_is_done(&check->job))
        return false;
    *rc = check->rc;
    return true;
}

const struct sasl_password *
password_check_password(const struct password_check *check)
{
    return check->password;
}

void
password_check_end(struct password_check **check)
{
    if (*check)
        async_job_release(&(*check)->job);
    *check = NULL;
}
