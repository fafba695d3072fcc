/* SPDX-License-Identifier: Apache-2.0
 * SASL: what a client may do before authenticating, the exchange, and session expiry.
 */
#include "base/bytes.h"
#include "base/err.h"
#include "text/base64.h"
#include "unit/fixture/api.h"

#include <stdio.h>
#include <string.h>

static struct api_fixture f;
static struct listener_info listener;

/* The salted form of the password "pencil", and its salt. */
static uint8_t salted[CRYPTO_BYTES_MAX];
static const uint8_t salt[] = "0123456789abcdef";

static void
configure_sasl(bool tls)
{
    listener = (struct listener_info){.name = "test", .host = "h", .sasl = true, .tls = tls};
    struct session *session = &f.clients[1].session;
    session->listener_kind = API_LISTENER_TCP;
    session->uid = (uid_t)-1;
    session->address = "/10.0.0.7";
    session->listener = &listener;
    session->authenticated = false;
    session->principal[0] = '\0';

    struct crypto_password password = {"pencil", 6, salt, sizeof salt, 4096};
    CU_ASSERT_EQUAL_FATAL(crypto_pbkdf2(CRYPTO_SHA256, &password, salted), 0);
    struct alter_user_scram_credentials_request_upsertion u = {
        "anna", SCRAM_SHA_256, 4096, {salt, sizeof salt}, {salted, 32}};
    struct alter_user_scram_credentials_request request = {.upsertions = &u, .upsertions_count = 1};
    const struct alter_user_scram_credentials_response *a =
        api_fixture_call(&f, 0, API_ALTER_USER_SCRAM_CREDENTIALS, 0, &request);
    CU_ASSERT_EQUAL_FATAL(a->results[0].error_code, 0);
}

static void
set_up(bool tls)
{
    api_fixture_init(&f);
    configure_sasl(tls);
}

static void
set_broker(const char *name, const char *value)
{
    struct incremental_alter_configs_request_resource_config config = {name, 0, value};
    struct incremental_alter_configs_request_resource resource = {4, "", &config, 1};
    struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1};
    const struct incremental_alter_configs_response *a =
        api_fixture_call(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL_FATAL(a->responses[0].error_code, 0);
}

static const struct sasl_handshake_response *
handshake(int16_t version, const char *mechanism)
{
    struct sasl_handshake_request request = {mechanism};
    int rc = api_fixture_send(&f, 1, API_SASL_HANDSHAKE, version, &request);
    if (rc == API_PARKED)
        api_fixture_advance(&f, 100);
    return api_fixture_response(&f, 1);
}

static const struct sasl_authenticate_response *
authenticate(const char *token, size_t n)
{
    struct sasl_authenticate_request request = {{(const uint8_t *)token, (int32_t)n}};
    int rc = api_fixture_send(&f, 1, API_SASL_AUTHENTICATE, 2, &request);
    CU_ASSERT(rc == API_RESPONDED || rc == API_PARKED);
    return rc == API_PARKED ? NULL : api_fixture_response(&f, 1);
}

/** Builds the client-final message from the earlier messages of the exchange. */
static void
prove(const char *bare, const char *challenge, const uint8_t *with, struct buf *last)
{
    uint8_t key[CRYPTO_BYTES_MAX], stored[CRYPTO_BYTES_MAX], signature[CRYPTO_BYTES_MAX];
    char text[1024], plain[300];
    int nonce = (int)strcspn(challenge, ",");
    snprintf(plain, sizeof plain, "c=biws,%.*s", nonce, challenge);
    snprintf(text, sizeof text, "%s,%s,%s", bare, challenge, plain);

    CU_ASSERT_EQUAL(crypto_hmac(CRYPTO_SHA256, with, 32, "Client Key", 10, key), 0);
    CU_ASSERT_EQUAL(crypto_digest(CRYPTO_SHA256, key, 32, stored), 0);
    CU_ASSERT_EQUAL(crypto_hmac(CRYPTO_SHA256, stored, 32, text, strlen(text), signature), 0);
    for (int i = 0; i < 32; i++)
        key[i] ^= signature[i];

    buf_put(last, plain, strlen(plain));
    buf_put(last, ",p=", 3);
    base64_encode(last, key, 32);
}

