/* SPDX-License-Identifier: Apache-2.0
 * The identity of an HTTP client. The first of these that applies is used:
 *
 * - the SCRAM user of a Basic login (RFC 7617);
 * - the subject of the client's certificate;
 * - on a loopback listener, the user that owns the client's socket, if that user may use the Unix
 *   socket;
 * - User:ANONYMOUS, if http.anonymous.access allows it.
 */
#include "http/internal.h"

#include "api/api.h"
#include "api/request/authorize.h"
#include "api/request/request.h"
#include "api/security/password_check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"
#include "config/settings.h"
#include "metadata/image.h"
#include "metrics/metrics.h"
#include "network/socket/tcp_peer_uid.h"
#include "security/login_limiter.h"
#include "security/sasl.h"
#include "text/base64.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

int
http_identify(struct http_connection *c)
{
    struct http_client *client = &c->client;
    struct address peer;
    uint8_t key[16];
    int rc = address_peer(c->stream.fd, &peer);
    if (rc < 0)
        return rc;

    address_text(&peer, client->name);
    client->address[0] = '/';
    address_host(&peer, client->address + 1);
    address_key(&peer, key);
    memcpy(&client->network, key, sizeof client->network);

    if (!c->server->is_loopback ||
        tcp_peer_uid_read(c->stream.fd, &client->uid) != TCP_PEER_UID_KNOWN)
        client->uid = (uid_t)-1;
    return 0;
}

static int
refuse(enum http_status status, const char *why)
{
    err_set(BUS_ERR_PERMISSION, "%s", why);
    return (int)status;
}

/** Resets the session to an anonymous TCP client. */
static void
reset_session(struct http_connection *c)
{
    c->listener = (struct listener_info){.name = "http.listener",
        .host = c->server->endpoint.host,
        .port = c->server->endpoint.port,
        .loopback = c->server->is_loopback,
        .tls = c->server->tls != NULL};
    free(c->session.groups);
    c->session = (struct session){.listener_kind = API_LISTENER_TCP,
        .uid = (uid_t)-1,
        .name = c->client.name,
        .address = c->client.address,
        .network = c->client.network,
        .listener = &c->listener,
        .authenticated = true};
}

/* ---- passwords ------------------------------------------------------------------------------- */

/**
 * Converts "Basic BASE64(USER:PASSWORD)" into a PLAIN message (RFC 4616), and looks the user up.
 * Returns SASL_VERIFY on success.
 */
static int
read_password(const struct http_connection *c, struct sasl *sasl)
{
    /* A secret of zeros suffices. It only selects the salts of unknown users, which a Basic login
     * never reveals. */
    static const uint8_t secret[CRYPTO_BYTES_MAX];
    struct sasl_context context = {&http_cluster(&c->request)->users, secret, ""};
    const char *text = c->head.authorization;
    struct buf token = {0}, reply = {0};
    uint8_t *colon = NULL;

    buf_put(&token, "", 1);
    if (strncasecmp(text, "Basic ", 6) == 0 &&
        base64_decode(&token, text + 6, strlen(text + 6)) == 0 && !buf_failed(&token))
        colon = memchr(token.data, ':', token.length);

    int rc = colon ? sasl_handshake(sasl, SASL_PLAIN, sasl_name(SASL_PLAIN), false) : -1;
    if (rc == 0) {
        *colon = '\0';
        rc = sasl_step(sasl, &context, token.data, token.length, &reply);
    }

    if (token.data)
        crypto_wipe(token.data, token.length);
    buf_fini(&token);
    buf_fini(&reply);
    return rc;
}

/**
 * Returns a digest of the Authorization header. It is keyed with the user's credential, so it no
 * longer matches after a change of the password. It is not set if the user does not exist.
 */
static struct verified_password
digest_password(const struct http_connection *c, const struct sasl_password *password)
{
    struct verified_password result = {0};
    const struct scram_credential *credential = &password->credential;
    const char *header = c->head.authorization;
    int rc = crypto_hmac(CRYPTO_SHA256, credential->stored_key, crypto_bytes(CRYPTO_SHA256), header,
        strlen(header), result.digest);
    result.is_set = rc == 0 && password->known;
    return result;
}

static int
accept_password(struct http_connection *c, const struct sasl_password *password)
{
    c->verified = digest_password(c, password);
    c->listener.sasl = true;
    snprintf(c->session.principal, sizeof c->session.principal, "User:%s", password->user);
    return HTTP_OK;
}

/**
 * Returns true if the connection repeats its last password, which is still right. Such a client
 * does not wait for the failed logins of others. Any other password makes the connection forget the
 * last one, so that this is no way to guess without the delay.
 */
static bool
repeats_password(struct http_connection *c, const struct sasl_password *password)
{
    struct verified_password current = digest_password(c, password);
    c->verified.is_set = c->verified.is_set && current.is_set &&
                         crypto_equal(c->verified.digest, current.digest, sizeof current.digest);
    return c->verified.is_set;
}

/** Returns true, and sets the request's deadline, while failed logins delay this one. */
static bool
must_delay_login(struct http_connection *c, int64_t failures_per_minute)
{
    int64_t now_ms = clock_mono_ms();
    if (c->login_after_ms == 0)
        c->login_after_ms = now_ms + login_limiter_wait_ms(c->request.api->limiter,
                                         c->client.network, failures_per_minute, now_ms);
    if (now_ms < c->login_after_ms)
        task_set_deadline(&c->request.task, c->login_after_ms);
    return now_ms < c->login_after_ms;
}

