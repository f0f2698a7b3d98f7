// Peeking, sending, pausing and purging. All of them use the public API, which checks the grants.
import { at, make, number, plural, request, requestBytes, size, span, tag, verbatim, visible } from "./ui.js";

const peekCount = 20;
const maxShown = 64 * 1024; // characters of a payload

export const path = (topic, action = "") => "v1/topics/" + encodeURIComponent(topic.name) + action;
const partitionsOf = async (topic) => JSON.parse(await request(path(topic))).partition_stats;

const tokens = (json) => json.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g);

// replay returns a stored message, or nothing beyond the end of its partition. It asks for a frame,
// in which the fields and the payload's exact bytes each follow their length.
async function replay(topic, partition, offset) {
  const frame = await requestBytes(path(topic, "/consume"), { partition, offset },
    { headers: { Accept: "application/vnd.narad.frames" } });
  if (frame.byteLength === 0) return undefined;
  const end = 4 + new DataView(frame).getUint32(0);
  return { ...JSON.parse(new TextDecoder().decode(frame.slice(4, end))), payload: new Uint8Array(frame, end + 4) };
}

function indent(json) {
  let text = "", depth = 0, before = "";
  for (const [token] of tokens(json)) {
    const opened = before === "{" || before === "[", closes = token === "}" || token === "]";
    depth += opened - closes;
    if (opened !== closes || before === ",") text += "\n" + "  ".repeat(Math.min(depth, 20));
    text += token === ":" ? ": " : token;
    before = token;
    if (text.length > maxShown) break;
  }
  return text;
}

function hexDump(bytes) {
  const lines = [];
  for (let i = 0; i < bytes.length && i <= maxShown / 4; i += 16) {
    const row = String.fromCharCode(...bytes.subarray(i, i + 16));
    const hex = [...row].map((c) => c.charCodeAt(0).toString(16).padStart(2, "0")).join(" ");
    lines.push(`${i.toString(16).padStart(6, "0")}  ${hex.padEnd(47)}  ${row.replace(/[^ -~]/g, ".")}`);
  }
  return lines.join("\n");
}

// payloadOf returns a payload's kind, a line that sums it up, and its full text.
function payloadOf({ payload }) {
  let text;
  try {
    text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(payload);
  } catch {
    return ["binary", size(payload.length) + " of binary data", hexDump(payload)];
  }
  try {
    JSON.parse(text); // only to check it: the result has rounded numbers, and lacks repeated keys
  } catch {
    return ["text", text, text];
  }
  return ["JSON", text, indent(text)];
}

// messageFields shows a message in full.
export function messageFields(m) {
  const [kind, , text] = payloadOf(m);
  const dead = m.dead_letter;
  const fields = [
    ["Name", m.name], ["Stored", new Date(m.timestamp * 1000).toISOString().replace(".000", "")],
    [m.key_encoding ? "Key (base64)" : "Key", m.key], ["ID", m.id],
    ["Failed in", dead && (dead.topic ?? "(hidden)")], ["Reason", dead && `${dead.reason}, after ${plural(dead.failures, "failure")}`],
    ["Last error", dead?.error ?? m.last_error],
    ...Object.entries(m.headers ?? {}).map(([name, value]) => ["Header " + name, value]),
    ...(m.attributes ?? []).map((a) => ["Attribute " + a.name, a.value]),
  ].filter(([, value]) => value !== undefined);
  return make("dl", {}, fields.map(([name, value]) => [make("dt", {}, name), make("dd", {}, verbatim(value))]),
    make("dt", {}, `Payload (${kind})`),
    make("dd", {}, text.length > maxShown && make("p", { class: "dim" }, "This is only the beginning; narad replay prints all of it."),
      make("pre", { class: kind, tabindex: "0" }, text.slice(0, maxShown))));
}

// identity shows the key and the ID of a message, as far as it has them.
export const identity = (m) => make("span", { class: "identity" },
  [[m.key_encoding ? "key (base64)" : "key", m.key], ["ID", m.id]].map(([label, value]) =>
    value && make("span", {}, label + " ", make("strong", {}, verbatim(value)))));

function message(m) {
  const [, line] = payloadOf(m), dead = m.dead_letter;
  return make("details", { class: "message" },
    make("summary", {},
      make("span", { class: "place" }, `partition ${m.partition} · offset ${m.offset}`),
      make("code", {}, line.slice(0, 300)),
      dead && tag(dead.reason.replaceAll("_", " "), "warn"), m.settled && tag("settled"),
      make("span", { class: "dim" }, span(Math.max(Date.now() / 1000 - m.timestamp, 1)) + " ago"),
      identity(m)),
    messageFields(m));
}

// positions picks up to peekCount messages, taking from each partition in turn.
function positions(partitions, from, offset) {
  const start = (p) => (from === "newest" ? p.high_watermark - 1
    : Math.max(from === "offset" ? offset : p.first_unconsumed_offset ?? 0, p.oldest_offset));
  const all = [];
  for (let i = 0; i < peekCount; i++) {
    for (const p of partitions) {
      const offset = start(p) + (from === "newest" ? -i : i);
      if (offset >= p.oldest_offset && offset < p.high_watermark) all.push([p, offset]);
    }
  }
  return all.slice(0, peekCount);
}

let peeks = 0; // the response to an earlier peek is dropped
export const note = (text, kind = "dim") => make("p", { class: "foot " + kind }, text);

export function forgetPeek() {
  peeks++;
  at("peeked").replaceChildren();
}