/** Runs a SCRAM exchange. Returns the last response, or NULL if it is being delayed. */
static const struct sasl_authenticate_response *
exchange(const char *user, const uint8_t *with)
{
    char first[100], challenge[300] = "";
    struct buf last;
    snprintf(first, sizeof first, "n,,n=%s,r=fyko", user);
    const struct sasl_authenticate_response *a = authenticate(first, strlen(first));
    CU_ASSERT_PTR_NOT_NULL_FATAL(a);
    CU_ASSERT_EQUAL_FATAL(a->error_code, 0);
    CU_ASSERT_FATAL(a->auth_bytes.len < (int)sizeof challenge);
    memcpy(challenge, a->auth_bytes.data, (size_t)a->auth_bytes.len);

    buf_init(&last);
    prove(first + 3, challenge, with, &last);
    a = authenticate((const char *)last.data, last.length);
    buf_fini(&last);
    return a;
}

static int
send_metadata(void)
{
    struct metadata_request metadata = {.topics_count = -1};
    return api_fixture_send(&f, 1, API_METADATA, 9, &metadata);
}

static void
test_login_succeeds(void)
{
    set_up(false);
    CU_ASSERT_EQUAL(send_metadata(), -BUS_ERR_ILLEGAL_SASL_STATE);

    const struct sasl_handshake_response *h = handshake(1, "SCRAM-SHA-256");
    CU_ASSERT_EQUAL(h->error_code, 0);
    CU_ASSERT_EQUAL_FATAL(h->mechanisms_count, 2);
    CU_ASSERT_STRING_EQUAL(h->mechanisms[0], "SCRAM-SHA-256");
    CU_ASSERT_EQUAL(send_metadata(), -BUS_ERR_ILLEGAL_SASL_STATE);

    const struct sasl_authenticate_response *a = exchange("anna", salted);
    CU_ASSERT_PTR_NOT_NULL_FATAL(a);
    CU_ASSERT_EQUAL(a->error_code, 0);
    CU_ASSERT_EQUAL(a->session_lifetime_ms, 0);
    CU_ASSERT_EQUAL(memcmp(a->auth_bytes.data, "v=", 2), 0);
    CU_ASSERT_STRING_EQUAL(f.clients[1].session.principal, "User:anna");

    CU_ASSERT_EQUAL(send_metadata(), API_RESPONDED);
    CU_ASSERT_FALSE(f.clients[1].response.close);
    api_fixture_fini(&f);
}

/** A failure is reported after a delay, and closes the connection. */
static void
test_login_fails(void)
{
    static const uint8_t guess[32] = {1};
    for (int known = 0; known <= 1; known++) {
        set_up(false);
        CU_ASSERT_EQUAL(handshake(1, "SCRAM-SHA-256")->error_code, 0);
        CU_ASSERT_PTR_NULL(exchange(known ? "anna" : "nobody", guess));

        int before = f.clients[1].response_count;
        api_fixture_advance(&f, 99);
        CU_ASSERT_EQUAL(f.clients[1].response_count, before);
        api_fixture_advance(&f, 1);
        CU_ASSERT_EQUAL_FATAL(f.clients[1].response_count, before + 1);

        const struct sasl_authenticate_response *a = api_fixture_response(&f, 1);
        CU_ASSERT_EQUAL(a->error_code, BUS_ERR_SASL_AUTHENTICATION_FAILED);
        CU_ASSERT_PTR_NOT_NULL(strstr(a->error_message, "invalid credentials"));
        CU_ASSERT(f.clients[1].response.close);
        CU_ASSERT_FALSE(f.clients[1].session.authenticated);
        api_fixture_fini(&f);
    }
}

