/* SPDX-License-Identifier: Apache-2.0 */
#include "api/security/password_check.h"

#include "api/request/request.h"
#include "base/err.h"
#include "runtime/async_job.h"

#include <stdlib.h>

struct login {
    struct errand errand;           /* first */
    struct sasl_password *password; /* owned */
    int rc;                         /* valid once the errand is done */
};

static void
login_free(struct errand *errand)
{
    struct login *login = (struct login *)errand;
    sasl_password_free(&login->password);
    free(login);
}

/** The clerk's thread. */
static void
compare(struct errand *errand)
{
    struct login *login = (struct login *)errand;
    login->rc = sasl_compare(login->password);
}

int
login_start(struct api_request *r, struct sasl_password **password, struct login **login)
{
    struct login *l = calloc(1, sizeof *l);
    if (!l) {
        sasl_password_free(password);
        return err_no_memory();
    }
    l->errand = (struct errand){.run = compare, .free = login_free};
    l->password = *password;
    *password = NULL;
    int rc = errand_start(&l->errand, &r->task, r->api->wiring.clerk);
    if (rc == 0)
        *login = l;
    else
        errand_end(&l->errand);
    return rc;
}

bool
login_is_done(const struct login *login, int *rc)
{
    if (!errand_is_done(&login->errand))
        return false;
    *rc = login->rc;
    return true;
}

const struct sasl_password *
login_password(const struct login *login)
{
    return login->password;
}

void
login_end(struct login **login)
{
    if (*login)
        errand_end(&(*login)->errand);
    *login = NULL;
}
