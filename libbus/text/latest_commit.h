/* SPDX-License-Identifier: Apache-2.0
 * The metadata with which a consumer with consume.mode=latest commits its offsets. Such a consumer
 * wants no old records, so busd reports no loss if retention passes those offsets. The mark must be
 * stored with them, because that happens while no consumer is running.
 */
#ifndef TEXT_LATEST_COMMIT_H
#define TEXT_LATEST_COMMIT_H

#define LATEST_COMMIT_METADATA "consume.mode=latest"

#endif
