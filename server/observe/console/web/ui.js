// Elements, formats, charts and requests. Whatever comes from the server becomes a text node or an
// attribute, never markup, and its invisible characters become escapes.

export const at = (id) => document.getElementById(id);

// The invisible characters that belong to the spelling of what surrounds them.
const joiningScripts = ["Arab", "Syrc", "Nkoo", "Mong", "Deva", "Beng", "Guru", "Gujr", "Orya", "Taml", "Telu", "Knda", "Mlym", "Sinh", "Mymr", "Khmr"];
const joining = `[${joiningScripts.map((script) => `\\p{scx=${script}}`).join("")}]`;
const rightToLeft = /[\p{scx=Arab}\p{scx=Hebr}\p{scx=Syrc}\p{scx=Thaa}]/u.source;
const spelling = [
  /(?<=\p{Extended_Pictographic}[\ufe0f\p{Emoji_Modifier}]?)\u200d(?=\p{Extended_Pictographic})/u.source, // joined emoji
  /\u{1f3f4}\u{e0067}\u{e0062}[\u{e0061}-\u{e007a}]{3}\u{e007f}/u.source, // the flags of England, Scotland and Wales
  `(?<=${joining})[\\u200c\\u200d]`, // as in Persian and Hindi
  `(?<=${rightToLeft})[\\u200e\\u200f\\u061c]|[\\u200f\\u061c](?=${rightToLeft})`, // marks of direction, which override no letter
  /[\u0600-\u0605\u06dd\u070f\u08e2]/u.source, // Arabic and Syriac signs, which do have a shape
];
const invisible = new RegExp(`(${spelling.join("|")})|(?![\\n\\t])[\\p{Cc}\\p{Cf}\\u2028\\u2029]`, "gu");

// visible escapes control characters and the invisible ones that could reorder or hide text. As in
// JSON, one beyond U+FFFF takes two escapes.
export const visible = (text) => text.replace(invisible, (c, spelled) =>
  spelled ?? c.replace(/./gs, (unit) => "\\u" + unit.charCodeAt(0).toString(16).padStart(4, "0")));

// All text of the page passes through here.
const shown = (children) => children.flat(Infinity).filter((c) => c).map((c) => (typeof c === "string" ? visible(c) : c));

function build(e, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value !== undefined) e.setAttribute(name, value);
  }
  e.append(...shown(children));
  return e;
}

// make creates an element. It skips children that are false, 0 or "".
export const make = (tag, attributes = {}, ...children) => build(document.createElement(tag), attributes, children);

export const draw = (tag, attributes = {}, ...children) =>
  build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

// render gives parent these children. It changes only what differs, so that a refresh keeps the
// focus, the selection and the scroll position. It copies no event listeners.
export function render(parent, ...children) {
  const next = shown(children).map((c) => (typeof c === "string" ? new Text(c) : c));
  next.forEach((to, i) => {
    const from = parent.childNodes[i];
    if (!from) return parent.append(to);
    if (from.nodeName !== to.nodeName) return from.replaceWith(to);
    if (from instanceof Text) return from.data === to.data || (from.data = to.data);
    for (const name of from.getAttributeNames()) if (!to.hasAttribute(name)) from.removeAttribute(name);
    for (const { name, value } of to.attributes) if (from.getAttribute(name) !== value) from.setAttribute(name, value);
    render(from, [...to.childNodes]);
  });
  while (parent.childNodes.length > next.length) parent.lastChild.remove();
}

export const tag = (text, kind = "") => make("span", { class: "tag " + kind }, text);

// verbatim shows a user's text in its own direction, so that it cannot reorder its neighbours.
export const verbatim = (text) => make("bdi", {}, text);

// toast reports the result of an action for a while.
export function toast(text) {
  at("toast").textContent = text = visible(text);
  setTimeout(() => at("toast").textContent === text && at("toast").replaceChildren(), 10000);
}

const whole = new Intl.NumberFormat("en");
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
export const number = (n = 0) => whole.format(Math.round(n));
export const rate = (n = 0) => (n >= 100 || n === 0 ? number(n) : n.toFixed(1));
export const plural = (n, noun) => `${number(n)} ${noun}${n === 1 ? "" : "s"}`;
export const last = (series) => series?.at(-1) ?? 0;

export function size(n = 0) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let i = 0;
  for (; n >= 1024 && i < units.length - 1; i++) n /= 1024;
  return (i === 0 || n >= 100 ? Math.round(n) : n.toFixed(1)) + " " + units[i];
}

