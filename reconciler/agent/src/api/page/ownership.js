"use strict";
// Who had how many VIPs, when: the events, made to agree with the present status.

const NOBODY = "nobody", OTHERS = "another host";

/** What `opens` and `closes` an interval of a node's life, which ends with the node's life at the latest. */
const SPANS = [
  { kind: "dead", label: "down", opens: ["died"], closes: ["joined", "left"], holds: member => member.state === "dead" && !member.joining },
  { kind: "stopped", label: "stopped", opens: ["left"], closes: ["joined", "died"], holds: member => member.state === "left" },
  { kind: "missing", label: "unreachable", opens: [], closes: [], holds: member => member.state === "suspect" },
  { kind: "lone", label: "no quorum", opens: ["no_majority"], closes: ["majority", "joined", "left", "died"], holds: () => true },
  { kind: "failing", label: "check fails", opens: ["check_failed"], closes: ["check_passed", "joined", "left", "died"], holds: () => true },
  { kind: "failing", label: "interface down", opens: ["interface_down"], closes: ["interface_up", "joined", "left", "died"], holds: () => true },
  { kind: "failing", label: "loses packets", opens: ["link_bad"], closes: ["link_sound", "left", "died"], holds: () => true },
  { kind: "drained", label: "drained", opens: ["drained"], closes: ["resumed", "joined", "left", "died"], holds: member => noteOf(member, "Drained") },
];

/** How long after a node's end its VIPs may be reported as taken over. */
const TAKEOVER = 3e3;

/**
 * The moves among events, `{ at, from, to, count, level }`, and the numbers of VIPs with which they begin.
 *
 * Events name the VIPs of a move, but not all that a node had, and a node without contact records little. So this follows the
 * numbers, and lets them end with those of the status: `holds` has the present owners, and `since` when each got its latest VIP.
 * With `one`, all events are about a single VIP.
 */
function movesIn(events, holds, since, one) {
  const have = new Map(), first = new Map(), moves = [], ended = new Map(), known = new Set(), gone = new Map();
  const of = owner => have.get(owner) ?? 0;
  const move = (at, from, to, count, level) => {
    if (count <= 0) return;
    if (from) have.set(from, of(from) - count);
    if (to) have.set(to, of(to) + count);
    moves.push({ at, from, to, count, level });
  };
  // A VIP that nobody took over from a dead or stopped node has had no owner since then.
  const release = now => {
    for (const [node, at] of ended) {
      if (now - at < TAKEOVER) continue;
      move(at, node, NOBODY, of(node), "incident");
      known.add(node);
      gone.set(node, at);
      ended.delete(node);
    }
  };
  for (const event of events.toSorted((a, b) => Date.parse(a.time) - Date.parse(b.time))) {
    const at = Date.parse(event.time), number = one ? 1 : event.count ?? 0, { kind, from, to, level } = event;
    release(kind === "moved" && (!from || from === to) || kind === "joined" ? Infinity : at);
    if (kind === "joined") gone.delete(event.node);
    if (kind === "moved" && ended.has(to)) {
      // It lost its lease, and goes on without a majority.
      gone.set(to, ended.get(to));
      ended.delete(to);
    }
    if (kind === "died" || kind === "lapsed") ended.set(event.node, at);
    else if (kind === "claimed") move(at, undefined, OTHERS, number, level);
    else if (kind === "claim_over") move(at, OTHERS, undefined, Math.min(number, of(OTHERS)), level);
    else if (kind === "moved" && !from) {
      const back = Math.min(number, of(NOBODY));
      move(at, NOBODY, to, back, level);
      move(at, undefined, to, number - back, level);
      known.add(to);
    } else if (kind === "moved" && from === to) {
      // The node lost its lease, and nobody took over until it had one again.
      const missing = number - Math.min(number, of(NOBODY));
      if (missing) {
        first.set(from, (first.get(from) ?? 0) + missing);
        have.set(from, of(from) + missing);
        move(at - (event.unanswered_ms ?? 0), from, NOBODY, missing, "incident");
      }
      move(at, NOBODY, to, number, "notice");
    } else if (kind === "moved" || kind === "unserved" || kind === "undeclared") {
      // VIPs that no event gave to the node: it had them from the beginning, unless the events tell of its beginning.
      const missing = Math.max(0, number - of(from)), back = Math.min(missing, kind === "unserved" ? 0 : of(NOBODY));
      if (from && missing > back && !known.has(from)) {
        first.set(from, (first.get(from) ?? 0) + missing - back);
        have.set(from, of(from) + missing - back);
      }
      const target = kind === "unserved" ? NOBODY : to, own = Math.min(number, of(from));
      move(at, from, target, own, level);
      move(at, NOBODY, target, back, level);
      if (kind === "moved") move(at, undefined, target, number - own - back, level);
    }
  }
  release(Infinity);
  // Who has more than the events say got it from those that have less, or had it from the beginning.
  for (const [owner, number] of holds) {
    for (const other of [...have.keys()]) {
      move(since.get(owner), other, owner, Math.min(number - of(owner), of(other) - (holds.get(other) ?? 0)), owner === NOBODY ? "incident" : "notice");
    }
    const missing = number - of(owner);
    if (missing > 0 && owner === NOBODY && gone.size) {
      // No event tells how many VIPs a node had when it lost its lease.
      [...gone].forEach(([node, at], index) => {
        const share = Math.floor((missing + index) / gone.size);
        if (share) first.set(node, (first.get(node) ?? 0) + share);
        move(at, node, NOBODY, share, "incident");
      });
    } else if (missing > 0) first.set(owner, (first.get(owner) ?? 0) + missing);
  }
  return { first, moves: moves.sort((a, b) => a.at - b.at) };
}