static void
test_handshakes(void)
{
    set_up(false);
    const struct sasl_handshake_response *h = handshake(1, "PLAIN");
    CU_ASSERT_EQUAL(h->error_code, BUS_ERR_UNSUPPORTED_SASL_MECHANISM);
    CU_ASSERT_EQUAL(h->mechanisms_count, 2);
    CU_ASSERT(f.clients[1].response.close);
    api_fixture_fini(&f);

    /* A listener without SASL. */
    set_up(false);
    listener.sasl = false;
    f.clients[1].session.authenticated = true;
    h = handshake(0, "PLAIN");
    CU_ASSERT_EQUAL(h->error_code, BUS_ERR_ILLEGAL_SASL_STATE);
    CU_ASSERT_FALSE(f.clients[1].response.close);
    CU_ASSERT_EQUAL(send_metadata(), API_RESPONDED);
    api_fixture_fini(&f);

    /* A token without a handshake. */
    set_up(false);
    CU_ASSERT_PTR_NULL(authenticate("x", 1));
    api_fixture_advance(&f, 100);
    const struct sasl_authenticate_response *a = api_fixture_response(&f, 1);
    CU_ASSERT_EQUAL(a->error_code, BUS_ERR_ILLEGAL_SASL_STATE);
    CU_ASSERT(f.clients[1].response.close);
    api_fixture_fini(&f);
}

static void
test_no_login(void)
{
    static const char token[5000] = {0};
    set_up(false);
    listener.sasl = false;
    CU_ASSERT_EQUAL(authenticate(token, sizeof token)->error_code, BUS_ERR_ILLEGAL_SASL_STATE);

    f.clients[1].session.listener = NULL;
    f.clients[1].session.address = "";
    /* Exceed the limit on failed logins; these requests must not count as such. */
    for (int i = 0; i < 30; i++)
        CU_ASSERT_EQUAL(authenticate(token, sizeof token)->error_code, BUS_ERR_ILLEGAL_SASL_STATE);
    api_fixture_fini(&f);
}

static void
test_plain(void)
{
    enum { NETWORK, TLS, LOOPBACK, TRUSTED_NETWORK };
    for (int kind = NETWORK; kind <= TRUSTED_NETWORK; kind++) {
        bool is_offered = kind != NETWORK;
        set_up(kind == TLS);
        listener.loopback = kind == LOOPBACK;
        if (kind == TRUSTED_NETWORK)
            CU_ASSERT_EQUAL(
                settings_set_named(&f.static_settings, "allow.anonymous.remote", "true"), 0);
        set_broker("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256");

        const struct sasl_handshake_response *h = handshake(1, "PLAIN");
        CU_ASSERT_EQUAL(h->error_code, is_offered ? 0 : BUS_ERR_UNSUPPORTED_SASL_MECHANISM);
        CU_ASSERT_EQUAL(h->mechanisms_count, 1 + is_offered);
        if (is_offered) {
            CU_ASSERT_EQUAL(authenticate("\0anna\0pencil", 12)->error_code, 0);
            CU_ASSERT_STRING_EQUAL(f.clients[1].session.principal, "User:anna");
        }
        api_fixture_fini(&f);
    }
}

static void
hold(void *context)
{
    pthread_barrier_wait(context);
}

/** Verification is slow, so it runs on the auth worker, which copes with a cancelled request. */
static void
test_auth_worker(void)
{
    pthread_barrier_t over;
    CU_ASSERT_EQUAL_FATAL(pthread_barrier_init(&over, NULL, 2), 0);
    api_fixture_init_threads(&f);
    configure_sasl(true);
    set_broker("sasl.enabled.mechanisms", "PLAIN");

    for (int leaves = 1; leaves >= 0; leaves--) {
        CU_ASSERT_EQUAL_FATAL(worker_post(f.flusher, hold, &over), 0);
        CU_ASSERT_EQUAL(handshake(1, "PLAIN")->error_code, 0);
        f.clients[1].response_count = 0;
        CU_ASSERT_PTR_NULL(authenticate("\0anna\0pencil", 12));
        if (leaves)
            api_session_closed(f.api, &f.clients[1].session);
        CU_ASSERT_FALSE(f.clients[1].session.authenticated);
        pthread_barrier_wait(&over);
    }

    api_fixture_await(&f, 1);
    const struct sasl_authenticate_response *a = api_fixture_response(&f, 1);
    CU_ASSERT_EQUAL(a->error_code, 0);
    CU_ASSERT_STRING_EQUAL(f.clients[1].session.principal, "User:anna");

    api_fixture_fini(&f);
    pthread_barrier_destroy(&over);
}