/** Returns HTTP_PENDING if the check has started, or must wait because of failed logins. */
static int
start_password_check(struct http_connection *c, int64_t failures_per_minute)
{
    if (!c->server->tls && !c->server->is_loopback)
        return refuse(HTTP_FORBIDDEN,
            "busd accepts no password from the network without TLS: use an https:// listener");

    struct sasl sasl = {0};
    int status = HTTP_PENDING;
    if (read_password(c, &sasl) != SASL_VERIFY)
        status = refuse(HTTP_UNAUTHORIZED, "cannot use the header Authorization: send a user and a "
                                           "password with the scheme Basic");
    else if (repeats_password(c, sasl.password))
        status = accept_password(c, sasl.password);
    else if (!must_delay_login(c, failures_per_minute) &&
             password_check_start(c->request.api, &c->request.task, &sasl.password, &c->check) < 0)
        status = refuse(HTTP_UNAVAILABLE, "too many logins are in progress: try again");

    sasl_fini(&sasl);
    return status;
}

/** Looks the user up for every request, so that a deleted user loses access at once. */
static int
login_by_password(struct http_connection *c)
{
    int64_t per_minute = settings_int(c->server->settings, BROKER_FAILED_LOGINS_PER_MINUTE);
    int rc;
    if (!c->check)
        return start_password_check(c, per_minute);
    if (!password_check_is_done(c->check, &rc))
        return HTTP_PENDING;

    /* The password may have changed while the check was queued. */
    const struct sasl_password *password = password_check_password(c->check);
    if (rc < 0 ||
        !user_set_has(&http_cluster(&c->request)->users, password->user, &password->credential)) {
        login_limiter_record_failure(
            c->request.api->limiter, c->client.network, per_minute, clock_mono_ms());
        metrics_add(METRIC_FAILED_LOGINS, 1);
        http_log(c, "invalid user name or password");
        return refuse(HTTP_UNAUTHORIZED, "invalid user name or password");
    }

    return accept_password(c, password);
}

/* ---- clients without a password -------------------------------------------------------------- */

/**
 * Returns true unless the Host header could belong to a web site. A site can make its own name
 * resolve to this listener, and its scripts would then read the responses with the rights of the
 * browser's user (DNS rebinding). It cannot own an address, a name without a dot, or our names.
 */
static bool
is_own_host(const struct http_server *server, const char *header)
{
    char host[ENDPOINT_HOST_BYTES_MAX + 1], own[sizeof host] = "";
    if (!header || header[0] == '[')
        return true;

    size_t n = strcspn(header, ":");
    if (n >= sizeof host)
        return false;
    memcpy(host, header, n);
    host[n] = '\0';

    gethostname(own, sizeof own - 1);
    return !strchr(host, '.') || strspn(host, "0123456789.") == n ||
           strcasecmp(host, server->endpoint.host) == 0 || strcasecmp(host, own) == 0;
}

/**
 * Makes the session that of the local user. Returns true if that user may use the Unix socket. Root
 * is not admitted, because a forwarder that runs as root would let in every user.
 */
static bool
login_as_local_user(struct http_connection *c)
{
    const struct http_server *server = c->server;
    struct session *session = &c->session;
    bool is_open = settings_int(server->settings, BROKER_SOCKET_MODE) & S_IWOTH;

    session->listener_kind = API_LISTENER_UNIX;
    session->listener = NULL;
    session->uid = c->client.uid;

    if (session->uid == c->request.api->deps.own_uid)
        return true;
    if (session->uid == 0 || !is_open)
        return false;

    authorize_load_groups(c->request.api, session);
    return !server->options.is_system || api_check_service_member(c->request.api, session) == 0;
}

static int
ask_for_login(const struct http_connection *c)
{
    static const char hint[] =
        "log in as a user from '" BUSCTL " user', or set http.anonymous.access";
    uid_t uid = c->client.uid;
    if (uid == (uid_t)-1)
        err_set(BUS_ERR_PERMISSION, "a login is required: %s", hint);
    else if (uid == 0)
        err_set(BUS_ERR_PERMISSION,
            "root needs a login, because port forwarders run as root: connect as a user that may "
            "run " BUSCTL ", %s",
            hint);
    else if (c->server->options.is_system)
        err_set(BUS_ERR_PERMISSION, "uid %u may not use this busd: add it to the group shmbus, %s",
            (unsigned)uid, hint);
    else
        err_set(BUS_ERR_PERMISSION, "uid %u may not use this busd: %s", (unsigned)uid, hint);
    return HTTP_UNAUTHORIZED;
}

int
http_login(struct http_connection *c)
{
    int64_t anonymous = settings_int(c->server->settings, BROKER_HTTP_ANONYMOUS_ACCESS);
    reset_session(c);

    if (c->head.authorization)
        return login_by_password(c);

    if (c->client.principal[0]) {
        memcpy(c->session.principal, c->client.principal, sizeof c->session.principal);
        return HTTP_OK;
    }

    /* Without TLS, guard against DNS rebinding. With TLS, the browser does so: it rejects a
     * certificate that is not for the site's name. */
    if (!c->server->tls && !is_own_host(c->server, c->head.host))
        return refuse(HTTP_MISDIRECTED,
            "busd does not know the host name in the URL: use its address, or put this name into "
            "http.listener");

    if (c->client.uid != (uid_t)-1 && login_as_local_user(c))
        return HTTP_OK;

    /* The client is anonymous. Undo what a failed login as a local user has put into the
     * session. */
    reset_session(c);
    c->request.only_describes = anonymous != HTTP_ANONYMOUS_READ;
    return anonymous == HTTP_ANONYMOUS_NONE ? ask_for_login(c) : HTTP_OK;
}
