/* SPDX-License-Identifier: Apache-2.0
 * Fuzz target for the request handlers: several sessions send well-formed but arbitrary requests to
 * a complete API layer with its own data directory. Each response must be one valid message of the
 * requested version, and a well-behaved client must still be served at the end.
 *
 * Each request in the input is one byte that selects the sender and any mangling, one byte for the
 * API, one for the version, and then the contents (see request_maker.h).
 */
#include "api/security/sasl.h"
#include "base/check.h"
#include "base/err.h"
#include "fuzz/request_fixture.h"
#include "fuzz/request_maker.h"
#include "fuzz/target.h"
#include "protocol/frame.h"
#include "protocol/wire.h"
#include "security/scram.h"

#include <stdio.h>
#include <string.h>

enum {
    REQUESTS_MAX = 12,
    ARENA_BYTES_MAX = 4 << 20,
    CORRELATION = 4711,
    STEP_MS = 700,
    STEPS_MAX = 100,
    MANGLED = 32, /* requests out of 256 that are corrupted */
};

struct fuzzer {
    struct fuzz_fixture fixture;
    struct request_maker maker;
    struct arena arena; /* for the request and the response */
};

/* ---- responses ------------------------------------------------------------------------------- */

/** Remembers ids from a response, so that later requests reach deeper code. */
static void
learn(struct fuzzer *f, int16_t key, const void *response)
{
    struct request_maker *maker = &f->maker;
    if (key == API_JOIN_GROUP) {
        const struct join_group_response *joined = response;
        if (joined->member_id[0] != '\0')
            snprintf(maker->member_id, sizeof maker->member_id, "%s", joined->member_id);
        if (joined->error_code == 0)
            maker->generation = joined->generation_id;
    } else if (key == API_CONSUMER_GROUP_HEARTBEAT) {
        const struct consumer_group_heartbeat_response *answer = response;
        if (answer->error_code == 0) {
            snprintf(maker->member_id, sizeof maker->member_id, "%s", answer->member_id);
            maker->generation = answer->member_epoch;
        }
    } else if (key == API_INIT_PRODUCER_ID) {
        const struct init_producer_id_response *assigned = response;
        if (assigned->error_code == 0) {
            maker->producer_id = assigned->producer_id;
            maker->producer_epoch = assigned->producer_epoch;
        }
    }
}

static void *
check_response(
    struct fuzzer *f, struct fuzz_session *session, const struct api_info *api, int16_t version)
{
    size_t n;
    int32_t correlation;
    MUST(session->responses == 1);
    const uint8_t *bytes = fuzz_fixture_response(session, &n);
    if (!bytes)
        return NULL;

    /* Only an unsupported ApiVersions gets a version 0 response, and we send none. */
    int at = response_header_decode(api, version, bytes, n, &correlation);
    MUST(at > 0 && correlation == CORRELATION);

    void *response = arena_alloc(&f->arena, api->response->size);
    MUST(response);
    int rc = wire_decode(api->response, version, bytes + at, n - (size_t)at, response, &f->arena);
    MUST(rc == 0 || rc == -BUS_ERR_NO_MEMORY);
    if (rc < 0)
        return NULL;

    learn(f, api->key, response);
    return response;
}

/* ---- requests ------------------------------------------------------------------------------- */

static void
encode(struct fuzzer *f, const struct api_info *api, int16_t version, const void *request,
    struct buf *frame)
{
    const struct request_header header = {.api_key = api->key,
        .api_version = version,
        .correlation_id = CORRELATION,
        .client_id = "fuzz"};
    (void)f;
    buf_clear(frame);
    request_header_encode(frame, api, &header);
    MUST(wire_encode(api->request, version, request, frame) == 0);
}

/** Changes, removes or adds bytes, mainly to make length fields wrong. */
static void
mangle(struct request_maker *maker, struct buf *frame)
{
    for (unsigned times = 1 + maker_below(maker, 3); times > 0 && frame->length > 0; times--) {
        size_t at = ((size_t)maker_byte(maker) << 8 | maker_byte(maker)) % frame->length;
        frame->data[at] = maker_byte(maker);
    }

    if (maker_below(maker, 4) == 0)
        frame->length -= maker_byte(maker) % (frame->length + 1);
    else if (maker_below(maker, 4) == 0)
        buf_put(frame, "more", 1 + maker_below(maker, 4));
}

/**
 * Waits for the response, and disconnects if it takes very long. The clock advances in steps of
 * under a second, because busd treats a larger jump as a pause that counts against no session.
 */
static void
await_response(struct fuzzer *f, struct fuzz_session *session)
{
    for (int i = 0; i < STEPS_MAX && session->responses == 0; i++)
        fuzz_fixture_advance(&f->fixture, STEP_MS);
    if (session->responses == 0)
        api_session_closed(f->fixture.api, &session->session);
    MUST(!session->session.requests);
}

/** Until it is authenticated, the guest mostly sends the requests allowed in that state. */
static const struct api_info *
choose_api(struct request_maker *maker, const struct session *session)
{
    static const int16_t pre_auth_apis[] = {
        API_SASL_HANDSHAKE, API_SASL_HANDSHAKE, API_SASL_AUTHENTICATE, API_API_VERSIONS};
    if (!session->authenticated && maker_below(maker, 4) != 0)
        return api_find(pre_auth_apis[maker_below(maker, 4)]);
    return &api_table[maker_below(maker, (unsigned)api_table_count)];
}

static int
dispatch(struct fuzzer *f, struct fuzz_session *session, const uint8_t *bytes, size_t n)
{
    session->responses = 0;
    int rc = api_dispatch(f->fixture.api, &session->session, bytes, n);
    MUST(rc >= 0 || (err_text()[0] != '\0' && session->responses == 0));
    MUST(rc != API_RESPONDED || session->responses == 1);
    if (rc < 0 && session == &f->fixture.sessions[FUZZ_GUEST])
        fuzz_fixture_reconnect_guest(&f->fixture);
    return rc;
}