/** The number of VIPs of each owner as steps `{ from, to, count }`, oldest first. */
function ownedOver(owners, first, moves, start, end) {
  const steps = new Map(owners.map(owner => [owner, [{ from: start, to: end, count: first.get(owner) ?? 0 }]]));
  const change = (owner, at, difference) => {
    const all = steps.get(owner), last = all?.at(-1);
    if (!last) return;
    const count = Math.max(0, last.count + difference);
    if (at <= last.from) last.count = count;
    else { last.to = at; all.push({ from: at, to: end, count }); }
  };
  for (const move of moves) {
    change(move.from, move.at, -move.count);
    change(move.to, move.at, move.count);
  }
  return steps;
}

/** Intervals in which a node was dead, stopped, drained or alone: `{ kind, label, from, to }`. */
function spansOf(member, events, start, end) {
  const found = [];
  for (const span of SPANS) {
    let since = null, seen = false;
    for (const event of events) {
      const at = Date.parse(event.time);
      if (span.opens.includes(event.kind)) since ??= at;
      else if (span.closes.includes(event.kind)) {
        if (since !== null) found.push({ ...span, from: since, to: at });
        since = null;
      } else continue;
      seen = true;
    }
    const must = ["dead", "stopped", "missing"].includes(span.kind);
    if (since === null && must && span.holds(member)) since = Date.parse(member.since);
    // The verdict counts from `member.since`, which is a moment later than the event.
    if (since !== null && span.holds(member)) found.push({ ...span, from: since, to: end, lasts: true, agedFrom: must ? Date.parse(member.since) : since });
    else if (since !== null && seen) found.push({ ...span, from: since, to: Math.max(since, Date.parse(member.since)) });
  }
  return found.filter(span => span.to > start).map(span => ({ ...span, since: span.from, from: Math.max(span.from, start) }));
}

/** Events that the status alone shows, for nodes that keep no history: since when a VIP is where it is. */
function eventsOf(status) {
  const groups = grouped(status.vips, vip => [vip.since.slice(0, 19), vip.actual, vip.pool].join(" "));
  const moves = [...groups].map(([key, vips]) => ({
    time: vips[0].since, kind: vips[0].actual ? "moved" : "unserved", level: vips[0].actual ? "notice" : "incident", incident: key, to: vips[0].actual, pool: vips[0].pool, count: vips.length,
    vips: vips.map(vip => vip.vip), message: `${vips[0].actual ?? "nobody"} has ${list(vips.map(vip => vip.vip), 2)} of ${vips[0].pool} since then`,
  }));
  const down = status.members.filter(member => member.state === "dead" && !member.joining || member.state === "left").map(member => ({
    time: member.since, kind: member.state === "dead" ? "died" : "left", level: member.state === "dead" ? "incident" : "notice",
    incident: member.node, node: member.node, message: member.state === "dead" ? `${member.node} went down` : `${member.node} was stopped`,
  }));
  return [...moves, ...down].sort((a, b) => Date.parse(a.time) - Date.parse(b.time)).slice(-200);
}
