/* SPDX-License-Identifier: Apache-2.0
 * SaslHandshake and SaslAuthenticate. The exchange itself is in security/sasl.h; this file handles
 * framing, the delay after a failure, closing the connection, and session expiry.
 *
 * The handshake chooses the mechanism, after a delay if logins from the client's network have been
 * failing. The tokens follow in SaslAuthenticate requests or, after version 0 of the handshake, as
 * bare frames. A PLAIN password is verified on the auth worker while its request is parked. A
 * failed login ends the connection, after a further delay. See docs/design/security.md.
 */
#include "api/security/sasl.h"
#include "api/request/handlers.h"
#include "api/security/password_check.h"
#include "base/err.h"
#include "base/trace.h"
#include "config/settings.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "metastore/metastore.h"
#include "metrics/metrics.h"
#include "security/crypto.h"
#include "security/login_limiter.h"
#include "security/sasl.h"
#include "text/base64.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    NONCE_BYTES = 18,              /* 24 characters in base64 */
    NONCE_TEXT_BYTES = 25,         /* including the NUL */
    REAUTH_INTERVAL_MS_MIN = 1000, /* minimum time between reauthentications */
};

struct api_sasl {
    struct sasl machine;
    int64_t since_ms;   /* time of the last authentication */
    int64_t expires_ms; /* -1: never */
};

/* ---- session state --------------------------------------------------------------------------- */

/** Returns true if the client may send its password as it is. */
static bool
allows_plain(const struct api_request *r)
{
    const struct listener_info *listener = r->session->listener;
    return listener->tls || listener->loopback ||
           settings_bool(&request_cluster(r)->settings, BROKER_ALLOW_ANONYMOUS_REMOTE);
}

/** Returns the mechanisms that the client's listener offers; 0 if it does not use SASL. */
static unsigned
enabled_mechanisms(const struct api_request *r)
{
    static const unsigned all[] = {SASL_SCRAM_SHA_256, SASL_SCRAM_SHA_512, SASL_PLAIN};
    const struct listener_info *listener = r->session->listener;
    const struct settings *settings = &request_cluster(r)->settings;
    unsigned mechanisms = 0;
    if (!listener || !listener->sasl)
        return 0;

    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++)
        if (settings_list_has(settings, BROKER_SASL_ENABLED_MECHANISMS, sasl_name(all[i])))
            mechanisms |= all[i];
    return allows_plain(r) ? mechanisms : mechanisms & ~(unsigned)SASL_PLAIN;
}

static struct api_sasl *
sasl_of(struct session *session)
{
    if (!session->sasl) {
        session->sasl = calloc(1, sizeof *session->sasl);
        if (session->sasl)
            session->sasl->expires_ms = -1;
        else
            err_no_memory();
    }
    return session->sasl;
}

void
sasl_end(struct session *session)
{
    if (!session->sasl)
        return;
    sasl_fini(&session->sasl->machine);
    free(session->sasl);
    session->sasl = NULL;
    session->credential = NULL;
}

bool
sasl_expects_raw_token(const struct session *session)
{
    const struct api_sasl *sasl = session->sasl;
    return sasl && sasl->machine.raw && sasl->machine.state != SASL_IDLE;
}

bool
sasl_is_expired(const struct api_request *r)
{
    const struct api_sasl *sasl = r->session->sasl;
    return sasl && sasl->expires_ms >= 0 && request_now_ms(r) >= sasl->expires_ms;
}

/**
 * Derives the secret behind the fake salts of unknown users. It comes from the instance id, which
 * never leaves this node, so that a fake salt survives a restart just as a real one does.
 */
static int
make_secret(struct api *api)
{
    static const char purpose[] = "salts of unknown users";
    const struct metastore_identity *identity = metastore_identity(api->deps.controller->metastore);
    uint8_t secret[CRYPTO_BYTES_MAX];
    if (api->has_sasl_secret)
        return 0;

    int rc = crypto_hmac(CRYPTO_SHA256, identity->instance_id, sizeof identity->instance_id,
        purpose, sizeof purpose - 1, secret);
    memcpy(api->sasl_secret, secret, sizeof api->sasl_secret);
    api->has_sasl_secret = rc == 0;
    return rc;
}

