/* SPDX-License-Identifier: Apache-2.0
 * Tests of SASL: SCRAM with the example of RFC 7677 (and a SHA-512 vector computed by an
 * independent program), PLAIN, and the order of messages.
 */
#include "security/sasl.h"
#include "text/base64.h"

#include "base/err.h"
#include "security/crypto.h"
#include "unit/unit.h"

#include <bus/errors.h>
#include <openssl/err.h>
#include <string.h>

static const char first_256[] = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
static const char nonce_256[] = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
static const char challenge_256[] =
    "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
static const char final_256[] = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,"
                                "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
static const char signature_256[] = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

static const char first_512[] = "n,,n=user,r=mTc7p0nuLB4ZJ4t4";
static const char nonce_512[] = "3rfcNHYJY1ZVvWVs7j";
static const char final_512[] =
    "c=biws,r=mTc7p0nuLB4ZJ4t43rfcNHYJY1ZVvWVs7j,p=z7ZwLeeTq1BleSlUY940eATpNyJebLxYAsj+BeRotZAAda7"
    "jTYBXxLG7P23SuVMZW34n7opUePglMgi++S0j1w==";
static const char signature_512[] = "v=FLFaiejneJk01jCpqoqPzJ5Jpccmhr3XD5vX6J4H1EZscEBmk2e7W9/VmPsM"
                                    "mGpqjPSmHNp7bjLfS2BRS0A82A==";

static const uint8_t secret[SCRAM_SECRET_BYTES] = {1, 2, 3};

static struct {
    struct user_set users;
    struct sasl sasl;
    struct sasl_context context;
    struct buf out;
} t;

static void
add_user(const char *name, enum scram_mechanism mechanism, const char *salt, const char *password)
{
    struct scram_credential credential = {.mechanism = mechanism, .iterations = 4096};
    uint8_t salted[CRYPTO_BYTES_MAX];
    struct buf bytes;
    buf_init(&bytes);
    CU_ASSERT_EQUAL_FATAL(base64_decode(&bytes, salt, strlen(salt)), 0);
    memcpy(credential.salt, bytes.data, bytes.length);
    credential.salt_bytes = bytes.length;
    buf_fini(&bytes);

    struct crypto_password salting = {
        password, strlen(password), credential.salt, credential.salt_bytes, 4096};
    CU_ASSERT_EQUAL_FATAL(crypto_pbkdf2(scram_hash(mechanism), &salting, salted), 0);
    CU_ASSERT_EQUAL_FATAL(scram_derive_keys(&credential, salted), 0);
    CU_ASSERT_EQUAL_FATAL(scram_check(&credential), 0);

    CU_ASSERT_EQUAL_FATAL(user_set_reserve(&t.users), 0);
    CU_ASSERT_PTR_NULL(user_set_put(&t.users, user_credential_new(name, &credential)));
}

static void
begin(void)
{
    memset(&t, 0, sizeof t);
    add_user("user", SCRAM_SHA_256, "W22ZaJ0SNY7soEsUEjb6gQ==", "pencil");
    add_user("user", SCRAM_SHA_512, "Yin2FuHTt/M0kJWb0t9OI32n2VmOGi3m+JfjOvuDF88=", "pencil");
    add_user("a,b=c", SCRAM_SHA_256, "W22ZaJ0SNY7soEsUEjb6gQ==", "pen");
    t.context = (struct sasl_context){&t.users, secret, nonce_256};
}

static void
end(void)
{
    sasl_fini(&t.sasl);
    user_set_fini(&t.users);
    buf_fini(&t.out);
}

static int
step_bytes(const char *token, size_t n)
{
    buf_clear(&t.out);
    int rc = sasl_step(&t.sasl, &t.context, (const uint8_t *)token, n, &t.out);
    if (rc != SASL_VERIFY)
        return rc;

    rc = sasl_finish_verify(&t.sasl, t.sasl.password, sasl_verify_password(t.sasl.password));
    sasl_password_free(&t.sasl.password);
    return rc;
}

