/* SPDX-License-Identifier: Apache-2.0
 * Precedes each source of busd_other_layout, which stands in for a later busd in layout.py.
 */
#ifndef SYSTEM_VERSIONS_OTHER_LAYOUT_H
#define SYSTEM_VERSIONS_OTHER_LAYOUT_H

#include "shm/control.h"

#define SHM_LAYOUT_VERSION (SHM_LAYOUT_VERSION + 1)

#endif
