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
const day = at => at.toLocaleDateString("en-GB", { weekday: "long", day: "numeric", month: "long" });

const date = at => at.toLocaleDateString("en-GB", { day: "numeric", month: "short" });

/** The local time, to the second if it is today, and otherwise with the date. */
function clock(at, now, seconds = true) {
  at = new Date(at);
  const time = `${two(at.getHours())}:${two(at.getMinutes())}`;
  if (day(at) !== day(new Date(now))) return `${date(at)} ${time}`;
  return seconds ? `${time}:${two(at.getSeconds())}` : time;
}

/** How long nobody answered, at most. */
const silence = milliseconds => milliseconds < 10e3 ? `${milliseconds} ms` : age(milliseconds);
