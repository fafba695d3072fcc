/* SPDX-License-Identifier: Apache-2.0
 * Precedes each source of busd_next, which stands in for the next release in the tests of upgrades.
 */
#ifndef SYSTEM_VERSIONS_NEXT_VERSION_H
#define SYSTEM_VERSIONS_NEXT_VERSION_H

#include "base/check.h"
#include "metadata/record.h"

#include <stdlib.h>

#define METADATA_VERSION_NEWEST (METADATA_VERSION_NEWEST + 1)

/* For next_sources.py: the value of each new field, and 1 if the new versions are to be written. */
#define NEW_FIELD 77
#define WRITES_NEW (getenv("SHMBUS_NEW_FORMATS") ? 1 : 0)

#endif