static int
step(const char *token)
{
    return step_bytes(token, strlen(token));
}

static bool
output_is(const char *text)
{
    return t.out.length == strlen(text) && memcmp(t.out.data, text, t.out.length) == 0;
}

static int
handshake(const char *mechanism)
{
    return sasl_handshake(&t.sasl, SASL_ALL, mechanism, false);
}

static void
test_example(void)
{
    begin();

    CU_ASSERT_EQUAL(handshake("SCRAM-SHA-256"), 0);
    CU_ASSERT_EQUAL(step(first_256), SASL_MORE);
    CU_ASSERT(output_is(challenge_256));
    CU_ASSERT_FALSE(t.sasl.authenticated);

    CU_ASSERT_EQUAL(step(final_256), SASL_DONE);
    CU_ASSERT(output_is(signature_256));
    CU_ASSERT(t.sasl.authenticated);
    CU_ASSERT_STRING_EQUAL(t.sasl.user, "user");

    /* Reauthentication requires the same mechanism and the same user. */
    CU_ASSERT_EQUAL(handshake("SCRAM-SHA-512"), -BUS_ERR_ILLEGAL_SASL_STATE);
    CU_ASSERT_EQUAL(handshake("SCRAM-SHA-256"), 0);
    CU_ASSERT_EQUAL(step(first_256), SASL_MORE);
    CU_ASSERT_EQUAL(step(final_256), SASL_DONE);
    end();
}

static void
test_example_512(void)
{
    begin();
    t.context.nonce = nonce_512;
    CU_ASSERT_EQUAL(handshake("SCRAM-SHA-512"), 0);
    CU_ASSERT_EQUAL(step(first_512), SASL_MORE);
    CU_ASSERT_EQUAL(step(final_512), SASL_DONE);
    CU_ASSERT(output_is(signature_512));
    end();
}

/** Runs a complete exchange with these two client messages. */
static int
exchange(const char *first, const char *last)
{
    begin();
    CU_ASSERT_EQUAL_FATAL(handshake("SCRAM-SHA-256"), 0);

    int rc = step(first);
    if (rc == SASL_MORE)
        rc = step(last);

    CU_ASSERT(rc == 0 || !t.sasl.authenticated);
    CU_ASSERT(rc == 0 || t.sasl.state == SASL_FAILED);
    if (rc < 0)
        CU_ASSERT_EQUAL(step(last), -BUS_ERR_ILLEGAL_SASL_STATE);
    end();
    return rc;
}

static void
test_invalid_messages(void)
{
    static const int wrong = -BUS_ERR_SASL_AUTHENTICATION_FAILED;
    static const char head[] = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    char text[300];
    CU_ASSERT_EQUAL(exchange(first_256, final_256), 0);

    /* Proofs that are wrong in the last bits, too short, too long, not Base64, or missing. */
    static const char *const proofs[] = {"p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVU=",
        "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndQ==",
        "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQA",
        "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7!ndVQ=", "p=", "", "x=AAAA"};
    for (size_t i = 0; i < sizeof proofs / sizeof proofs[0]; i++) {
        snprintf(text, sizeof text, "%s,%s", head, proofs[i]);
        CU_ASSERT_EQUAL(exchange(first_256, text), wrong);
    }

    /* A wrong nonce, a wrong header, and a wrong attribute order. */
    static const char *const lasts[] = {
        "c=biws,r=rOprNGfwEbeRWgbNEkqO,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        "c=eSws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,"
        "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,c=biws,"
        "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=", ",p=AA==", "", "c="};
    for (size_t i = 0; i < sizeof lasts / sizeof lasts[0]; i++)
        CU_ASSERT_EQUAL(exchange(first_256, lasts[i]), wrong);

    static const char *const firsts[] = {"", "n", "n,", "n,,", "n,,n=user",
        "n,,n=user,r=", "n,,r=abc,n=user", "p=tls-unique,,n=user,r=abc", "n,,m=x,n=user,r=abc",
        "n,,n=,r=abc", "n,,n=us=er,r=abc", "n,,n=us=2cer,r=abc", "n,,n=user=,r=abc",
        "n,,n=user,r=a b", "n,a=other,n=user,r=abc", "n,a=,n=user,r=abc", "n,a=user",
        "x,,n=user,r=abc"};
    for (size_t i = 0; i < sizeof firsts / sizeof firsts[0]; i++) {
        begin();
        CU_ASSERT_EQUAL(handshake("SCRAM-SHA-256"), 0);
        CU_ASSERT_EQUAL(step(firsts[i]), wrong);
        CU_ASSERT_EQUAL(t.sasl.state, SASL_FAILED);
        CU_ASSERT_FALSE(t.sasl.authenticated);
        CU_ASSERT_EQUAL(step(final_256), -BUS_ERR_ILLEGAL_SASL_STATE);
        end();
    }
}

