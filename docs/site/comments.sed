# SPDX-License-Identifier: Apache-2.0
# Marks the plain comments of the C headers for Doxygen.

# The comment that opens the file.
1s|.*|/** @file|

# A comment above a field, and one after a field.
s|^( +)/\* |\1/** |
s|([^ ] +)/\* |\1/**< |

# Doxygen would take the name of a header for an HTML tag.
/^#/!s|<bus/[a-z]+\.h>|`&`|g

# A quotation that continues on the next line would split its paragraph.
s|^( \* [^"]*)"([^"]*)$|\1\\"\2|
