"use strict";
// The picture: a lane for each node, as thick as its VIPs are many, with an arrow for each move.

/** More nodes than this share a lane, those first of which there is nothing to tell. */
const LANES = 8;
/** Moves closer than this, in pixels, share an arrow. */
const NEAR = 5;
const MINUTES = [1, 5, 15, 30, 60, 180, 360, 720, 1440, 2880, 10080];

function shape(name, attributes = {}, ...children) {
  const it = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) if (value != null) it.setAttribute(key, value);
  it.append(...children.filter(child => child != null));
  return it;
}

/** The text, cut to a width in pixels. */
const cut = (text, width) => text.length * 7.4 <= width ? text : `${text.slice(0, Math.max(1, Math.floor(width / 7.4) - 1))}…`;

/** The lanes of the picture, and the lane of each owner. */
function lanesOf(status, vips, events, one, start, end) {
  const holds = new Map(status.members.map(member => [member.node, 0])), since = new Map();
  const more = (owner, at) => {
    holds.set(owner, (holds.get(owner) ?? 0) + 1);
    since.set(owner, Math.max(since.get(owner) ?? 0, Date.parse(at)));
  };
  for (const vip of vips) {
    more(vip.actual ?? NOBODY, vip.since);
    if (vip.state === "conflict") more(OTHERS, vip.since);
  }
  const { first, moves } = movesIn(events, holds, since, one);
  const concerned = new Set(moves.filter(move => move.at > start).flatMap(move => [move.from, move.to]));
  const mine = grouped(events, event => event.node);
  let lanes = status.members.map(member => {
    const spans = spansOf(member, mine.get(member.node) ?? [], start, end);
    return { name: member.node, member, spans, weight: spans.length ? 3 : concerned.has(member.node) ? 2 : holds.get(member.node) ? 1 : 0 };
  });
  const place = new Map(), gathered = [];
  if (lanes.length > LANES) {
    const kept = new Set(lanes.toSorted((a, b) => b.weight - a.weight).slice(0, LANES - 1));
    gathered.push(...lanes.filter(lane => !kept.has(lane)).map(lane => lane.name));
    lanes = lanes.filter(lane => kept.has(lane));
    lanes.push({ name: `${gathered.length} other nodes`, spans: [], gathered: true });
  }
  // Owners that are not declared any more have a lane too, as long as the window shows them.
  for (const owner of concerned) {
    if (owner && owner !== NOBODY && owner !== OTHERS && !holds.has(owner)) lanes.push({ name: owner, spans: [], state: "not declared" });
  }
  const lone = withoutMajority(status);
  const bad = [];
  if (holds.get(NOBODY) || concerned.has(NOBODY)) bad.push({ name: NOBODY, bad: true, spans: [], state: !holds.get(NOBODY) ? "" : lone ? `as far as ${status.node} knows` : "no answer to clients" });
  if (holds.get(OTHERS) || concerned.has(OTHERS)) bad.push({ name: OTHERS, bad: true, spans: [], state: holds.get(OTHERS) ? "claims VIPs, too" : "" });
  lanes = [...bad, ...lanes];
  lanes.forEach((lane, index) => place.set(lane.name, index));
  for (const name of gathered) place.set(name, lanes.findIndex(lane => lane.gathered));

  const laneName = owner => owner && (lanes[place.get(owner)]?.name ?? owner);
  const sum = numbers => {
    const all = new Map();
    for (const [owner, number] of numbers) all.set(laneName(owner), (all.get(laneName(owner)) ?? 0) + number);
    return all;
  };
  const between = moves.map(move => ({ ...move, from: laneName(move.from), to: laneName(move.to) })).filter(move => move.from !== move.to);
  const held = sum(holds), steps = ownedOver(lanes.map(lane => lane.name), sum(first), between, start, end);
  for (const lane of lanes) Object.assign(lane, { steps: steps.get(lane.name), holds: held.get(lane.name) ?? 0 });
  return { lanes, place, moves: between.filter(move => move.at > start) };
}

/** What a lane says of the node's state now, in a few words, and whether it is bad. */
function stateOf(lane, now) {
  if (lane.state !== undefined) return [lane.state, lane.bad];
  const lasting = lane.spans.find(span => span.lasts);
  if (lasting) return [`${lasting.label} for ${age(now - lasting.agedFrom)}`, ["dead", "missing", "lone", "failing"].includes(lasting.kind)];
  return [lane.member && noteOf(lane.member, "Drained") ? "drained" : "", false];
}