/** Changing any byte of the final message, or truncating either message, fails the exchange. */
static void
test_corruption(void)
{
    char text[sizeof final_256];
    for (size_t i = 0; i < sizeof final_256 - 1; i++) {
        memcpy(text, final_256, sizeof text);
        text[i] ^= 1;
        CU_ASSERT(exchange(first_256, text) < 0);

        memcpy(text, final_256, sizeof text);
        text[i] = '\0';
        CU_ASSERT(exchange(first_256, text) < 0);
    }

    for (size_t i = 0; i < sizeof first_256 - 1; i++) {
        memcpy(text, first_256, sizeof first_256);
        text[i] = '\0';
        CU_ASSERT(exchange(text, final_256) < 0);
    }
}

/** librdkafka before 2.6.1 sends its nonce twice. Other nonces fail even if correctly signed. */
static void
test_nonces(void)
{
    CU_ASSERT_EQUAL(exchange(first_256,
                        "c=biws,r=rOprNGfwEbeRWgbNEkqOrOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)"
                        "hNlF$k0,p=1Y75+q7XaCGJj/r6vyQWwoNxSzV5ksS8xhp5Lqyriec="),
        0);

    static const char *const others[] = {
        "c=biws,r=xxxxxxxxxxxxxxxxxxxxrOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=D5/"
        "yDWypKZZm5PtUX5Sp2liYskLPrXxTbd5REtAnAsQ=",
        "c=biws,r=rOprNGfwEbeRWgbNEkqOrOprNGfwEbeRWgbNEkqOrOprNGfwEbeRWgbNEkqO%"
        "hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=4EpKIrw4Ag40JVwq2/qNwfdcyGKlY0pjt2aLjlNtUbg=",
        "c=biws,r=%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=DDs6EleEU2fQG3UinzT3Cz/6xFftfZLYMjtah5w9aJA=",
        "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,"
        "p=popbFli63PTbY6QjosDhBtvcjjcIuNjpqHKXzYqfK30="};
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++)
        CU_ASSERT_EQUAL(exchange(first_256, others[i]), -BUS_ERR_SASL_AUTHENTICATION_FAILED);
}

static void
test_lengths(void)
{
    static char long_token[SASL_TOKEN_BYTES_MAX + 2];
    memset(long_token, 'x', sizeof long_token);
    memcpy(long_token, "n,,n=", 5);

    begin();
    CU_ASSERT_EQUAL(handshake("SCRAM-SHA-256"), 0);
    CU_ASSERT_EQUAL(
        step_bytes(long_token, SASL_TOKEN_BYTES_MAX + 1), -BUS_ERR_SASL_AUTHENTICATION_FAILED);
    end();

    /* A 255-byte name is merely unknown; a 256-byte name is malformed. */
    for (size_t n = USER_NAME_BYTES_MAX; n <= USER_NAME_BYTES_MAX + 1; n++) {
        memset(long_token + 5, 'x', n);
        memcpy(long_token + 5 + n, ",r=abc", 7);
        begin();
        CU_ASSERT_EQUAL(handshake("SCRAM-SHA-256"), 0);
        CU_ASSERT_EQUAL(step(long_token),
            n == USER_NAME_BYTES_MAX ? (int)SASL_MORE : -BUS_ERR_SASL_AUTHENTICATION_FAILED);
        end();
    }
}

