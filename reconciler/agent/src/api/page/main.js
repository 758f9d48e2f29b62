"use strict";
// Asks the node, and shows what changed.

const WINDOWS = [["5m", "5 min", 5 * MINUTE], ["1h", "1 hour", HOUR], ["12h", "12 hours", 12 * HOUR], ["7d", "7 days", 7 * DAY], ["30d", "30 days", 30 * DAY]];
/** Rows and entries that a click adds. */
const ROWS = 100, ENTRIES = 20;
/** Events that are asked for; more of them for long windows. */
const EVENTS = 500, ALL_EVENTS = 5000;

const page = {
  status: null, text: "", silentSince: null,
  events: [], incidents: [], answer: "", omitted: 0, hasHistory: true, askedAt: 0, asked: "",
  query: "", window: "", rows: ROWS, entries: ENTRIES, drawnAt: 0, showAges: null,
};

/** What the search names exactly: a VIP by its address or name, a pool or a node. */
function subject() {
  const query = page.query.trim().toLowerCase(), { vips, members } = page.status;
  if (!query) return {};
  const found = vips.find(vip => vip.vip === query) ?? vips.find(vip => vip.names?.includes(query));
  if (found) return { vip: found.vip };
  if (members.some(member => member.node === query)) return { node: query };
  return vips.some(vip => vip.pool === query) ? { pool: query } : { text: query };
}

/** The VIPs that contain every word of the search in address, names, pool, its texts, owner or state. */
function matching(vips) {
  const words = page.query.toLowerCase().split(/\s+/).filter(Boolean);
  const about = new Map(Object.entries(page.status.pools ?? {}).map(([pool, texts]) => [pool, aboutOf(texts).map(([, text]) => text).join(" ").toLowerCase()]));
  return words.length ? vips.filter(vip => {
    const text = `${vip.vip} ${vip.names?.join(" ") ?? ""} ${vip.pool} ${about.get(vip.pool) ?? ""} ${vip.actual ?? "nobody"} ${vip.state}`;
    return words.every(word => text.includes(word));
  }) : vips;
}

/** The chosen window. Without a choice: one in which the present problem, or else the last night, is easy to see. */
function chosenWindow(level) {
  const chosen = WINDOWS.find(([name]) => name === page.window);
  if (chosen) return chosen;
  const now = Date.parse(page.status.time);
  const ages = [...eventsNow(), ...eventsOf(page.status)].filter(event => event.level === "incident").map(event => now - Date.parse(event.time)).filter(age => age < 12 * HOUR);
  const needed = !ages.length ? 12 * HOUR : (level === FINE ? Math.max(...ages) : Math.min(...ages)) * 1.1;
  return WINDOWS.find(([, , length]) => length >= needed) ?? WINDOWS[2];
}

function showVerdict(verdict) {
  const { status } = page, now = Date.parse(status.time);
  if (page.silentSince) verdict = { level: BROKEN, sentence: `${status.node} has not answered since ${clock(page.silentSince, Date.now())}.`, lines: ["This page shows its last status. Look at the page of another node."] };
  document.title = `${verdict.level === FINE ? "" : "! "}${status.cluster ?? "rendezvip"}: ${verdict.sentence}`;
  $("place").textContent = `${status.cluster ? `Cluster ${status.cluster}` : "No cluster yet"}, seen by ${status.node} at ${clock(now, now)}`;
  $("verdict").className = verdict.level;
  if ($("sentence").textContent !== verdict.sentence) $("sentence").textContent = verdict.sentence;
  $("problems").replaceChildren(...verdict.lines.map(line => element("li", {}, line)));
}

function showLatest(now) {
  const recent = incidentsOf(page.incidents).filter(events => events.some(event => event.level === "incident") && now - Date.parse(events[0].time) < 12 * HOUR);
  // While VIPs are not served, the longest time is not over.
  const { level } = verdictOf(page.status), gap = level === BROKEN ? undefined : longest(page.incidents.filter(event => now - Date.parse(event.time) < 12 * HOUR));
  $("latest").textContent = !page.hasHistory || page.asked.includes("&") ? "" : !recent.length ? level === FINE ? "No incident in the last 12 hours." : ""
    : `${count(recent.length, "incident")} in the last 12 hours${gap === undefined ? "" : `; the longest time without an answer was at most ${silence(gap)}`}.`;
}

