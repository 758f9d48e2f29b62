"use strict";
// The timeline: an entry for each incident, the newest first, its cause before its moves.

/** Moves of one incident that are shown without a click. */
const SHOWN_MOVES = 4;

/** Events with one cause together, newest first. */
function incidentsOf(events) {
  const groups = [];
  for (const event of events) {
    const last = groups.at(-1);
    if (last && last[0].incident === event.incident) last.push(event); else groups.push([event]);
  }
  return groups.reverse();
}

/** The longest time for which nobody answered; undefined if no event tells. */
const longest = events => events.reduce((most, event) => {
  // A lossless move still has a bound, which is only the margin of the measurement.
  if (event.kind === "moved" && event.message.endsWith("no outage")) return most;
  // VIPs that had no owner count as well.
  const gap = event.unanswered_ms ?? (event.kind === "moved" ? event.lasted_ms : undefined);
  return gap === undefined ? most : Math.max(most ?? 0, gap);
}, undefined);

const line = (event, now) => element("li", {}, element("time", { datetime: event.time, title: event.time }, clock(event.time, now)), " ", short(event.message));

/** `192 VIPs moved: edge-b took 100 and edge-c took 92`, or nothing if the events have at most one move. */
function totalsOf(events) {
  const moves = events.filter(event => event.kind === "moved" && event.from !== event.to);
  if (moves.length < 2) return null;
  const sum = moves => moves.reduce((all, move) => all + move.count, 0);
  const shares = [...grouped(moves, move => move.to)].map(([node, moves]) => [node, sum(moves)]).sort((one, other) => other[1] - one[1]);
  const parts = shares.map(([node, number]) => `${node} took ${number.toLocaleString("en")}`);
  return element("p", { class: "totals" }, `${count(sum(moves), "VIP")} moved: ${list(parts, Infinity)}`);
}

function entry(events) {
  const [first, ...rest] = events, bad = events.some(event => event.level === "incident"), gap = longest(events);
  const known = rest.slice(0, SHOWN_MOVES), more = rest.slice(SHOWN_MOVES);
  const text = element("div", {}, element("p", {}, element("span", { class: "what" }, short(first.message)),
    // A single event says it itself.
    rest.length && gap !== undefined ? element("span", { class: "gap" }, `no answer for at most ${silence(gap)}`) : null));
  // The cause is an event of its own, which a search may have left out.
  if (first.from && first.reason && !first.message.includes(first.reason.replace(`${first.from}: `, ""))) text.append(element("p", { class: "quiet" }, `Reason: ${short(first.reason)}`));
  text.append(totalsOf(events) ?? "");
  if (known.length) text.append(element("ul", {}, ...known.map(event => line(event, first.time))));
  if (more.length) {
    const lines = more.map(event => line(event, first.time));
    text.append(element("details", {}, element("summary", {}, count(more.length, "more line")), element("ul", {}, ...lines)));
  }
  return element("li", { class: bad ? "incident" : "notice", "data-key": first.incident },
    element("time", { datetime: first.time, title: first.time }, clock(first.time, first.time)),
    element("span", { class: "mark" }, bad ? "incident" : ""), text);
}

/** Fills the timeline with `most` entries. Returns the number of those that are left out. */
function tell(box, incidents, now, most) {
  const rows = [];
  let last = day(new Date(now));
  for (const events of incidents.slice(0, most)) {
    const today = day(new Date(events[0].time));
    if (today !== last) rows.push(element("li", { class: "day", "data-key": today }, today));
    last = today;
    rows.push(entry(events));
  }
  fill(box, ...rows);
  return Math.max(0, incidents.length - most);
}
