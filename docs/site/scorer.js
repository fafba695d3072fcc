// SPDX-License-Identifier: Apache-2.0
// Ranks the results of a search. By default, Sphinx ranks a heading in a manual or a design document
// like one in a guide, although a user who searches for "queue" needs the guide first.

var Scorer = {
  // Sphinx's defaults. A heading or a keyword that equals the query scores 100.
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: { 0: 15, 1: 5, 2: -5 },
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,

  score: ([page, , anchor, , score]) => {
    if (/^docs\/[^/]+$/.test(page)) return score * (anchor.startsWith("#index-") ? 4 : 2);
    if (/^(bindings|examples)/.test(page)) return score * 1.5;
    return /^(docs\/design|ARCHITECTURE|CONTRIBUTING|tests)/.test(page) ? score / 2 : score;
  },
};
