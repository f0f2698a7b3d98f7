// The list of a topic's open messages, and the actions on them.
import { at, make, number, plural, render, request, span, tag, toast, verbatim } from "./ui.js";
import { closeDialogs, dialog, identity, messageFields, note, path } from "./messages.js";
import { refreshFates, showFates } from "./fates.js";

const pageSize = 20;
const maxPage = 1000;
const maxGrouped = 10000; // dead letters that are read to group them
const maxGroups = 8;
const maxNamed = 3; // messages that a question shows
const unknownErrors = "Some failed messages have no known error, and are left out. The Retrying tab has them.";

// The tabs, and whether a topic can have such messages.
const tabs = [
  ["", "All", () => true], ["ready", "Ready", () => true], ["delayed", "Delayed", (t) => t.settings.tracked],
  ["retrying", "Retrying", (t) => t.settings.tracked], ["leased", "Leased", () => true],
  ["blocked", "Behind a key", (t) => t.settings.ordered], ["dying", "Dying", (t) => t.settings.max_deliveries],
];

// The actions, by route: the right that each needs, and the messages that it is offered for.
const actions = {
  redrive: {
    label: "Redrive", done: "Redrove", right: "redrive", suits: (t) => t.dead_letter_sources,
    text: "A dead letter goes back to the topic that it failed in, and its delivery count begins anew.",
  },
  run: {
    label: "Run now", verb: "Run", done: "Made due:", right: "purge",
    suits: (t, state) => t.settings.tracked && !t.takes_dead_letters && state !== "blocked" && state !== "dying",
    text: "This ends a message's delay or backoff, and puts it first in its partition.",
  },
  "dead-letter": {
    label: "Dead-letter", done: "Dead-lettered", right: "purge", suits: (t, state) => t.settings.max_deliveries && state !== "dying",
    text: "A message goes to the dead-letter topic with its last error, and can be redriven from there.",
  },
  delete: {
    label: "Delete", done: "Deleted", right: "purge", danger: true, suits: () => true,
    text: "A deleted message is never delivered again. This cannot be undone.",
  },
};

let topic = null;
let filter = {}; // the API's parameters, and the error of the chosen group
let searching = new AbortController(); // ends when another list replaces this one

const errorOf = (m) => (m.dead_letter ? m.dead_letter.error ?? "" : m.last_error ?? "");
const withPayload = (m) => ({
  ...m, payload: m.payload_base64 ? Uint8Array.from(atob(m.payload_base64), (c) => c.charCodeAt(0)) : new TextEncoder().encode(m.payload_text),
});

function button(label, onclick, attributes = {}) {
  return Object.assign(make("button", { type: "button", ...attributes }, label), { onclick });
}

// A search reads the pages of one list as they are needed.
class Search {
  found = [];
  missing = []; // sentences about what it lacks
  stopped = []; // the partitions that could not be asked
  token = "";
  ended = false;

  constructor({ group, ...query }) {
    Object.assign(this, { route: path(topic, "/messages"), group, query: { error: group ?? "", ...query } });
  }

  // until reads on until there are that many messages, or signal ends it.
  async until(count, signal, progress = () => {}) {
    while (!this.ended && this.found.length < count && !signal.aborted) {
      const limit = this.group === undefined ? Math.min(count - this.found.length, maxPage) : maxPage;
      const page = JSON.parse(await request(this.route, { ...this.query, limit, page_token: this.token }));
      this.found.push(...page.messages.filter((m) => this.group === undefined || errorOf(m) === this.group));
      this.missing.push(...new Set(page.unavailable_partitions.map((p) =>
        `${p.arriving ? "The list is incomplete" : `Partition ${p.partition} could not be asked`}: ${p.error}.`)));
      this.stopped.push(...page.unavailable_partitions.filter((p) => !p.arriving).map((p) => p.partition));
      if (page.unknown_errors && !this.missing.includes(unknownErrors)) this.missing.push(unknownErrors);
      this.token = page.next_page_token;
      this.ended = !this.token;
      if (!signal.aborted) progress(page.progress);
    }
  }
}

// withProgress is search.until, with a progress bar and a button that stops it. It returns false if
// the search was stopped, replaced or has failed.
async function withProgress(search, count) {
  const stop = new AbortController(), replaced = searching.signal, bar = make("progress", { "aria-label": "Progress" });
  at("open-foot").replaceChildren(make("div", { class: "foot named" }, "Searching", bar, button("Stop", () => stop.abort())));
  try {
    await search.until(count, AbortSignal.any([stop.signal, replaced]), (done) => (bar.value = done));
  } catch (err) {
    search.missing.push(`Cannot list the messages: ${err.message}.`);
    return false;
  }
  return !stop.signal.aborted && !replaced.aborted;
}

const actionButtons = (state, onclick, suffix = "") => make("div", { class: "acts" },
  Object.entries(actions).filter(([, a]) => a.suits(topic, state)).map(([id, a]) =>
    button(suffix ? (a.verb ?? a.label) + suffix : a.label, () => onclick(id),
      { "data-act": id, disabled: !topic.may[a.right] && "", title: !topic.may[a.right] && "You lack the grant for this" })));

