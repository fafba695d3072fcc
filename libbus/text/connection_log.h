/* SPDX-License-Identifier: Apache-2.0
 * Words of the log messages about the connection to busd, by which busctl recognizes them.
 */
#ifndef TEXT_CONNECTION_LOG_H
#define TEXT_CONNECTION_LOG_H

#define CONNECTION_LOST_TEXT "lost the connection to busd"
#define CONNECTION_BACK_TEXT "reconnected to busd"
#define CONNECTION_OTHER_BUS_TEXT "leads to another bus" /* after the socket path */

#endif
