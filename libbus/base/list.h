/* SPDX-License-Identifier: Apache-2.0
 * Linked lists: utlist.
 *
 * A list is a pointer to its first item, NULL when empty, and never allocates. Use the DL_ macros
 * (fields `prev` and `next`) for queues and for lists from which arbitrary items are removed, and
 * the LL_ macros (field `next`) for stacks. The macros that end in 2 take other field names, for an
 * item that is in several lists. In a DL list, the `prev` of the first item is the last item.
 */
#ifndef BASE_LIST_H
#define BASE_LIST_H

#include <utlist.h>

#endif