export async function peek(topic) {
  const mine = ++peeks, only = at("peek-partition").value, from = at("peek-from").value;
  const notes = new Set();
  let found = [];
  try {
    const chosen = (await partitionsOf(topic)).filter((p) => only === "" || p.index === Number(only));
    for (const p of chosen) if (p.status !== "ok") notes.add(`Partition ${p.index} is unavailable.`);
    const wanted = positions(chosen.filter((p) => p.status === "ok"), from, Number(at("peek-offset").value));
    found = await Promise.all(wanted.map(async ([p, offset]) => {
      try {
        const m = await replay(topic, p.index, offset);
        return m && { ...m, settled: offset < p.first_unconsumed_offset };
      } catch (err) {
        notes.add(`Partition ${p.index}: ${err.message}.`);
      }
    }));
  } catch (err) {
    notes.add(`Cannot peek: ${err.message}.`);
  }
  if (mine !== peeks) return;
  found = found.filter((m) => m).sort((a, b) => (a.timestamp - b.timestamp) * (from === "newest" ? -1 : 1));
  at("peeked").replaceChildren(...found.map(message), ...[...notes].map((text) => note(text, "bad")),
    note(`${plural(found.length, "message")} as of ${new Date().toLocaleTimeString()}.` +
      (found.length ? " Others may be leased, or settled out of order. A settled message was acked, has died or was " +
        "deleted; a search for its ID or key says which." : "")));
}

// closeDialogs cancels the dialogs, because they must not outlive the page that they ask about.
export const closeDialogs = () => document.querySelectorAll("dialog").forEach((box) => box.close());

// dialog asks for confirmation, and resolves to the result of act, or to nothing if the user
// cancels. An error stays in the dialog, with what the user has typed.
export function dialog({ title, text, subject, fields = [], verb, danger, ready = () => true, act }) {
  const error = make("p", { class: "bad", role: "alert" });
  const cancel = make("button", { type: "button" }, "Cancel");
  const go = make("button", { class: danger ? "danger" : "primary", type: "submit" }, verb);
  const form = make("form", {}, make("h2", { id: "h-dialog" }, title), subject, make("p", { class: "dim" }, text),
    fields.map(([label, input]) => make("label", {}, label, input)), error, make("div", { class: "buttons" }, cancel, go));
  const box = make("dialog", { "aria-labelledby": "h-dialog" }, form);
  const stop = new AbortController();
  let busy = false;
  (form.oninput = () => (go.disabled = busy || !ready()))();
  // Unless there is something to type, a second Enter would confirm what the first has only asked.
  cancel.autofocus = fields.every(([, input]) => input.type === "checkbox");
  cancel.onclick = () => box.close();
  box.onclose = () => {
    stop.abort();
    box.remove();
  };
  document.body.append(box);
  box.showModal();
  return new Promise((resolve) => {
    stop.signal.onabort = () => busy || resolve();
    form.onsubmit = async (event) => {
      event.preventDefault();
      if (!box.open) return;
      busy = go.disabled = true;
      error.textContent = "";
      try {
        resolve(await act(stop.signal, (progress) => (go.textContent = progress)));
        box.close();
      } catch (err) {
        error.textContent = visible(err.message);
        if (!box.open) resolve(`${verb} failed: ${error.textContent}`);
      }
      busy = false;
      go.textContent = verb;
      form.oninput();
    };
  });
}

export const partitionOptions = (topic, any) =>
  [make("option", { value: "" }, any), topic.parts.map((p) => make("option", { value: p.partition }, "Partition " + p.partition))];

export function send(topic) {
  const payload = make("textarea", { rows: "6", spellcheck: "false" }, '{"test": true}');
  const key = make("input", { placeholder: "none", autocomplete: "off", spellcheck: "false" });
  const partition = make("select", {}, partitionOptions(topic, "Any"));
  return dialog({
    title: `Send a message to ${topic.name}`, text: "Consumers receive it like any other message.", verb: "Send",
    fields: [["Payload", payload], ["Key", key], ["Partition", partition]], ready: () => payload.value !== "",
    async act() {
      await request(path(topic, "/produce"), { key: key.value, partition: partition.value }, { method: "POST", body: payload.value });
      return `Sent 1 message to ${topic.name}.`;
    },
  });
}

// Pauses a topic, or resumes it if it is paused.
export function pause(topic) {
  const [verb, route, text] = topic.delivery_paused
    ? ["Resume", "/resume", `Consumers receive its messages again, starting with the ${number(topic.waiting)} waiting.`]
    : ["Pause", "/pause", "Consumers receive no more of its messages until it is resumed. Produces and acks still work" +
      (topic.settings.retention_ms && topic.expires ? ", and retention still removes old messages." : ".")];
  return dialog({
    title: `${verb} ${topic.name}`, verb, text, fields: [], ready: () => true,
    async act() {
      await request(path(topic, route), {}, { method: "POST" });
      return `${verb}d ${topic.name}.`;
    },
  });
}

export function purge(topic) {
  const name = make("input", { autocomplete: "off", spellcheck: "false", autocapitalize: "off" });
  return dialog({
    title: `Purge ${topic.name}`, verb: "Purge", danger: true,
    text: `This discards every message of the topic, including ${number(topic.waiting)} waiting and ${number(topic.leased)} leased` +
      `${topic.unavailable ? ", and those in its unavailable partitions" : ""}. Its settings stay. This cannot be undone.`,
    fields: [["Type the topic's name to confirm", name]], ready: () => name.value.trim() === topic.name,
    async act(_, progress) {
      progress("Purging…");
      await request(path(topic, "/purge"), {}, { method: "POST" });
      return `Purged ${topic.name}.`;
    },
  });
}