/** The events, or what the status shows of them. */
function eventsNow() {
  const { vip } = subject();
  return page.hasHistory ? page.events : eventsOf(page.status).filter(event => !vip || event.vips?.includes(vip));
}

function showPicture() {
  const { status } = page, of = subject(), now = Date.parse(status.time), [name, words, length] = chosenWindow(verdictOf(status).level);
  for (const input of document.getElementsByName("window")) input.checked = input.value === name;
  const what = of.vip || of.pool ? `Who had ${of.vip ?? `the VIPs of ${of.pool}`}` : "Who had the VIPs";
  $("picture-title").textContent = `${what} in the last ${words.replace("min", "minutes").replace(/^1 /, "")}`;
  const vips = status.vips.filter(vip => of.vip ? vip.vip === of.vip : !of.pool || vip.pool === of.pool);
  page.showAges = draw($("picture"), status, vips, eventsNow(), Boolean(of.vip), now - length);
  page.drawnAt = performance.now();
}

/** Draws everything again that depends on the status, the events or the search. */
function show() {
  const { status } = page, now = Date.parse(status.time), of = subject(), events = eventsNow();
  document.querySelector("main").hidden = false;
  showVerdict(verdictOf(status));
  $("now").hidden = !status.members.length;
  showOwners($("owners"), status, pick);
  if (!of.vip && !of.pool) showLatest(now);
  showPicture();

  const concerns = event => of.node ? [event.node, event.from, event.to].includes(of.node) : !of.text || event.message.toLowerCase().includes(of.text) || event.vips?.includes(of.text);
  const incidents = incidentsOf(events).filter(group => group.some(concerns) && (!$("incidents").checked || group.some(event => event.level === "incident")));
  offer($("older"), "Show older", tell($("timeline"), incidents, now, page.entries));
  $("gap").textContent = !incidents.length ? of.text || of.vip || of.node || of.pool ? page.omitted ? `Nothing in the last ${count(events.length, "event")}: see rendezvip history${of.node ? ` --node ${of.node}` : ""}.` : "Nothing is recorded about it." : "Nothing is recorded yet."
    : !page.hasHistory ? "This node keeps no history. The list shows when each current state began."
    : page.omitted && page.entries >= incidents.length ? `${count(page.omitted, "older event")}: see rendezvip history.` : "";

  showTables(status, of, now);
}

function showTables(status, of, now) {
  const found = matching(status.vips), had = document.activeElement?.closest?.("#vips button")?.textContent;
  const rest = showVips($("vips").tBodies[0], found, status, page.rows, pick);
  if (had) [...$("vips").querySelectorAll("button")].find(button => button.textContent === had)?.focus();
  $("vips-title").textContent = page.query ? `${found.length.toLocaleString("en")} of ${count(status.vips.length, "VIP")}` : count(status.vips.length, "VIP");
  $("vips").hidden = !found.length;
  offer($("more"), "Show more", rest);
  showServices(status, page.query, page.rows);
  showNodes($("nodes").tBodies[0], status, now);
  showOtherHosts(status);
  const newest = status.attemptedRevision && status.attemptedRevision !== status.revision ? `, newest is ${short(status.attemptedRevision)}` : "";
  $("runs").textContent = (status.revision ? `The cluster runs ${short(status.revision)}` : "The cluster runs no revision yet") + newest + ".";
  if ($("names").childElementCount === 0) {
    const names = new Set([...status.members.map(member => member.node), ...status.vips.flatMap(vip => [vip.pool, ...vip.names ?? []])]);
    $("names").append(...[...names].slice(0, 200).map(name => element("option", { value: name })));
  }
}

/** A button for what is left out. It stays the same element, so that it keeps the focus. */
function offer(button, text, rest) {
  button.hidden = !rest;
  button.textContent = `${text} (${rest.toLocaleString("en")})`;
}

/** Searches for a text, and remembers it in the address, so that it can be sent to somebody. */
function search(text) {
  Object.assign(page, { query: text, rows: ROWS, entries: ENTRIES });
  if ($("find").value !== text) $("find").value = text;
  remember();
  if (!page.status) return;
  show();
  askHistory();
  explain();
}

/** Searches for the VIP or the owner that the reader has chosen, and scrolls to the result. */
function pick(text) {
  search(text);
  $("find").focus({ preventScroll: true });
  $(subject().vip ? "tools" : "vips-title").scrollIntoView();
}

