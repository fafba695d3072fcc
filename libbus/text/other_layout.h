/* SPDX-License-Identifier: Apache-2.0
 * The reason that libbus logs when it uses the socket because busd has another version. busctl
 * recognizes that warning by this text.
 */
#ifndef TEXT_OTHER_LAYOUT_H
#define TEXT_OTHER_LAYOUT_H

#define OTHER_LAYOUT_TEXT                                                                          \
    "libbus and busd have different shared memory layouts; upgrade the older of the two"

/* A forwarded socket has the same effect, but is the user's choice, and causes no warning. */
#define FORWARDED_TEXT "the socket is forwarded, as by ssh, and so provides no shared memory"

#endif
