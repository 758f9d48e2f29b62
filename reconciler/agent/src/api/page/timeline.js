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

/** The incidents whose long lists are open. */
const unfolded = new Set();

function entry(events) {
  const [first, ...rest] = events, bad = events.some(event => event.level === "incident"), gap = longest(events);
  const known = rest.slice(0, SHOWN_MOVES), more = rest.slice(SHOWN_MOVES);
  const text = element("div", {}, element("p", {}, element("span", { class: "what" }, short(first.message)),
    // A single event says it itself.
    rest.length && gap !== undefined ? element("span", { class: "gap" }, `no answer for at most ${silence(gap)}`) : null));
  // The cause is an event of its own, which a search may have left out.
  if (first.from && first.reason && !first.message.includes(first.reason.replace(`${first.from}: `, ""))) text.append(element("p", { class: "quiet" }, `Reason: ${short(first.reason)}`));
  if (known.length) text.append(element("ul", {}, ...known.map(event => line(event, first.time))));
  if (more.length) {
    const details = element("details", { open: unfolded.has(first.incident) ? "" : null }, element("summary", {}, `${more.length} more`),
      element("ul", {}, ...more.map(event => line(event, first.time))));
    details.ontoggle = () => unfolded[details.open ? "add" : "delete"](first.incident);
    text.append(details);
  }
  return element("li", { class: bad ? "incident" : "notice" },
    element("time", { datetime: first.time, title: first.time }, clock(first.time, first.time)),
    element("span", { class: "mark" }, bad ? "incident" : ""), text);
}

/** Fills the timeline with `most` entries. Returns the number of those that are left out. */
function tell(box, incidents, now, most) {
  const rows = [];
  let last = day(new Date(now));
  for (const events of incidents.slice(0, most)) {
    const today = day(new Date(events[0].time));
    if (today !== last) rows.push(element("li", { class: "day" }, today));
    last = today;
    rows.push(entry(events));
  }
  box.replaceChildren(...rows);
  return Math.max(0, incidents.length - most);
}