function remember() {
  const parts = new URLSearchParams(Object.entries({ find: page.query.trim(), last: page.window }).filter(([, value]) => value));
  history.replaceState(null, "", parts.size ? `#${parts}` : location.pathname);
}

async function explain() {
  const { vip } = subject();
  const answer = vip ? await fetch(`why?vip=${encodeURIComponent(vip)}`).catch(() => null) : null;
  const why = answer?.ok ? await answer.json() : null;
  if (vip !== subject().vip) return;
  $("one").hidden = !why;
  if (why) showOne($("one"), why);
}

async function askHistory() {
  const { vip, pool } = subject(), long = ["7d", "30d"].includes(page.window);
  const about = vip ? `&vip=${encodeURIComponent(vip)}` : pool ? `&pool=${encodeURIComponent(pool)}` : "";
  const asked = page.asked = `${long ? ALL_EVENTS : EVENTS}${about}`;
  page.askedAt = performance.now();
  const answer = await fetch(`history?vips=8&limit=${asked}`, { cache: "no-store" }).catch(() => null);
  const text = answer?.ok ? await answer.text() : "";
  // The search may have changed meanwhile.
  if (asked !== page.asked) return;
  if (answer?.status === 404) page.hasHistory = false;
  if (!answer?.ok) return;
  const { events, omitted } = JSON.parse(text), content = JSON.stringify(events);
  let incidents = events;
  // A busy night has more events than the page shows.
  if (omitted && !about && Date.now() - Date.parse(events[0]?.time) < 12 * HOUR) {
    const answer = await fetch(`history?vips=0&level=incident&since=12h&limit=${ALL_EVENTS}`, { cache: "no-store" }).catch(() => null);
    if (answer?.ok) ({ events: incidents } = await answer.json());
    if (asked !== page.asked) return;
  }
  const changed = content !== page.answer || !page.hasHistory;
  Object.assign(page, { events, incidents, omitted, answer: content, hasHistory: true });
  if (changed) show();
}

/** Takes a new status. Draws only what changed, so that nothing moves under the reader's hands. */
async function take(text) {
  // The assessment is the last key. Its ages count on, like the time.
  const status = JSON.parse(text), content = text.split('"assessment":{"grade"')[0].replace(`"time":"${status.time}"`, "");
  const first = !page.status, changed = content !== page.text || page.silentSince;
  Object.assign(page, { status, text: content, silentSince: null });
  if (first) await askHistory();
  if (changed) { show(); explain(); } else { showVerdict(verdictOf(status)); if (performance.now() - page.drawnAt > 5e3) showPicture(); else page.showAges(Date.parse(status.time)); }
  // Events reach the history a moment after the status.
  if (changed && !first) setTimeout(askHistory, 700);
  else if (performance.now() - page.askedAt > 15e3) askHistory();
}

async function update() {
  const began = performance.now(), answer = await fetch("status", { cache: "no-store" }).catch(() => null);
  const text = answer?.ok ? await answer.text().catch(() => null) : null;
  if (text) await take(text);
  else if (page.status) { page.silentSince ??= Date.now(); showVerdict(); }
  else $("sentence").textContent = answer?.status === 503 ? "The node is starting." : "The node does not answer.";
  // A large status is asked for less often.
  setTimeout(update, document.hidden ? 5000 : Math.max(1000, 20 * (performance.now() - began)));
}

for (const [value, words] of WINDOWS) {
  const input = element("input", { type: "radio", name: "window", value });
  input.onchange = () => { page.window = value; remember(); show(); askHistory(); };
  $("windows").append(element("label", {}, input, element("span", {}, words)));
}
$("older").onclick = () => { page.entries += 5 * ENTRIES; show(); };
$("more").onclick = () => { page.rows += 5 * ROWS; show(); };
$("tools").onsubmit = event => event.preventDefault();
$("find").oninput = () => search($("find").value);
$("incidents").onchange = () => show();
document.onkeydown = event => {
  if (event.key !== "/" || event.target.matches("input")) return;
  event.preventDefault();
  $("find").focus();
};
let resized;
addEventListener("resize", () => { clearTimeout(resized); resized = setTimeout(() => page.status && show(), 100); });
const opened = new URLSearchParams(location.hash.slice(1));
page.query = $("find").value = opened.get("find") ?? "";
page.window = opened.get("last") ?? "";
update();
