/* SPDX-License-Identifier: Apache-2.0
 * The terminfo check. It has its own file because term.h defines macros such as "lines" and
 * "columns".
 */
#include "busctl/top/screen.h"

#include <ncurses.h>
#include <term.h>
#include <unistd.h>

bool
top_screen_is_supported(void)
{
    int found;
    if (setupterm(NULL, STDOUT_FILENO, &found) != OK)
        return false;
    bool moves = cursor_address != NULL;
    del_curterm(cur_term);
    return moves;
}
