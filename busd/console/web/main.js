// SPDX-License-Identifier: Apache-2.0
// The frame around the pages: navigation, the state of the connection, problems, and polling.

import { freeCharts } from "./charts.js";
import { address, empty, h, muted, render } from "./dom.js";
import { entriesPage } from "./entries.js";
import { timeOfDay } from "./format.js";
import { keepPlace } from "./kept.js";
import { isCluster, model, poll } from "./model.js";
import { clientsPage, groupPage, groupsPage, queuesPage } from "./pages.js";
import { overviewPage, topicPage, topicsPage, transactionsPage } from "./pages.js";
import { recordsPage } from "./records.js";

const POLL_MS = 2000;

// The tab and the function of each page. The first page of a tab is its target.
const PAGES = new Map([
  ["", ["Overview", overviewPage]],
  ["topics", ["Topics", topicsPage]],
  ["topic", ["Topics", topicPage]],
  ["entries", ["Topics", entriesPage]],
  ["groups", ["Groups", groupsPage]],
  ["group", ["Groups", groupPage]],
  ["queues", ["Queues", queuesPage]],
  ["queue", ["Queues", groupPage]],
  ["transactions", ["Transactions", transactionsPage]],
  ["clients", ["Clients", clientsPage]],
  ["records", ["Records", recordsPage]],
]);
const TABS = ["", "topics", "groups", "queues", "transactions", "clients", "records"];
const PAGES_WITH_OWN_DATA = ["", "topic", "group", "queue", "transactions", "clients"];

function route() {
  const [, name, query] = location.hash.match(/^#\/(\w*)\??(.*)/) ?? [];
  return { name: PAGES.has(name) ? name : "", parameters: new URLSearchParams(query) };
}

const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}.`;
const notice = (kind, title, text) =>
  h("div.notice", { class: kind }, h("b.name", title), " ", h("span.name", text));

const CLASS_NOTES = {
  application: " This concerns an application, not the bus.",
  loss: " This is a past loss; the command 'health --acknowledge' ends its report.",
};

/** Describes each problem once, with the brokers that report it. */
function problems() {
  const found = new Map();
  for (const broker of model.brokers) {
    for (const problem of broker.problems) {
      if (!found.has(problem.message)) found.set(problem.message, { ...problem, nodes: [] });
      found.get(problem.message).nodes.push(broker.id);
    }
  }

  return [...found.values()].map(({ severity, message, hint, nodes, class: kind }) => {
    const source = ` Reported by broker${nodes.length > 1 ? "s" : ""} ${nodes.join(", ")}.`;
    return notice(severity === "critical" ? "bad" : "warn", sentence(message),
      [`Hint: ${hint}.${CLASS_NOTES[kind] ?? ""}`, isCluster() && muted(source)]);
  });
}

function notices() {
  if (model.needsLogin) {
    const login = h("button.button", { name: "login", onclick: () => location.reload() }, "Log in");
    return notice("bad", `Your login is no longer valid: ${model.error}.`, login);
  }

  if (model.error) {
    const since = model.cluster && `This page shows the state at ${timeOfDay(model.updatedMs)}. `;
    return notice("bad", `No connection: ${model.error}.`, [since, "Trying again…"]);
  }

  const incomplete = ({ id, error }) =>
    isCluster()
      ? notice("warn", `Data of broker ${id} is missing: ${error}.`,
        "The page may lack its clients, and the offsets and groups that it is in charge of.")
      : notice("warn", `Data is missing: ${error}.`, "The page may be incomplete.");
  const silent = model.brokers.filter((broker) => broker.error && broker.has_roles);
  return [problems(), silent.map(incomplete)];
}

function header(currentTab) {
  const tab = (name) => {
    const [title] = PAGES.get(name);
    return h("a", { href: address(name), "aria-current": title === currentTab && "page" }, title);
  };

  const { cluster, error } = model;
  const user = [cluster?.user, isCluster() && ` on broker ${cluster.broker}`];
  return h("header.top",
    h("a.brand", { href: address("") }, h("img", { src: "console/icon.svg", alt: "" }), "shmbus"),
    h("nav", TABS.map(tab)),
    cluster &&
      h("div.status", h("i.dot", { class: error ? "bad" : "good" }),
        h("span.name", error ? "disconnected" : user)));
}

function draw() {
  const { name, parameters } = route();
  const [tab, page] = PAGES.get(name);
  document.title = `${tab} · shmbus`;

  keepPlace(() => render(document.getElementById("console"), [
    header(tab),
    h("div.notices", { role: "status" }, notices()),
    h("main", { key: name, class: model.error ? "stale" : "" },
      model.cluster ? page(parameters) : !model.error && empty("Loading…")),
  ]));
  freeCharts();
}

let timer = null; // null during a poll

async function refresh() {
  clearTimeout(timer);
  timer = null;
  await poll(route().name, route().parameters);

  // Each further request would count as a failed login, which delays those of other users.
  if (!model.needsLogin) timer = setTimeout(refresh, POLL_MS);
  draw();
}

addEventListener("hashchange", () => {
  // The last poll has not fetched the data of such a page, so do not wait for the timer.
  if (timer && PAGES_WITH_OWN_DATA.includes(route().name)) refresh();
  draw();
});
addEventListener("redraw", draw);
addEventListener("visibilitychange", draw);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
draw();
refresh();