/** Picks the next sender, and first finishes any request that it has in flight. */
static struct fuzz_session *
choose_sender(struct fuzzer *f, uint8_t how)
{
    static const int senders[] = {0, 1, 2, 0, 0, 1, 2, FUZZ_GUEST};
    struct fuzz_session *session = &f->fixture.sessions[senders[how % 8]];
    if (session->session.requests)
        await_response(f, session);
    if (session->response.close && senders[how % 8] == FUZZ_GUEST)
        fuzz_fixture_reconnect_guest(&f->fixture);
    return session;
}

static void
send_one(struct fuzzer *f, struct buf *frame)
{
    struct request_maker *maker = &f->maker;
    uint8_t how = maker_byte(maker);
    struct fuzz_session *session = choose_sender(f, how);

    if (sasl_expects_raw_token(
            &session->session)) { /* after SaslHandshake v0, frames are raw tokens */
        struct bytes token = maker_token(maker);
        dispatch(f, session, token.data, (size_t)token.len);
        return;
    }

    const struct api_info *api = choose_api(maker, &session->session);
    int16_t version =
        (int16_t)(api->min + (int16_t)maker_below(maker, (unsigned)(api->max - api->min + 1)));
    arena_reset(&f->arena);
    void *request = arena_alloc(&f->arena, api->request->size);
    MUST(request);
    maker->version = version;
    maker_fill(maker, api->request, request);
    encode(f, api, version, request, frame);

    bool mangled = how >= 256 - MANGLED;
    if (mangled)
        mangle(maker, frame);

    int rc = dispatch(f, session, frame->data, frame->length);
    /* A transactional producer gets its id only after a write. */
    bool awaits = rc == API_PARKED && api->key == API_INIT_PRODUCER_ID;
    if (awaits)
        await_response(f, session);
    if ((rc == API_RESPONDED || (awaits && session->responses == 1)) && !mangled)
        check_response(f, session, api, version);

    if (how & 64)
        fuzz_fixture_advance(&f->fixture, STEP_MS);
}

/** Sends a valid request and returns the response. */
static void *
send_valid(struct fuzzer *f, int index, int16_t key, int16_t version, const void *request)
{
    struct fuzz_session *session = &f->fixture.sessions[index];
    const struct api_info *api = api_find(key);
    struct buf frame;
    buf_init(&frame);
    if (session->session.requests)
        await_response(f, session);

    session->responses = 0;
    encode(f, api, version, request, &frame);
    MUST(api_dispatch(f->fixture.api, &session->session, frame.data, frame.length) >= 0);
    if (session->responses == 0)
        await_response(f, session);
    buf_fini(&frame);

    return check_response(f, session, api, version);
}

static void
create_topics(struct fuzzer *f)
{
    static struct create_topics_request_topic_config compact = {"cleanup.policy", "compact"};
    static struct create_topics_request_topic topics[] = {
        {.name = "t", .num_partitions = 2, .replication_factor = 1},
        {.name = "compacted",
            .num_partitions = 1,
            .replication_factor = 1,
            .configs = &compact,
            .configs_count = 1},
    };

    const struct create_topics_request request = {.topics = topics, .topics_count = 2};
    const struct create_topics_response *response =
        send_valid(f, 0, API_CREATE_TOPICS, 7, &request);
    MUST(response && response->topics_count == 2 && response->topics[0].error_code == 0);
    f->maker.topic_id = response->topics[0].topic_id;
}

static void
create_user(struct fuzzer *f)
{
    static const uint8_t salt[] = "salt";
    static uint8_t salted[CRYPTO_BYTES_MAX]; /* computed once: slower than most inputs */
    const struct crypto_password password = {"pencil", 6, salt, sizeof salt, SCRAM_ITERATIONS_MIN};
    if (salted[0] == 0)
        MUST(crypto_pbkdf2(CRYPTO_SHA256, &password, salted) == 0);

    struct alter_user_scram_credentials_request_upsertion user = {
        "anna", SCRAM_SHA_256, SCRAM_ITERATIONS_MIN, {salt, sizeof salt}, {salted, 32}};
    const struct alter_user_scram_credentials_request request = {
        .upsertions = &user, .upsertions_count = 1};
    const struct alter_user_scram_credentials_response *response =
        send_valid(f, 0, API_ALTER_USER_SCRAM_CREDENTIALS, 0, &request);
    MUST(response && response->results_count == 1 && response->results[0].error_code == 0);
}

/** A well-behaved client must be served, whatever the others have done. */
static void
check_still_serving(struct fuzzer *f)
{
    const struct metadata_request request = {.topics_count = -1};
    arena_reset(&f->arena);
    const struct metadata_response *response = send_valid(f, 0, API_METADATA, 12, &request);
    MUST(response && response->error_code == 0 && response->brokers_count == 1);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct fuzzer f;
    struct buf frame;
    fuzz_fixture_init(&f.fixture);
    arena_init(&f.arena, ARENA_BYTES_MAX);
    buf_init(&frame);

    f.maker = (struct request_maker){.arena = &f.arena};
    create_topics(&f);
    create_user(&f);

    f.maker.at = data;
    f.maker.end = data + size;
    for (int i = 0; i < REQUESTS_MAX && f.maker.at < f.maker.end; i++)
        send_one(&f, &frame);

    check_still_serving(&f);

    fuzz_fixture_fini(&f.fixture);
    buf_fini(&frame);
    arena_fini(&f.arena);
    return 0;
}
