/* SPDX-License-Identifier: Apache-2.0
 * The mark on the access lists that `busctl apply` has written. If a section loses its last role,
 * that command must close those lists, but not the ones that an operator has set by hand.
 *
 * The mark is a blank after the last item. Every busd ignores it when it evaluates a list, stores
 * it as the list's spelling, and drops it at any other change. A setting of its own would instead
 * stop the older brokers of a cluster. bus_settings_get() reports the mark as `is_defined`, and
 * removes it from the value, so that a copy of a list has none.
 */
#ifndef TEXT_DEFINED_LIST_H
#define TEXT_DEFINED_LIST_H

#define DEFINED_LIST_MARK " "

#endif