static int
make_nonce(char nonce[NONCE_TEXT_BYTES])
{
    uint8_t bytes[NONCE_BYTES];
    struct buf text;
    buf_init(&text);
    int rc = crypto_random(bytes, sizeof bytes);
    base64_encode(&text, bytes, sizeof bytes);
    if (rc == 0 && buf_failed(&text))
        rc = err_no_memory();
    if (rc == 0)
        memcpy(nonce, text.data, NONCE_TEXT_BYTES - 1);
    nonce[NONCE_TEXT_BYTES - 1] = '\0';
    buf_fini(&text);
    return rc;
}

/* ---- failures -------------------------------------------------------------------------------- */

/**
 * Once the delay has passed, sends the response, if any, and closes the connection, logging why.
 */
static int
fail_now(struct api_request *r)
{
    const char *why = r->state;
    if (request_now_ms(r) < r->deadline_ms)
        return HANDLED_PARKED;
    err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED, "%s", why ? why : "authentication failed");
    return r->raw ? HANDLED_CLOSE : HANDLED_LAST;
}

/** Fails the request after a delay, to slow down password guessing. */
static int
fail_later(struct api_request *r)
{
    const struct settings *settings = &request_cluster(r)->settings;
    r->state = (void *)request_error_text(r);
    r->deadline_ms = request_now_ms(r) +
                     settings_int(settings, BROKER_CONNECTION_FAILED_AUTHENTICATION_DELAY_MS);
    r->wake = fail_now;
    return fail_now(r);
}

/** Counts a failed login, and logs when logins from that network begin to be delayed. */
static void
record_failed_login(const struct api_request *r)
{
    const struct session *session = r->session;
    int64_t allowed = settings_int(&request_cluster(r)->settings, BROKER_FAILED_LOGINS_PER_MINUTE);
    int64_t now_ms = request_now_ms(r);
    metrics_add(METRIC_FAILED_LOGINS, 1);

    bool waited = login_limiter_wait_ms(r->api->limiter, session->network, allowed, now_ms) > 0;
    if (login_limiter_record_failure(r->api->limiter, session->network, allowed, now_ms) > 0 &&
        !waited)
        trace_failure("",
            "too many failed logins from %s (failed.logins.per.minute): delaying further attempts "
            "by up to %d ms",
            session->address + 1, LOGIN_WAIT_MS_MAX);
}

/* ---- token exchange -------------------------------------------------------------------------- */

static void
set_authenticated(struct api_request *r)
{
    struct session *session = r->session;
    struct api_sasl *sasl = session->sasl;
    int64_t lifetime_ms =
        settings_int(&request_cluster(r)->settings, BROKER_CONNECTIONS_MAX_REAUTH_MS);
    int64_t now_ms = request_now_ms(r);

    sasl->since_ms = now_ms;
    sasl->expires_ms =
        lifetime_ms > 0 && lifetime_ms < INT64_MAX - now_ms ? now_ms + lifetime_ms : -1;

    snprintf(session->principal, sizeof session->principal, "User:%s", sasl->machine.user);
    memcpy(session->account, session->principal, sizeof session->account);
    session->credential = &sasl->machine.credential;
    session->authenticated = true;
    trace(TRACE_DEBUG, "%s authenticated as %s", session->name, session->principal);
}