/** After many failures, the next login from the same network is delayed. */
static void
test_guesses(void)
{
    set_up(true);
    set_broker("sasl.enabled.mechanisms", "PLAIN");
    set_broker("failed.logins.per.minute", "3");
    struct sasl_handshake_request request = {"PLAIN"};

    for (int i = 0; i < 4; i++) {
        CU_ASSERT_EQUAL(api_fixture_send(&f, 1, API_SASL_HANDSHAKE, 1, &request), API_RESPONDED);
        CU_ASSERT_PTR_NULL(authenticate("\0anna\0pen", 9));
        api_session_closed(f.api, &f.clients[1].session);
    }

    f.clients[1].response_count = 0;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 1, API_SASL_HANDSHAKE, 1, &request), API_PARKED);
    api_fixture_advance(&f, 4999);
    CU_ASSERT_EQUAL(f.clients[1].response_count, 0);
    api_fixture_advance(&f, 1);
    CU_ASSERT_EQUAL_FATAL(f.clients[1].response_count, 1);
    CU_ASSERT_EQUAL(authenticate("\0anna\0pencil", 12)->error_code, 0);

    /* Other networks are unaffected. */
    api_session_closed(f.api, &f.clients[1].session);
    f.clients[1].session.authenticated = false;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 1, API_SASL_HANDSHAKE, 1, &request), API_RESPONDED);
    CU_ASSERT_PTR_NULL(authenticate("\0anna\0pen", 9));
    api_session_closed(f.api, &f.clients[1].session);
    f.clients[1].session.network++;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 1, API_SASL_HANDSHAKE, 1, &request), API_RESPONDED);
    api_fixture_fini(&f);
}

/** After SaslHandshake version 0, tokens have no header. */
static void
test_raw(void)
{
    set_up(true);
    set_broker("sasl.enabled.mechanisms", "PLAIN");
    struct session *session = &f.clients[1].session;
    CU_ASSERT_EQUAL(handshake(0, "PLAIN")->error_code, 0);

    int before = f.clients[1].response_count;
    CU_ASSERT_EQUAL(
        api_dispatch(f.api, session, (const uint8_t *)"\0anna\0pencil", 12), API_RESPONDED);
    CU_ASSERT_EQUAL_FATAL(f.clients[1].response_count, before + 1);
    CU_ASSERT_EQUAL_FATAL(f.clients[1].response.frame.length, 4);
    CU_ASSERT_EQUAL(bytes_get_i32(f.clients[1].response.frame.data), 0);

    CU_ASSERT_EQUAL(send_metadata(), API_RESPONDED);
    CU_ASSERT_PTR_NOT_NULL(api_fixture_response(&f, 1));
    api_fixture_fini(&f);

    /* A wrong password closes the connection after a delay, without a response. */
    set_up(true);
    set_broker("sasl.enabled.mechanisms", "PLAIN");
    CU_ASSERT_EQUAL(handshake(0, "PLAIN")->error_code, 0);

    before = f.clients[1].response_count;
    CU_ASSERT_EQUAL(
        api_dispatch(f.api, &f.clients[1].session, (const uint8_t *)"\0anna\0pen", 9), API_PARKED);
    api_fixture_advance(&f, 100);

    CU_ASSERT_EQUAL(f.clients[1].response_count, before + 1);
    CU_ASSERT_EQUAL(f.clients[1].response.frame.length, 0);
    CU_ASSERT(f.clients[1].response.close);
    api_fixture_fini(&f);
}

