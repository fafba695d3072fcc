/* SPDX-License-Identifier: Apache-2.0
 * Precedes each source of busd_next, which stands in for the next release in the tests of upgrades.
 */
#ifndef SYSTEM_VERSIONS_NEXT_VERSION_H
#define SYSTEM_VERSIONS_NEXT_VERSION_H

#include "metadata/record.h"

#define METADATA_VERSION_NEWEST (METADATA_VERSION_NEWEST + 1)

#endif
