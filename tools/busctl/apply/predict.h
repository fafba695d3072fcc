/* SPDX-License-Identifier: Apache-2.0
 * A dry run has busd validate each change. But it creates nothing, so busd cannot see how a section
 * conflicts with a topic that another section would create. These checks find that in the files.
 */
#ifndef BUSCTL_APPLY_PREDICT_H
#define BUSCTL_APPLY_PREDICT_H

struct apply_run;
struct section;

/** Fails if busd would take a topic of the current section for that of another one. */
[[nodiscard]] int predict_name_collision(const struct apply_run *run);

/** Fails if the topic that `section` would create is compacted, and so unfit for jobs. Blocks. */
[[nodiscard]] int predict_compacted_jobs(
    const struct apply_run *run, const struct section *section);

#endif