/** Stores the challenge for `first` in `text`, then sends an invalid proof. */
static void
challenge(const char *mechanism, const char *first, char text[200])
{
    sasl_fini(&t.sasl);
    t.sasl = (struct sasl){0};

    CU_ASSERT_EQUAL(handshake(mechanism), 0);
    CU_ASSERT_EQUAL(step(first), SASL_MORE);
    CU_ASSERT_FATAL(t.out.length < 200);
    memset(text, 0, 200);
    memcpy(text, t.out.data, t.out.length);
    CU_ASSERT_EQUAL(step(final_256), -BUS_ERR_SASL_AUTHENTICATION_FAILED);
}

/** An unknown user gets a salt that is stable, unique to the name, and resembles real salts. */
static void
test_unknown(void)
{
    char known[200], one[200], again[200], other[200];
    begin();

    challenge("SCRAM-SHA-256", "n,,n=user,r=abc", known);
    challenge("SCRAM-SHA-256", "n,,n=who,r=abc", one);
    challenge("SCRAM-SHA-256", "n,,n=who,r=abc", again);
    challenge("SCRAM-SHA-256", "n,,n=whose,r=abc", other);

    CU_ASSERT_STRING_EQUAL(one, again);
    CU_ASSERT_STRING_NOT_EQUAL(one, other);
    CU_ASSERT_EQUAL(strlen(one), strlen(known));
    CU_ASSERT_STRING_EQUAL(strstr(one, ",i="), strstr(known, ",i="));

    /* Without any user to imitate, the challenge has the default number of iterations. */
    user_set_fini(&t.users);
    challenge("SCRAM-SHA-256", "n,,n=who,r=abc", one);
    CU_ASSERT_STRING_EQUAL(strstr(one, ",i="), ",i=8192");
    end();
}

/** Gets the salt of an unknown user, which must consist of base-36 digits. Returns its length. */
static size_t
text_salt(const char *first, char salt[40])
{
    char text[200];
    struct buf bytes;
    challenge("SCRAM-SHA-256", first, text);

    char *from = strstr(text, ",s=");
    CU_ASSERT_PTR_NOT_NULL_FATAL(from);
    from += 3;
    buf_init(&bytes);
    CU_ASSERT_EQUAL_FATAL(base64_decode(&bytes, from, strcspn(from, ",")), 0);
    CU_ASSERT_FATAL(bytes.length < 40);
    memset(salt, 0, 40);
    memcpy(salt, bytes.data, bytes.length);
    buf_fini(&bytes);

    CU_ASSERT_EQUAL(strspn(salt, "0123456789abcdefghijklmnopqrstuvwxyz"), strlen(salt));
    return strlen(salt);
}

/** Kafka's tools use a 130-bit number as the salt: 26 base-36 digits starting with 1, or fewer. */
static void
test_unknown_with_text(void)
{
    int longest = 0, shorter = 0;
    begin();
    user_set_fini(&t.users);
    add_user("user", SCRAM_SHA_256, "MWFiY2RlZmdoaWprbG1ub3BxcnN0dXZ3eHk=", "pencil");

    for (char name = 'a'; name <= 'z'; name++) {
        char first[] = "n,,n=?,r=abc", salt[40];
        first[5] = name;
        size_t n = text_salt(first, salt);
        CU_ASSERT(n >= 20 && n <= 26);
        CU_ASSERT(n < 26 || salt[0] == '1');
        longest += n == 26;
        shorter += n == 25;
    }

    CU_ASSERT(longest > 2 && shorter > 2);
    end();
}

