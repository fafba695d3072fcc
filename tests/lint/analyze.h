/* SPDX-License-Identifier: Apache-2.0
 * Facts for the static analyzer. Only analyze.sh includes this header, before each source.
 *
 * The analyzer reads one source at a time. Without these macros, it would assume that
 * `return err_set(...)` can return 0, and follow paths on which a caller ignores the failure.
 */
#ifndef LINT_ANALYZE_H
#define LINT_ANALYZE_H

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"

/* These are not functions, because the analyzer follows calls only to a limited depth. */
#define RETURNS_NEGATIVE(call)                                                                     \
    ({                                                                                             \
        int result_ = (call);                                                                      \
        MUST(result_ < 0);                                                                         \
        result_;                                                                                   \
    })
#define RETURNS_FIRST_ARGUMENT(function, first, ...)                                               \
    ({                                                                                             \
        int first_ = (first);                                                                      \
        function(first_, __VA_ARGS__);                                                             \
        first_;                                                                                    \
    })

#define err_set(...) RETURNS_NEGATIVE(err_set(__VA_ARGS__))
#define err_sys(...) RETURNS_NEGATIVE(err_sys(__VA_ARGS__))
#define err_no_memory() (err_no_memory(), -BUS_ERR_NO_MEMORY)
#define err_prefix(...) RETURNS_FIRST_ARGUMENT(err_prefix, __VA_ARGS__)
#define err_restore(...) RETURNS_FIRST_ARGUMENT(err_restore, __VA_ARGS__)
#define err_hint(...) RETURNS_FIRST_ARGUMENT(err_hint, __VA_ARGS__)

#ifdef ANALYZE_BUSCTL
#include "busctl/cli/context.h"

#define ctl_fail(...) (ctl_fail(__VA_ARGS__), CTL_FAILED)
#define ctl_fail_bus(...) (ctl_fail_bus(__VA_ARGS__), CTL_FAILED)
#define ctl_no_memory(...) (ctl_no_memory(__VA_ARGS__), CTL_FAILED)
#define ctl_usage(...) (ctl_usage(__VA_ARGS__), CTL_USAGE)
#endif

/*
 * In a hash table, only the first item has no predecessor. The analyzer would otherwise assume that
 * a table still points to its first item after that was deleted and freed.
 */
#undef HASH_DELETE
#define HASH_DELETE(hh, table, item)                                                               \
    do {                                                                                           \
        MUST(table);                                                                               \
        if ((item) == (table))                                                                     \
            MUST(!(item)->hh.prev);                                                                \
        else                                                                                       \
            MUST((item)->hh.prev);                                                                 \
        HASH_DELETE_HH(hh, table, &(item)->hh);                                                    \
    } while (0)

#endif