/** Moves as arrows `{ x, from, to, count, level }`: those of one moment between two lanes share one. */
function arrowsOf(moves, x, edge) {
  const arrows = [];
  for (const move of moves) {
    if (!move.from || !move.to) continue;
    const at = x(move.at);
    const same = arrows.findLast(arrow => at - arrow.at < NEAR && arrow.from === move.from && arrow.to === move.to);
    if (same) { same.count += move.count; if (move.level === "incident") same.level = move.level; }
    else arrows.push({ at, x: at, from: move.from, to: move.to, count: move.count, level: move.level });
  }
  // Arrows stand beside each other, in the order of their times.
  arrows.forEach((arrow, index) => { if (index) arrow.x = Math.max(arrow.x, arrows[index - 1].x + NEAR + 1); });
  for (let index = arrows.length - 1, limit = edge; index >= 0 && arrows[index].x > limit; index--, limit -= NEAR + 1) arrows[index].x = limit;
  return arrows;
}

/** Draws the picture into `box`. Returns a function that updates the ages of the nodes' states to a later time. */
function draw(box, status, vips, events, one, start) {
  const end = Date.parse(status.time), width = Math.max(280, box.clientWidth), wide = width >= 640;
  const left = wide ? 190 : 0, right = wide ? 92 : 0, head = wide ? 0 : 22, high = wide ? 30 : 26, each = high + head + 16;
  const x = at => left + (Math.min(Math.max(at, start), end) - start) / (end - start) * (width - left - right - (wide ? 0 : 1));
  const { lanes, place, moves } = lanesOf(status, vips, events, one, start, end);
  const most = Math.max(1, ...lanes.filter(lane => !lane.gathered).flatMap(lane => lane.steps.map(step => step.count)));
  const tall = number => number ? Math.min(high, Math.max(3, number / most * high)) : 0;
  const base = index => index * each + head + high + 8, height = lanes.length * each + 30;
  const summary = [], words = [], states = new Map();

  const svg = shape("svg", { width, height, viewBox: `0 0 ${width} ${height}`, role: "img" });
  svg.append(shape("defs", {},
    ...["dead", "stopped"].map(kind => shape("pattern", { id: `hatch-${kind}`, width: 8, height: 8, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" },
      shape("rect", { width: 8, height: 8, class: `ground ${kind}` }), shape("rect", { width: 3, height: 8, class: `stripe ${kind}` }))),
    ...["incident", "notice"].map(level => shape("marker", { id: `tip-${level}`, viewBox: "0 0 10 10", refX: 8, refY: 5, markerWidth: 9, markerHeight: 9, markerUnits: "userSpaceOnUse", orient: "auto" },
      shape("path", { d: "M0 0 10 5 0 10z", class: `tip ${level}` })))));

  const step = MINUTES.find(minutes => minutes * MINUTE / (end - start) * (width - left - right) >= 68) * MINUTE || 7 * DAY;
  const zone = new Date(end).getTimezoneOffset() * MINUTE;
  for (let at = Math.ceil((start - zone) / step) * step + zone; at < end; at += step) {
    const text = step >= DAY ? date(new Date(at)) : clock(at, at, false);
    svg.append(shape("line", { x1: x(at), x2: x(at), y1: 0, y2: height - 22, class: "grid" }));
    if (x(at) > left + 16 && x(at) < width - right - 56) svg.append(shape("text", { x: x(at), y: height - 6, class: "time", "text-anchor": "middle" }, text));
  }
  svg.append(shape("text", { x: width - right, y: height - 6, class: "time now", "text-anchor": "end" }, "now"));

  lanes.forEach((lane, index) => {
    const bottom = base(index), [state, bad] = stateOf(lane, end), tone = bad ? "bad" : "quiet";
    const holds = one ? lane.holds ? "has it" : "" : count(lane.holds, "VIP");
    summary.push(`${lane.name}: ${[state, holds].filter(Boolean).join(", ")}`);
    svg.append(shape("rect", { x: left, y: bottom - high, width: width - left - right, height: high, class: "track" }));
    states.set(lane, wide ? shape("text", { x: 0, y: bottom - 1, class: tone }) : shape("tspan", { class: tone, dx: 8 }));
    if (wide) {
      words.push(shape("text", { x: 0, y: bottom - (state ? 17 : 10), class: lane.bad && lane.holds ? "name bad" : "name" }, shape("title", {}, lane.name), cut(lane.name, left - 12)),
        states.get(lane),
        shape("text", { x: width, y: bottom - 10, class: `holds ${lane.bad && lane.holds ? "bad" : ""}`, "text-anchor": "end" }, holds));
    } else {
      const name = cut(lane.name, width / 2);
      // Arrows pass behind the words.
      for (const [from, text] of [[0, `${name} ${state}`], [width - holds.length * 8, holds]]) {
        words.push(shape("rect", { x: from, y: bottom - high - head + 2, width: text.length * 8, height: head - 3, class: "plate" }));
      }
      words.push(shape("text", { x: 0, y: bottom - high - 7 }, shape("tspan", { class: lane.bad && lane.holds ? "name bad" : "name" }, name), states.get(lane)),
        shape("text", { x: width, y: bottom - high - 7, class: `holds ${lane.bad && lane.holds ? "bad" : ""}`, "text-anchor": "end" }, holds));
    }
    for (const span of lane.spans) {
      const from = x(span.from), size = Math.max(2, x(span.to) - from);
      svg.append(shape("rect", { x: from, y: bottom - high, width: size, height: high, class: `span ${span.kind}` },
        shape("title", {}, `${lane.name}: ${span.label} from ${clock(span.since, end)} ${span.lasts ? "until now" : `to ${clock(span.to, end)}`}`)));
    }
    for (const { from, to, count: number } of lane.steps) {
      if (!number || to <= start) continue;
      svg.append(shape("rect", { x: x(from), y: bottom - tall(number), width: Math.max(1, x(to) - x(from)), height: tall(number), class: lane.bad ? "bar bad" : "bar" },
        shape("title", {}, `${lane.name}: ${count(number, "VIP")} from ${clock(from, end)} to ${to >= end ? "now" : clock(to, end)}`)));
    }
  });

  const ends = [];
  for (const arrow of arrowsOf(moves, x, width - right - 5)) {
    const [from, to] = [arrow.from, arrow.to].map(owner => place.get(owner));
    if (from === undefined || to === undefined) continue;
    const middle = index => base(index) - high / 2, down = to > from ? 1 : -1;
    const at = arrow.x, path = `M${at} ${middle(from)}V${middle(to) - down * 2}`;
    svg.append(shape("path", { d: path, class: "halo" }), shape("circle", { cx: at, cy: middle(from), r: 3.5, class: `tip ${arrow.level}` }),
      shape("path", { d: path, class: `move ${arrow.level}`, "marker-end": `url(#tip-${arrow.level})` }, shape("title", {}, `${count(arrow.count, "VIP")} from ${arrow.from} to ${arrow.to}`)));
    ends.push({ ...arrow, x: at, lane: to, first: Math.min(from, to), last: Math.max(from, to) });
  }

  // Words stand to the right of the arrows that they would cross, where there is room.
  const taken = lanes.map(() => []);
  const write = (text, lane, from, limit, farthest = limit) => {
    const size = text.length * 8 + 4;
    for (const { x: line } of ends.filter(arrow => arrow.first <= lane && lane <= arrow.last).sort((a, b) => a.x - b.x)) {
      if (line > from - 8 && line < from + size) from = line + 8;
    }
    if (from > farthest || from + size > limit || taken[lane].some(other => other.from < from + size && from < other.to)) return;
    taken[lane].push({ from, to: from + size });
    words.push(shape("text", { x: from, y: base(lane) - high / 2 + 5, class: "label" }, text));
  };
  lanes.forEach((lane, index) => lane.spans.forEach(span => write(span.label, index, x(span.from) + 8, x(span.to))));
  // An earlier gain must not appear in the time in which a node is away.
  lanes.forEach((lane, index) => {
    for (const span of lane.spans.filter(span => !["failing", "lone"].includes(span.kind))) taken[index].push({ from: x(span.from), to: x(span.to) });
  });
  // VIPs that come from several lanes at one moment are one number.
  const gains = [];
  for (const arrow of one ? [] : ends.toSorted((a, b) => a.x - b.x)) {
    const same = gains.findLast(gain => gain.lane === arrow.lane && arrow.x - gain.x < 2 * NEAR);
    if (same) Object.assign(same, { x: arrow.x, count: same.count + arrow.count }); else gains.push({ ...arrow });
  }
  for (const gain of gains.reverse()) write(`+${gain.count.toLocaleString("en")}`, gain.lane, gain.x + 8, width - right, gain.x + 8 * NEAR);
  svg.append(...words);
  svg.setAttribute("aria-label", summary.join(". "));
  box.replaceChildren(svg);
  const showAges = now => states.forEach((text, lane) => { text.textContent = cut(stateOf(lane, now)[0], wide ? left - 8 : width); });
  showAges(end);
  return showAges;
}
