// SPDX-License-Identifier: Apache-2.0
// busd serves this empty script in place of Chart.js if it was built without that library.
