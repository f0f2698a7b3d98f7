// What became of the jobs with an ID or a key. The server decides that, as for narad message find.
import { at, make, plural, request, span, tag, verbatim } from "./ui.js";
import { note, path } from "./messages.js";

const tones = { finished: "good", retrying: "warn", unknown: "warn", dead: "bad" };
let searches = 0; // the response to an earlier search is dropped

const row = (job) => make("div", { class: "fate" },
  tag(job.state, tones[job.state]),
  make("strong", {}, verbatim(job.id ?? job.name)),
  make("span", { class: "dim" }, [job.note, job.failures && plural(job.failures, "failure"),
    job.due_in_ms && (job.state === "running" ? "expires in " : "due in ") + span(job.due_in_ms / 1000),
    `stored in ${job.topic} ${span(Math.max(job.age_ms / 1000, 1))} ago`].filter((x) => x).join(" · ")),
  job.last_error && make("span", { class: "error" }, job.last_error));

// showFates follows the filter of the open messages. It shows nothing unless that has an ID or a key.
export async function showFates(topic, { id, key }) {
  const mine = ++searches;
  if (!topic?.may.peek || !(id || key)) return at("fates").replaceChildren();
  const show = (...children) => mine === searches &&
    at("fates").replaceChildren(make("h3", {}, id ? "What became of it" : "What became of its jobs"), ...children);
  const search = async (earlier, token) => {
    show(...earlier, note("Searching…"));
    try {
      const query = { ...(id ? { id } : { key }), ...(token && { page_token: token }) };
      const { jobs, searched, gaps, next_page_token: next } = JSON.parse(await request(path(topic, "/jobs"), query));
      const rows = [...earlier, ...jobs.map(row)];
      const more = next ? [make("button", { type: "button" }, "Search further back")] : [];
      more.forEach((button) => (button.onclick = () => search(rows, next)));
      show(...rows, ...gaps.map((gap) => note(`Incomplete: ${gap}.`, "bad")),
        note((rows.length ? "" : next ? "No job was found so far. " : "No job was found. ") + searched), ...more);
    } catch (err) {
      show(...earlier, note(`Cannot search: ${err.message}.`, "bad"));
    }
  };
  await search([]);
}