/** Puts the server's token into the response, as a bare frame or as a field. */
static int
put_token(struct api_request *r, int result, const struct buf *token)
{
    if (buf_failed(token))
        return err_no_memory();

    if (r->raw) {
        size_t start = frame_begin(&r->encoded.frame);
        buf_put(&r->encoded.frame, token->data, token->length);
        return frame_end(&r->encoded.frame, start, 0);
    }

    struct sasl_authenticate_response *out = r->response;
    uint8_t *copy = arena_alloc(&r->arena, token->length);
    if (!copy)
        return -BUS_ERR_NO_MEMORY;
    if (token->length > 0)
        memcpy(copy, token->data, token->length);
    out->auth_bytes = (struct bytes){copy, (int32_t)token->length};

    if (result == SASL_DONE)
        out->session_lifetime_ms =
            settings_int(&request_cluster(r)->settings, BROKER_CONNECTIONS_MAX_REAUTH_MS);
    return 0;
}

/** Responds with the result of a step (SASL_DONE, SASL_MORE or an error) and the server's token. */
static int
finish_step(struct api_request *r, int result, const struct buf *token)
{
    if (result == SASL_DONE)
        set_authenticated(r);
    int rc = result < 0 ? result : put_token(r, result, token);
    if (rc == 0)
        return HANDLED_DONE;

    if (rc == -BUS_ERR_SASL_AUTHENTICATION_FAILED)
        record_failed_login(r);
    /* A bare token has no field for an error, so the client sees only the closed connection. */
    if (r->raw)
        return fail_later(r);

    /* Details of a server-side error go to the log, not to the client. */
    struct sasl_authenticate_response *out = r->response;
    bool client_error =
        rc == -BUS_ERR_SASL_AUTHENTICATION_FAILED || rc == -BUS_ERR_ILLEGAL_SASL_STATE;
    out->error_code = client_error ? (int16_t)-rc : (int16_t)BUS_ERR_SASL_AUTHENTICATION_FAILED;
    out->error_message =
        client_error ? request_error_text(r) : "authentication is temporarily unavailable";
    return fail_later(r);
}

static void
end_password_check(struct api_request *r)
{
    struct password_check *check = r->state;
    password_check_end(&check);
    r->state = NULL;
    r->end = NULL;
}

/** Continues the exchange once the password has been verified. */
static int
await_password_check(struct api_request *r)
{
    struct sasl *machine = &r->session->sasl->machine;
    const struct buf nothing = {0};
    int rc;
    if (!password_check_is_done(r->state, &rc))
        return HANDLED_PARKED;

    rc = sasl_finish_verify(machine, password_check_password(r->state), rc);
    end_password_check(r);
    return finish_step(r, rc, &nothing);
}

static int
begin_password_check(struct api_request *r)
{
    struct password_check *check;
    const struct buf nothing = {0};
    int rc = password_check_start(r->api, &r->task, &r->session->sasl->machine.password, &check);
    if (rc < 0)
        return finish_step(r, rc, &nothing);

    r->state = check;
    r->end = end_password_check;
    r->wake = await_password_check;
    return await_password_check(r);
}

static int
run_step(struct api_request *r, const uint8_t *token, size_t n, struct buf *out)
{
    struct api *api = r->api;
    char nonce[NONCE_TEXT_BYTES];
    struct sasl_context context = {
        .users = &request_cluster(r)->users, .secret = api->sasl_secret, .nonce = nonce};

    int rc = sasl_of(r->session) ? 0 : -BUS_ERR_NO_MEMORY;
    if (rc == 0)
        rc = make_secret(api);
    if (rc == 0)
        rc = make_nonce(nonce);
    return rc < 0 ? rc : sasl_step(&r->session->sasl->machine, &context, token, n, out);
}

static int
handle_token(struct api_request *r, const uint8_t *token, size_t n)
{
    struct buf reply;
    buf_init(&reply);
    int rc = run_step(r, token, n, &reply);
    rc = rc == SASL_VERIFY ? begin_password_check(r) : finish_step(r, rc, &reply);
    buf_fini(&reply);
    return rc;
}

int
sasl_handle_raw_token(struct api_request *r, const uint8_t *token, size_t n)
{
    r->info = api_find(API_SASL_AUTHENTICATE);
    r->raw = true;
    r->outlives_login = true;
    return handle_token(r, token, n);
}

