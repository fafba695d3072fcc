/* SPDX-License-Identifier: Apache-2.0
 * Loads libcrypto and Snappy at their first call.
 *
 * Few commands need them, but the dynamic loader would relocate both for every command, and the
 * libstdc++ of Snappy too. That is 40% of the time of a `table get`. So this file defines the
 * functions that busctl uses, and the linker omits the libraries. If busctl calls a further
 * function, it is linked with that library again, and a test fails.
 *
 * busd links both libraries, which keeps them in the dependencies of the package and in the bundle.
 */
#ifdef HAVE_CONFIG_H
#include "config.h"
#endif

#include "busctl/cli/context.h"

#include <dlfcn.h>
#include <errno.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <stdatomic.h>
#include <unistd.h>

#ifdef HAVE_SNAPPY
#include <snappy-c.h>
#endif

/**
 * Returns the address of a function, which `cache` keeps. If the library is missing, it ends the
 * process: a caller would take the failure for corrupt data. Thread: any.
 */
static void *
find_function(_Atomic(void *) *cache, const char *library, const char *name)
{
    /* Acquire and release: the two pair with each other, so that the library is initialized. */
    void *function = atomic_load_explicit(cache, memory_order_acquire);
    if (function)
        return function;

    void *handle = dlopen(library, RTLD_NOW);
    function = handle ? dlsym(handle, name) : NULL;
    if (!function) {
        fprintf(stderr, "%s: cannot load a library that this command needs: %s\n",
            program_invocation_short_name, dlerror());
        _exit(CTL_FAILED); /* the handlers of exit() need locks that the caller may hold */
    }

    atomic_store_explicit(cache, function, memory_order_release);
    return function;
}

/* Defines a function that passes its call on. It is hidden, or the library would call it too. */
#define FORWARD(library, type, name, parameters, arguments)                                        \
    __attribute__((visibility("hidden"))) type name parameters                                     \
    {                                                                                              \
        static _Atomic(void *) cache;                                                              \
        return (                                                                                   \
            __extension__(__typeof__(&(name))) find_function(&cache, library, #name))arguments;    \
    }

#define LIBCRYPTO "libcrypto.so." OPENSSL_MSTR(OPENSSL_SHLIB_VERSION)

FORWARD(LIBCRYPTO, const EVP_MD *, EVP_sha256, (void), ())
FORWARD(LIBCRYPTO, const EVP_MD *, EVP_sha512, (void), ())
FORWARD(LIBCRYPTO, int, RAND_bytes, (unsigned char *buf, int num), (buf, num))
FORWARD(LIBCRYPTO, int, PKCS5_PBKDF2_HMAC,
    (const char *pass, int passlen, const unsigned char *salt, int saltlen, int iter,
        const EVP_MD *digest, int keylen, unsigned char *out),
    (pass, passlen, salt, saltlen, iter, digest, keylen, out))

#ifdef HAVE_SNAPPY
#define LIBSNAPPY "libsnappy.so.1"

FORWARD(LIBSNAPPY, size_t, snappy_max_compressed_length, (size_t source_length), (source_length))
FORWARD(LIBSNAPPY, snappy_status, snappy_compress,
    (const char *input, size_t input_length, char *compressed, size_t *compressed_length),
    (input, input_length, compressed, compressed_length))
FORWARD(LIBSNAPPY, snappy_status, snappy_uncompressed_length,
    (const char *compressed, size_t compressed_length, size_t *result),
    (compressed, compressed_length, result))
FORWARD(LIBSNAPPY, snappy_status, snappy_uncompress,
    (const char *compressed, size_t compressed_length, char *uncompressed,
        size_t *uncompressed_length),
    (compressed, compressed_length, uncompressed, uncompressed_length))
#endif