static void
test_expires(void)
{
    set_up(false);
    set_broker("connections.max.reauth.ms", "5000");
    CU_ASSERT_EQUAL(handshake(1, "SCRAM-SHA-256")->error_code, 0);
    CU_ASSERT_EQUAL(exchange("anna", salted)->session_lifetime_ms, 5000);

    /* A new login starts the lifetime again. */
    api_fixture_advance(&f, 4000);
    CU_ASSERT_EQUAL(send_metadata(), API_RESPONDED);
    CU_ASSERT_EQUAL(handshake(1, "SCRAM-SHA-256")->error_code, 0);
    CU_ASSERT_EQUAL(exchange("anna", salted)->error_code, 0);

    api_fixture_advance(&f, 4999);
    CU_ASSERT_EQUAL(send_metadata(), API_RESPONDED);
    api_fixture_advance(&f, 1);
    CU_ASSERT_EQUAL(send_metadata(), -BUS_ERR_SASL_AUTHENTICATION_FAILED);
    api_fixture_fini(&f);

    /* Reauthentication is rate-limited. */
    set_up(false);
    CU_ASSERT_EQUAL(handshake(1, "SCRAM-SHA-256")->error_code, 0);
    CU_ASSERT_EQUAL(exchange("anna", salted)->error_code, 0);
    api_fixture_advance(&f, 999);
    CU_ASSERT_EQUAL(handshake(1, "SCRAM-SHA-256")->error_code, BUS_ERR_ILLEGAL_SASL_STATE);
    api_fixture_fini(&f);
}

/** Replaces anna's password, or with NULL deletes it. */
static void
change_password(int client, const uint8_t *with)
{
    struct alter_user_scram_credentials_request_deletion deletion = {"anna", SCRAM_SHA_256};
    struct alter_user_scram_credentials_request_upsertion upsertion = {
        "anna", SCRAM_SHA_256, 4096, {salt, sizeof salt}, {with, 32}};
    struct alter_user_scram_credentials_request request = {.deletions = &deletion,
        .deletions_count = !with,
        .upsertions = &upsertion,
        .upsertions_count = with != NULL};
    const struct alter_user_scram_credentials_response *a =
        api_fixture_call(&f, client, API_ALTER_USER_SCRAM_CREDENTIALS, 0, &request);
    CU_ASSERT_EQUAL_FATAL(a->results[0].error_code, 0);
}

static void
allow_anna(enum acl_resource resource, const char *name)
{
    struct create_acls_request_creation rule = {
        (int8_t)resource, name, ACL_LITERAL, "User:anna", "*", ACL_ALL, ACL_ALLOW};
    const struct create_acls_response *added =
        api_fixture_call(&f, 0, API_CREATE_ACLS, 3, &(struct create_acls_request){&rule, 1});
    CU_ASSERT_EQUAL(added->results[0].error_code, 0);
}

static void
log_in(void)
{
    set_up(false);
    allow_anna(ACL_CLUSTER, ACL_CLUSTER_NAME);
    allow_anna(ACL_TOPIC, "t");
    CU_ASSERT_EQUAL(handshake(1, "SCRAM-SHA-256")->error_code, 0);
    CU_ASSERT_EQUAL(exchange("anna", salted)->error_code, 0);
}

static void
test_password_change(void)
{
    static const uint8_t other[32] = {1};
    for (int client = 0; client <= 1; client++) { /* the user's own request gets its response */
        log_in();
        change_password(client, salted);
        CU_ASSERT_EQUAL(send_metadata(), API_RESPONDED);

        change_password(client, other);
        CU_ASSERT_EQUAL(send_metadata(), -BUS_ERR_SASL_AUTHENTICATION_FAILED);
        api_fixture_fini(&f);
    }

    /* A new user of the same name does not revive the session. */
    log_in();
    change_password(0, NULL);
    change_password(0, other);
    CU_ASSERT_EQUAL(send_metadata(), -BUS_ERR_SASL_AUTHENTICATION_FAILED);
    api_fixture_fini(&f);
}