const preview = (m) => make("code", {}, m.payload_text ?? "binary data");

// The parts of a filter other than its tab, and the words for each.
const conditions = { id: "the ID", key: "the key", error: "an error that contains", source: "the source", group: "the error" };

// describeFilter puts the filter into words, so that none of it is ever out of sight. It returns
// nothing for an empty one.
function describeFilter() {
  const parts = Object.entries(conditions).filter(([name]) => filter[name]).map(([name, words]) => [`with ${words} “`, verbatim(filter[name]), "”"]);
  if (filter.group === "") parts.push("without an error text");
  if (filter.state) parts.unshift(`in the tab ${tabs.find(([state]) => state === filter.state)[1]}`);
  return parts.length > 0 && ["Only those ", parts.map((part, i) => [i && " and ", part]), "."];
}

// A search is part of the page's address, as in #topic=mail&id=order-41, so that it can be reloaded
// and shared.
const searchFields = [...at("open-by").options].map((option) => option.value);
const searchIn = (value) => searchFields.map((by) => [by, value(by)]).find(([, text]) => text) ?? [];

// startSearch starts again with one condition, or with none, and keeps only the tab.
function startSearch([by, text], state = filter.state ?? "") {
  if (by) at("open-by").value = by;
  if (at("open-text").value.trim() !== (text ?? "")) at("open-text").value = text ?? "";
  filter = { state, ...(text && { [by]: text }) };
  at("open-groups").replaceChildren();
  list();
}

function searchAndRemember(condition, state) {
  const [by, text] = condition;
  history.replaceState(null, "", "#" + new URLSearchParams({ topic: topic.name, ...(text && { [by]: text }) }));
  startSearch(condition, state);
}

const clearFilter = () => searchAndRemember([], "");

function row(m) {
  const failures = m.dead_letter?.failures ?? m.failures, body = make("div");
  const details = make("details", { class: "message" },
    make("summary", {},
      tag(m.state, { retrying: "warn", dying: "bad" }[m.state]),
      preview(m),
      make("span", { class: "dim" }, [failures && plural(failures, "failure"),
        m.due_in_ms && (m.state === "leased" ? "expires in " : "due in ") + span(m.due_in_ms / 1000),
        span(Math.max(m.age_ms / 1000, 1)) + " old"].filter((x) => x).join(" · ")),
      identity(m),
      errorOf(m) && make("span", { class: "error" }, errorOf(m))),
    body);
  const route = path(topic, "/messages/" + m.name);
  details.ontoggle = async () => details.open && body.replaceChildren(await request(route).then(
    (text) => messageFields(withPayload(JSON.parse(text))), (err) => note(err.message, "bad")));
  return make("div", { class: "job" }, details, actionButtons(m.state, (id) => act(id, [m])));
}

// showMore extends the list by a page.
async function showMore(search) {
  const replaced = searching.signal, before = at("open-rows").childElementCount;
  await withProgress(search, before + pageSize);
  if (replaced.aborted) return;
  at("open-rows").append(...search.found.slice(before, before + pageSize).map(row));
  const shown = at("open-rows").childElementCount, more = !search.ended || search.found.length > shown;
  const filtered = describeFilter();
  at("open-foot").replaceChildren(...search.missing.map((text) => note(text, "bad")),
    make("div", { class: "foot named" },
      make("span", { class: "dim" }, `${plural(shown, "message")}${more ? " so far" : ""}, as of ${new Date().toLocaleTimeString()}. `, filtered),
      filtered && button("Clear filter", clearFilter, { id: "open-clear" }),
      more && button("Show more", () => showMore(search), { id: "open-more" }),
      filtered && shown && actionButtons(filter.state, actOnAll, " all…")));
}

async function showGroups() {
  const search = new Search({ ...filter, group: undefined }), replaced = searching.signal;
  await search.until(maxGrouped, replaced).catch(() => {}); // the list reports the error
  if (replaced.aborted) return;
  const groups = [...Map.groupBy(search.found, errorOf)].sort(([, a], [, b]) => b.length - a.length);
  const emptied = filter.group !== undefined && search.ended && !groups.some(([error]) => error === filter.group);
  if (emptied) return list({ group: undefined });
  const limits = [groups.length > maxGroups && `The ${maxGroups} commonest of ${number(groups.length)} errors.`,
    !search.ended && `Counted among the first ${number(search.found.length)}.`].filter((x) => x).join(" ");
  at("open-groups").replaceChildren(...groups.slice(0, maxGroups).map(([error, letters]) =>
    button([make("b", {}, number(letters.length)), make("span", {}, error || "without an error text")],
      () => list({ group: filter.group === error ? undefined : error }), { "aria-pressed": String(filter.group === error) })),
  ...(limits ? [make("p", { class: "dim" }, limits)] : []));
}

