/* SPDX-License-Identifier: Apache-2.0
 * The unit tests have a pwritev() of their own, to see what an append does in the middle.
 */
#ifndef UNIT_WRITES_H
#define UNIT_WRITES_H

#include <sys/types.h>

/** All zeros: pwritev() works as the C library's. */
struct writes {
    _Atomic int count;  /* of calls */
    int errnum;         /* they fail with it; 0: they work */
    ssize_t missing;    /* this many bytes are missing from what they say they wrote */
    void (*then)(void); /* called when the bytes are in the file; may be NULL */
};

extern struct writes writes;

#endif