static void
test_names(void)
{
    begin();
    CU_ASSERT_EQUAL(handshake("SCRAM-SHA-256"), 0);
    CU_ASSERT_EQUAL(step("y,a=a=2Cb=3Dc,n=a=2Cb=3Dc,r=abc"), SASL_MORE);
    CU_ASSERT_STRING_EQUAL(t.sasl.scram.user, "a,b=c");
    CU_ASSERT(t.sasl.scram.known);
    end();
}

static int
plain(const char *token, size_t n)
{
    sasl_fini(&t.sasl);
    t.sasl = (struct sasl){0};
    CU_ASSERT_EQUAL_FATAL(handshake("PLAIN"), 0);
    int rc = step_bytes(token, n);
    CU_ASSERT_EQUAL(t.sasl.authenticated, rc == 0);
    CU_ASSERT_EQUAL(t.out.length, 0);
    return rc;
}

#define PLAIN_OF(text) plain(text, sizeof text - 1)

static void
test_plain(void)
{
    static const int wrong = -BUS_ERR_SASL_AUTHENTICATION_FAILED;
    begin();
    CU_ASSERT_EQUAL(PLAIN_OF("\0user\0pencil"), SASL_DONE);
    CU_ASSERT_STRING_EQUAL(t.sasl.user, "user");
    CU_ASSERT_EQUAL(PLAIN_OF("user\0user\0pencil"), SASL_DONE);

    CU_ASSERT_EQUAL(PLAIN_OF("other\0user\0pencil"), wrong);
    CU_ASSERT_EQUAL(PLAIN_OF("\0user\0pencils"), wrong);
    CU_ASSERT_EQUAL(PLAIN_OF("\0user\0penci"), wrong);
    CU_ASSERT_EQUAL(PLAIN_OF("\0user\0"), wrong);
    CU_ASSERT_EQUAL(PLAIN_OF("\0user\0pencil\0"), wrong);
    CU_ASSERT_EQUAL(PLAIN_OF("\0user"), wrong);
    CU_ASSERT_EQUAL(PLAIN_OF("\0nobody\0pencil"), wrong);
    CU_ASSERT_EQUAL(PLAIN_OF("\0\0pencil"), wrong);
    CU_ASSERT_EQUAL(PLAIN_OF(""), wrong);
    end();
}

static void
test_order(void)
{
    begin();
    CU_ASSERT_EQUAL(step(first_256), -BUS_ERR_ILLEGAL_SASL_STATE);
    end();

    begin();
    CU_ASSERT_EQUAL(handshake("GSSAPI"), -BUS_ERR_UNSUPPORTED_SASL_MECHANISM);
    CU_ASSERT_EQUAL(handshake(NULL), -BUS_ERR_UNSUPPORTED_SASL_MECHANISM);
    CU_ASSERT_EQUAL(sasl_handshake(&t.sasl, SASL_ALL & ~(unsigned)SASL_PLAIN, "PLAIN", false),
        -BUS_ERR_UNSUPPORTED_SASL_MECHANISM);
    CU_ASSERT_EQUAL(handshake("SCRAM-SHA-256"), 0);
    CU_ASSERT_EQUAL(handshake("SCRAM-SHA-256"), -BUS_ERR_ILLEGAL_SASL_STATE);
    end();

    /* Reauthentication cannot change the user. */
    begin();
    CU_ASSERT_EQUAL(handshake("PLAIN"), 0);
    CU_ASSERT_EQUAL(step_bytes("\0user\0pencil", 12), SASL_DONE);
    CU_ASSERT_EQUAL(handshake("PLAIN"), 0);
    CU_ASSERT_EQUAL(step_bytes("\0a,b=c\0pen", 10), -BUS_ERR_SASL_AUTHENTICATION_FAILED);
    CU_ASSERT_STRING_EQUAL(t.sasl.user, "user");
    end();
}

