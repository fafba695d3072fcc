/* SPDX-License-Identifier: Apache-2.0
 * The interface of a fuzz target. Each decoder has a target, tests/fuzz/fuzz_<name>.c, and a
 * corpus, tests/fuzz/corpus/<name>/.
 */
#ifndef FUZZ_TARGET_H
#define FUZZ_TARGET_H

#include <stddef.h>
#include <stdint.h>

/**
 * Decodes `data` as hostile input, and aborts (MUST) if the result violates the decoder's contract.
 * Borrows `data`, which may be empty. Returns 0. libFuzzer defines the name.
 */
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#endif