// list changes the filter, and lists from the start.
export function list(change = {}) {
  searching.abort();
  searching = new AbortController();
  filter = { ...filter, ...change };
  at("open-rows").replaceChildren();
  if (!("state" in change)) showFates(topic, filter); // a tab changes only the list
  if (!topic?.may.peek) return at("open-foot").replaceChildren(note("Listing messages needs the read or the consume grant."));
  showTabs();
  showMore(new Search(filter));
  if (topic.takes_dead_letters) showGroups();
}

function showTabs() {
  render(at("open-tabs"), topic.may.peek && tabs.filter(([, , has]) => has(topic)).map(([state, label]) =>
    make("button", { type: "button", "data-state": state, "aria-pressed": String(state === (filter.state ?? "")) }, label)));
}

// showOpen follows the topic on display, which may be none, and the search in the page's address. A
// topic that was purged or created again is another one. The list is not reloaded otherwise, so that
// no row moves under the pointer, unless it is of one job whose fate has changed.
export function showOpen(t, isLive) {
  const address = new URLSearchParams(location.hash.slice(1)), wanted = searchIn((by) => address.get(by));
  const changed = t?.settings.id !== topic?.settings.id;
  topic = t;
  at("open").hidden = !t;
  if (t) at("h-open").textContent = t.takes_dead_letters ? "Dead letters" : "Open messages";
  if (changed) {
    closeDialogs();
    return startSearch(wanted, "");
  }
  if (!t || address.get("topic") !== t.name) return;
  if (JSON.stringify(wanted) !== JSON.stringify(searchIn((by) => filter[by]))) return startSearch(wanted, "");
  showTabs();
  if (isLive) refreshFates(() => filter.id && list({ state: filter.state }));
}

// redriveAll offers to redrive the dead letters that the list selects.
export const redriveAll = () => actOnAll("redrive");

// actOnAll counts what matches the filter, and then offers to act on exactly those messages.
async function actOnAll(id) {
  const search = new Search(filter), replaced = searching.signal, foot = [...at("open-foot").children];
  const counted = await withProgress(search, Infinity);
  if (replaced.aborted) return;
  at("open-foot").replaceChildren(...foot);
  if (counted && search.found.length > 0) await act(id, search.found, search, describeFilter());
  else toast([counted && "The list has no message.", ...search.missing].filter((x) => x).join(" "));
}

// subjectOf shows which messages a question is about.
const subjectOf = (messages, filtered) => make("div", { class: "subject" },
  filtered && make("p", {}, filtered),
  messages.slice(0, maxNamed).map((m) => make("p", {}, identity(m), preview(m))),
  messages.length > maxNamed && make("p", { class: "dim" }, `and ${number(messages.length - maxNamed)} more`));

async function act(id, messages, { missing = [], stopped = [] } = {}, filtered = false) {
  const a = actions[id], route = path(topic, "/messages/" + id), force = make("input", { type: "checkbox" });
  let left = messages.map((m) => m.name), done = 0;
  const result = await dialog({
    title: `${a.verb ?? a.label} ${messages.length === 1 ? "message " + left[0] : plural(left.length, "message")}`,
    subject: subjectOf(messages, filtered), text: [a.text, ...missing].join(" "), verb: a.label, danger: a.danger,
    fields: topic.may.purge ? [["Even if it is leased. Its worker finds out when it next renews the lease.", force]] : [],
    async act(cancelled, progress) {
      const failed = new Map(), finished = new Set();
      try {
        // The server chooses each batch, so that no key runs with gaps. The first has no names.
        let batch = { total: left.length, from: 0, to: 0, stopped_partitions: stopped };
        while (batch && !cancelled.aborted) {
          const names = left.slice(batch.from, batch.to).filter((name) => !finished.has(name));
          const body = JSON.stringify({ names, batch, force: force.checked });
          const { results, next_batch } = JSON.parse(await request(route, {}, { method: "POST", body }));
          results.forEach((r, i) => {
            failed.delete(names[i]);
            if (!r.error) done++;
            else if (r.code !== "not_reached") failed.set(names[i], r.error);
            if (!r.error || r.code === "message_gone") finished.add(names[i]);
          });
          if (!results.some((r) => r.code === "not_reached")) batch = next_batch;
          progress(`${number(done)} done…`);
        }
      } finally {
        left = left.filter((name) => !finished.has(name)); // for another try
        list();
      }
      const summary = `${a.done} ${plural(done, "message")}.`;
      if (failed.size) throw new Error(`${done ? summary : ""} ${number(failed.size)} failed: ${[...new Set(failed.values())].join("; ")}.`);
      return summary;
    },
  });
  if (result) toast(result);
}

at("open-tabs").onclick = ({ target: { dataset: { state } } }) => state !== undefined && list({ state });
at("open-search").onsubmit = (event) => {
  event.preventDefault();
  searchAndRemember([at("open-by").value, at("open-text").value.trim()]);
};
// Emptying the field ends its search, which would otherwise go on with nothing to show for it.
at("open-text").oninput = () => at("open-text").value === "" && at("open-search").requestSubmit();