static void
test_parked_request_of_deleted_user(void)
{
    struct fetch_request_topic_partition p = {
        .current_leader_epoch = -1, .last_fetched_epoch = -1, .partition_max_bytes = 1000};
    struct fetch_request_topic t = {.topic = "t", .partitions = &p, .partitions_count = 1};
    struct fetch_request request = {.replica_id = -1,
        .max_wait_ms = 1000,
        .min_bytes = 1,
        .max_bytes = 1000,
        .topics = &t,
        .topics_count = 1};

    log_in();
    api_fixture_create_topic(&f, "t", 1, NULL);
    CU_ASSERT_EQUAL(api_fixture_send(&f, 1, API_FETCH, 4, &request), API_PARKED);

    change_password(0, NULL);
    api_fixture_advance(&f, 1000);

    CU_ASSERT(f.clients[1].response.close && f.clients[1].response.frame.length == 0);
    api_fixture_fini(&f);
}

/** ACLs match the authenticated name and the client's address. */
static void
test_acls(void)
{
    static const char *const closed[] = {"access.read=user:anna", "access.write=user:bert", NULL};
    set_up(false);
    api_fixture_create_topic(&f, "t", 1, closed);
    allow_anna(ACL_TOPIC, "t");
    CU_ASSERT_EQUAL(handshake(1, "SCRAM-SHA-256")->error_code, 0);
    CU_ASSERT_EQUAL(exchange("anna", salted)->error_code, 0);

    struct list_offsets_request_topic_partition p = {.current_leader_epoch = -1, .timestamp = -1};
    struct list_offsets_request_topic t = {"t", &p, 1};
    struct list_offsets_request request = {.topics = &t, .topics_count = 1};
    const struct list_offsets_response *a = api_fixture_call(&f, 1, API_LIST_OFFSETS, 5, &request);
    CU_ASSERT_EQUAL(a->topics[0].partitions[0].error_code, 0);

    struct create_acls_request_creation rule = {
        ACL_TOPIC, "t", ACL_LITERAL, "User:*", "10.0.0.7", ACL_ALL, ACL_DENY};
    struct create_acls_request rules = {&rule, 1};
    const struct create_acls_response *added = api_fixture_call(&f, 0, API_CREATE_ACLS, 3, &rules);
    CU_ASSERT_EQUAL(added->results[0].error_code, 0);
    a = api_fixture_call(&f, 1, API_LIST_OFFSETS, 5, &request);
    CU_ASSERT_EQUAL(a->topics[0].partitions[0].error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);

    /* With this setting, a SASL user may create topics until ACLs forbid it. */
    CU_ASSERT_EQUAL(
        settings_set_named(&f.static_settings, "allow.everyone.if.no.acl.found", "true"), 0);
    struct create_topics_request_topic topic = {
        .name = "x", .num_partitions = 1, .replication_factor = 1};
    struct create_topics_request create = {.topics = &topic, .topics_count = 1};
    const struct create_topics_response *c = api_fixture_call(&f, 1, API_CREATE_TOPICS, 5, &create);
    CU_ASSERT_EQUAL(c->topics[0].error_code, 0);

    rule.resource_type = ACL_CLUSTER;
    rule.resource_name = ACL_CLUSTER_NAME;
    api_fixture_call(&f, 0, API_CREATE_ACLS, 3, &rules);
    rule.resource_type = ACL_TOPIC;
    rule.resource_name = topic.name = "y";
    api_fixture_call(&f, 0, API_CREATE_ACLS, 3, &rules);
    c = api_fixture_call(&f, 1, API_CREATE_TOPICS, 5, &create);
    CU_ASSERT_EQUAL(c->topics[0].error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"valid credentials authenticate", test_login_succeeds},
    {"invalid credentials fail after a delay and close the connection", test_login_fails},
    {"rejects invalid handshakes", test_handshakes},
    {"rejects tokens on a listener without SASL", test_no_login},
    {"PLAIN requires TLS, a loopback address or a trusted network", test_plain},
    {"passwords are verified on another thread", test_auth_worker},
    {"repeated failures delay further logins", test_guesses},
    {"accepts tokens without headers", test_raw},
    {"a session expires and can reauthenticate", test_expires},
    {"a session ends with its password", test_password_change},
    {"a parked request of a deleted user gets no response", test_parked_request_of_deleted_user},
    {"ACLs and access lists use the authenticated identity", test_acls},
    {NULL, NULL},
};

void
register_api_sasl(void)
{
    unit_register("api_sasl", cases);
}