static bool
has_sasl(const struct session *session)
{
    return session->listener && session->listener->sasl;
}

int
handle_sasl_authenticate(struct api_request *r)
{
    const struct sasl_authenticate_request *request = r->message;
    struct sasl_authenticate_response *out = r->response;
    out->auth_bytes = (struct bytes){(const uint8_t *)"", 0};
    if (!has_sasl(r->session)) {
        out->error_code = BUS_ERR_ILLEGAL_SASL_STATE;
        return HANDLED_DONE;
    }
    return handle_token(r, request->auth_bytes.data, (size_t)request->auth_bytes.len);
}

/* ---- the handshake -------------------------------------------------------------------------- */

static int
list_mechanisms(struct api_request *r, unsigned mechanisms)
{
    struct sasl_handshake_response *out = r->response;
    out->mechanisms = arena_array(&r->arena, SASL_ALL, sizeof *out->mechanisms);
    if (!out->mechanisms)
        return -BUS_ERR_NO_MEMORY;
    for (unsigned bit = 1; bit < SASL_ALL; bit <<= 1)
        if (mechanisms & bit)
            out->mechanisms[out->mechanisms_count++] = sasl_name(bit);
    return 0;
}

static int
choose_mechanism(struct api_request *r, unsigned mechanisms)
{
    const struct sasl_handshake_request *request = r->message;
    struct api_sasl *sasl = sasl_of(r->session);
    if (!sasl)
        return -BUS_ERR_NO_MEMORY;

    if (sasl->machine.authenticated && request_now_ms(r) - sasl->since_ms < REAUTH_INTERVAL_MS_MIN)
        return err_set(BUS_ERR_ILLEGAL_SASL_STATE,
            "cannot reauthenticate less than one second after the previous authentication");
    if (sasl_mechanism_from_name(request->mechanism) == SASL_PLAIN && !allows_plain(r))
        return err_set(BUS_ERR_UNSUPPORTED_SASL_MECHANISM,
            "SASL mechanism PLAIN would send the password over the network without TLS: use SCRAM "
            "or a SASL_SSL listener, or set allow.anonymous.remote=true if the network is trusted");

    return sasl_handshake(
        &sasl->machine, mechanisms, request->mechanism, r->header.api_version == 0);
}

/** Returns how long the client must wait because of failed logins from its network. */
static int64_t
login_delay_ms(const struct api_request *r)
{
    int64_t allowed = settings_int(&request_cluster(r)->settings, BROKER_FAILED_LOGINS_PER_MINUTE);
    if (r->session->authenticated)
        return 0;
    return login_limiter_wait_ms(r->api->limiter, r->session->network, allowed, request_now_ms(r));
}

static int
complete_handshake(struct api_request *r)
{
    struct sasl_handshake_response *out = r->response;
    if (request_now_ms(r) < r->deadline_ms)
        return HANDLED_PARKED;

    int rc = choose_mechanism(r, enabled_mechanisms(r));
    if (rc == 0)
        return HANDLED_DONE;
    if (rc == -BUS_ERR_NO_MEMORY)
        return rc;

    out->error_code = (int16_t)-rc;
    return fail_later(r);
}

int
handle_sasl_handshake(struct api_request *r)
{
    struct sasl_handshake_response *out = r->response;
    unsigned mechanisms = enabled_mechanisms(r);
    int rc = list_mechanisms(r, mechanisms);
    if (rc < 0)
        return rc;

    /* On a listener without SASL, the connection stays usable. */
    if (!has_sasl(r->session)) {
        out->error_code = BUS_ERR_ILLEGAL_SASL_STATE;
        return HANDLED_DONE;
    }

    r->deadline_ms = request_now_ms(r) + login_delay_ms(r);
    r->wake = complete_handshake;
    return complete_handshake(r);
}