export function span(s) {
  if (s < 1) return Math.round(s * 1000) + " ms";
  if (s < 120) return Math.floor(s) + " s";
  if (s < 7200) return Math.floor(s / 60) + " min";
  if (s < 172800) return Math.floor(s / 3600) + " h";
  return Math.floor(s / 86400) + " d";
}

// duration formats a setting exactly, as flags take it: "7d", "1h30m".
export function duration(ms) {
  let text = "";
  for (const [unit, length] of [["d", 86400e3], ["h", 3600e3], ["m", 60e3], ["s", 1e3], ["ms", 1]]) {
    if (ms >= length) text += Math.floor(ms / length) + unit;
    ms %= length;
  }
  return text || "0s";
}

const steps = 90; // from one side of a chart to the other

// pointer is the chart under the mouse, and how many samples ago it points.
export const pointer = { chart: "", ago: 0 };

export function point(event) {
  const plot = event.target.closest?.("[data-chart]");
  const box = plot?.getBoundingClientRect();
  const ago = plot ? Math.round(Math.max((box.right - event.clientX) / box.width, 0) * steps) : 0;
  const moved = pointer.chart !== (plot?.dataset.chart ?? "") || pointer.ago !== ago;
  Object.assign(pointer, { chart: plot?.dataset.chart ?? "", ago });
  return moved;
}

// ceiling returns a round number, at least n, whose half is whole.
function ceiling(n) {
  const unit = 10 ** Math.floor(Math.log10(n));
  return unit * [1, 1.2, 1.6, 2, 3, 4, 5, 6, 8, 10].find((step) => step * unit >= n && Math.round(step * unit * 10) % 20 === 0);
}

// chart draws lines, each a label and a series, on one scale from zero. A series with fewer
// samples than were taken has lost its leading zeros.
export function chart(title, unit, { samples, step_s }, lines, format = rate) {
  const length = Math.max(samples, ...lines.map(([, series]) => series?.length ?? 0));
  const value = (series, ago) => series?.[series.length - 1 - ago] ?? 0;
  const top = ceiling(Math.max(2, ...lines.flatMap(([, series]) => series ?? [])));
  const ago = pointer.chart === title && pointer.ago < length ? pointer.ago : 0;
  const paths = lines.map(([, series], k) => {
    const d = Array.from({ length }, (_, i) => `${i ? "L" : "M"}${steps - i} ${(100 - (100 * value(series, i)) / top).toFixed(1)}`).join("");
    return length > 1 && [draw("path", { class: "area s" + k, d: `${d}V100H${steps}Z` }), draw("path", { class: "line s" + k, d })];
  });
  return make("figure", { class: "panel chart" },
    make("figcaption", {},
      make("h2", {}, title, " ", make("small", {}, unit, ago && `, ${ago * step_s} s ago`)),
      make("p", {}, lines.map(([label, series], k) => make("span", { class: "key s" + k }, label, " ", make("b", {}, format(value(series, ago))))))),
    make("div", { class: "y" }, [top, top / 2, 0].map((v) => make("span", {}, compact.format(v)))),
    draw("svg", { viewBox: `0 0 ${steps} 100`, preserveAspectRatio: "none", role: "img", "data-chart": title, "aria-label": `${title}, from 0 to ${top} ${unit}` },
      draw("path", { class: "grid", d: `M0 0H${steps}M0 50H${steps}M0 100H${steps}` }), paths,
      ago && draw("path", { class: "cursor", d: `M${steps - ago} 0V100` })),
    make("div", { class: "x" }, [3, 2, 1, 0].map((i) => make("span", {}, i ? `${(i * steps * step_s) / 180} min ago` : "now"))));
}

// request calls the server, and throws its error text if it refuses.
export const request = async (...args) => new TextDecoder().decode(await requestBytes(...args));

// requestBytes is like request, but returns an ArrayBuffer.
export async function requestBytes(path, query = {}, options = {}) {
  // Not relative to the document, whose URL may hold credentials, which fetch rejects.
  const url = new URL(path, location.origin + location.pathname);
  url.search = new URLSearchParams(Object.entries(query).filter(([, value]) => value !== ""));
  let response, body;
  try {
    response = await fetch(url, { ...options, headers: { ...options.headers, "X-Narad-Client": "console" } });
    body = await response.arrayBuffer();
  } catch {
    throw new Error("the server is not responding");
  }
  if (response.ok) return body;
  let text = new TextDecoder().decode(body);
  if (response.headers.get("Content-Type")?.includes("json")) text = JSON.parse(text).error;
  throw Object.assign(new Error(`${String(text).trim().slice(0, 500)} (${response.status})`), { status: response.status });
}