static void
test_base64(void)
{
    static const char *const good[] = {"", "AA==", "AAA=", "AAAA", "/+9z", "AAECAwQ="};
    static const char *const bad[] = {"A", "AA", "AAA", "A===", "====", "AB==", "AAB=", "AA=A",
        "AA\n=", "AA==AAAA", "A-_A", "AAA==", "AAAA "};
    struct buf bytes, text;
    buf_init(&bytes);
    buf_init(&text);

    for (size_t i = 0; i < sizeof good / sizeof good[0]; i++) {
        buf_clear(&bytes);
        buf_clear(&text);
        CU_ASSERT_EQUAL(base64_decode(&bytes, good[i], strlen(good[i])), 0);
        base64_encode(&text, bytes.data, bytes.length);
        CU_ASSERT_EQUAL_FATAL(text.length, strlen(good[i]));
        CU_ASSERT(text.length == 0 || memcmp(text.data, good[i], text.length) == 0);
    }

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++)
        CU_ASSERT_EQUAL(base64_decode(&bytes, bad[i], strlen(bad[i])), -BUS_ERR_INVALID_REQUEST);

    buf_fini(&bytes);
    buf_fini(&text);
}

static void
test_credentials(void)
{
    struct scram_credential c = {.mechanism = SCRAM_SHA_256, .iterations = 4096, .salt_bytes = 1};
    CU_ASSERT_EQUAL(scram_check(&c), 0);

    c.iterations = SCRAM_ITERATIONS_MAX;
    CU_ASSERT_EQUAL(scram_check(&c), 0);
    c.iterations++;
    CU_ASSERT_EQUAL(scram_check(&c), -BUS_ERR_UNACCEPTABLE_CREDENTIAL);
    c.iterations = 4095;
    CU_ASSERT_EQUAL(scram_check(&c), -BUS_ERR_UNACCEPTABLE_CREDENTIAL);

    c.iterations = 4096;
    c.salt_bytes = 0;
    CU_ASSERT_EQUAL(scram_check(&c), -BUS_ERR_UNACCEPTABLE_CREDENTIAL);
    c.salt_bytes = 255;
    CU_ASSERT_EQUAL(scram_check(&c), 0);

    c.mechanism = (enum scram_mechanism)3;
    CU_ASSERT_EQUAL(scram_check(&c), -BUS_ERR_UNSUPPORTED_SASL_MECHANISM);

    CU_ASSERT_EQUAL(user_check_name(""), -BUS_ERR_UNACCEPTABLE_CREDENTIAL);
    CU_ASSERT_EQUAL(user_check_name(NULL), -BUS_ERR_UNACCEPTABLE_CREDENTIAL);
    CU_ASSERT_EQUAL(user_check_name("x"), 0);
}

static void
test_libcrypto_failure(void)
{
    static const uint8_t salt[16];
    const struct crypto_password password = {
        .text = "pencil", .bytes = 6, .salt = salt, .salt_bytes = sizeof salt, .iterations = 0};
    uint8_t key[CRYPTO_BYTES_MAX];

    CU_ASSERT_EQUAL(crypto_pbkdf2(CRYPTO_SHA256, &password, key), -BUS_ERR_SYSTEM);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "libcrypto: PBKDF2: "));
    ERR_clear_error();
}

static const struct unit_case cases[] = {
    {"SCRAM-SHA-256 matches RFC 7677 and allows reauthentication", test_example},
    {"SCRAM-SHA-512", test_example_512},
    {"invalid proofs and malformed messages are rejected", test_invalid_messages},
    {"corrupt or truncated messages never authenticate", test_corruption},
    {"the doubled nonce of older librdkafka versions is accepted", test_nonces},
    {"overlong tokens and names are rejected", test_lengths},
    {"unknown users are indistinguishable from known ones", test_unknown},
    {"mock salts imitate those created by Kafka's tools", test_unknown_with_text},
    {"names may contain commas and equals signs", test_names},
    {"PLAIN", test_plain},
    {"messages out of order are rejected", test_order},
    {"only canonical Base64 is accepted", test_base64},
    {"credentials are validated", test_credentials},
    {"a failure of libcrypto is reported", test_libcrypto_failure},
    {NULL, NULL},
};

void
register_sasl(void)
{
    unit_register("sasl", cases);
}
