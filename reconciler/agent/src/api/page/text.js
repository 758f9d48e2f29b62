"use strict";
// Elements and words. Data becomes text nodes and never markup, whatever names and messages contain.

const $ = id => document.getElementById(id);

/** An element with attributes and children. Strings become text. */
function element(name, attributes = {}, ...children) {
  const it = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) if (value != null) it.setAttribute(key, value);
  it.append(...children.filter(child => child != null));
  return it;
}

/** Changes only the part of a text node that differs, so that a selection in the rest stays. */
function retext(node, text) {
  const old = node.data, most = Math.min(old.length, text.length);
  let head = 0, tail = 0;
  if (old === text) return;
  while (head < most && old[head] === text[head]) head++;
  while (tail < most - head && old.at(-1 - tail) === text.at(-1 - tail)) tail++;
  node.replaceData(head, old.length - head - tail, text.slice(head, text.length - tail));
}

/** Makes a node equal to `wanted`. Whether a `details` is open is the reader's choice. */
function adapt(node, wanted) {
  if (node.isEqualNode(wanted)) return;
  if (node instanceof Text) return retext(node, wanted.data);
  for (const name of node.getAttributeNames()) if (name !== "open" && !wanted.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  fill(node, ...wanted.childNodes);
}

/** Gives `parent` these children. It keeps those with the same tag and `data-key`, because they may have the focus or a selection. */
function fill(parent, ...children) {
  const keyOf = node => `${node.nodeName} ${node.dataset?.key ?? ""}`, present = grouped(parent.childNodes, keyOf);
  const nodes = children.filter(Boolean).map(child => {
    const wanted = child instanceof Node ? child : new Text(child), kept = present.get(keyOf(wanted))?.shift();
    if (kept) adapt(kept, wanted);
    return kept ?? wanted;
  });
  for (const rest of [...present.values()].flat()) rest.remove();
  let next = parent.firstChild;
  for (const node of nodes) if (node === next) next = next.nextSibling; else parent.insertBefore(node, next);
}

/** `1 VIP`, `10,000 VIPs`. */
const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;

/** `a`, `a and b`, `a, b and 3 more`. */
function list(names, most = 3) {
  if (names.length > most) names = [...names.slice(0, most - 1), `${(names.length - most + 1).toLocaleString("en")} more`];
  return names.length < 2 ? names.join("") : `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
}

/** The items by the key that a function gives them. */
function grouped(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item), group = groups.get(key);
    if (group) group.push(item); else groups.set(key, [item]);
  }
  return groups;
}

/** A revision with a short hash. */
const short = text => (text ?? "").replace(/sha1:([0-9a-f]{7})[0-9a-f]*/g, "$1").replace(/(sha256:[0-9a-f]{12})[0-9a-f]*/g, "$1")
  .replace(/@([0-9a-f]{7})[0-9a-f]{33}\b/g, "@$1");

const MINUTE = 60e3, HOUR = 60 * MINUTE, DAY = 24 * HOUR;

/** A duration in its two largest units, as `rendezvip status` writes it. */
function age(milliseconds) {
  const s = Math.max(0, Math.floor(milliseconds / 1000));
  if (s < 60) return `${s}s`;
  if (s < 3600) return `${Math.floor(s / 60)}m${s % 60}s`;
  if (s < 86400) return `${Math.floor(s / 3600)}h${Math.floor(s / 60) % 60}m`;
  return `${Math.floor(s / 86400)}d${Math.floor(s / 3600) % 24}h`;
}

const two = number => String(number).padStart(2, "0");
/** A function that writes the local date of a time. A format is slow to make, and would keep its first time zone. */
function dateAs(options) {
  const format = new Intl.DateTimeFormat("en-GB", { ...options, timeZone: "UTC" });
  return at => Number.isNaN(at.getTime()) ? "Invalid Date" : format.format(Date.UTC(at.getFullYear(), at.getMonth(), at.getDate()));
}

const day = dateAs({ weekday: "long", day: "numeric", month: "long" });

const date = dateAs({ day: "numeric", month: "short" });

/** The local time, to the second if it is today, and otherwise with the date. */
function clock(at, now, seconds = true) {
  at = new Date(at);
  const time = `${two(at.getHours())}:${two(at.getMinutes())}`;
  if (at.toDateString() !== new Date(now).toDateString()) return `${date(at)} ${time}`;
  return seconds ? `${time}:${two(at.getSeconds())}` : time;
}

/** How long nobody answered, at most. A bound is rounded up. */
function silence(milliseconds) {
  if (milliseconds < 10e3) return `${milliseconds} ms`;
  const unit = milliseconds < HOUR ? 1000 : milliseconds < DAY ? MINUTE : HOUR;
  return age(Math.ceil(milliseconds / unit) * unit);
}
