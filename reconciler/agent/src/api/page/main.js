"use strict";
// Joins the node's replies and the reader's choices, and shows what has changed.

const WINDOWS = [["5m", "5 min", 5 * MINUTE], ["1h", "1 hour", HOUR], ["12h", "12 hours", 12 * HOUR], ["7d", "7 days", 7 * DAY], ["30d", "30 days", 30 * DAY]];
/** Rows and entries that a click adds. */
const ROWS = 100, ENTRIES = 20;
/** Incidents that are asked for; more of them for long windows. */
const INCIDENTS = 200, ALL_INCIDENTS = 2000;

const page = {
  status: null, text: "", wasSilent: false,
  /** The replies of `/history`: the totals of 12 hours, and the events for the picture and for the timeline. */
  totals: null, drawn: { events: [] }, listed: { events: [] },
  hasHistory: true, askedAt: -Infinity, isAsking: false, shouldAskAgain: false,
  query: "", window: "", isTyping: false, shouldReveal: false, rows: ROWS, entries: ENTRIES, drawnAt: 0, showAges: null,
};

const subject = () => subjectOf(page.query, page.status);

/** The chosen window. Without a choice: one in which the present problem, or else the last night, is easy to see. */
function chosenWindow(level) {
  const chosen = WINDOWS.find(([name]) => name === page.window);
  if (chosen) return chosen;
  const now = Date.parse(page.status.time);
  const ages = [...eventsIn(page.drawn), ...eventsOf(page.status)].filter(event => event.level === "incident").map(event => now - Date.parse(event.time)).filter(age => age < 12 * HOUR);
  const needed = !ages.length ? 12 * HOUR : ages.reduce((one, other) => level === FINE ? Math.max(one, other) : Math.min(one, other)) * 1.1;
  return WINDOWS.find(([, , length]) => length >= needed) ?? WINDOWS[2];
}

function silentVerdict() {
  const cause = contact.fault ? [contact.fault] : [];
  if (!page.status) return { level: BROKEN, sentence: "The node gives no status.", lines: cause };
  const sentence = `${page.status.node} has not answered${contact.fault ? " properly" : ""} since ${clock(contact.heard.wall, Date.now())}.`;
  return { level: BROKEN, sentence, lines: [...cause, "This page shows its last status. Look at the page of another node."] };
}

function showVerdict() {
  const { status } = page;
  if (!status && !page.wasSilent) return;
  const verdict = page.wasSilent ? silentVerdict() : verdictOf(status);
  document.title = `${verdict.level === FINE ? "" : "! "}${status?.cluster ?? "rendezvip"}: ${verdict.sentence}`;
  $("verdict").className = verdict.level;
  fill($("sentence"), verdict.sentence);
  fill($("problems"), ...verdict.lines.map(line => element("li", { "data-key": line.replace(/\d\w*/g, "") }, line)));
  if (status) fill($("place"), `${status.cluster ? `Cluster ${status.cluster}` : "No cluster yet"}, seen by ${status.node} at ${clock(status.time, status.time)}`);
}

/** The summary of the last 12 hours. The node counts, because the page loads only the latest events. */
function summary() {
  if (!page.totals || page.wasSilent) return "";
  const { level } = verdictOf(page.status), { incidents, longest_unanswered_ms: gap } = page.totals;
  if (!incidents) return level === FINE ? "No incident in the last 12 hours." : "";
  // While VIPs are not served, the longest time is not over.
  const longest = level === BROKEN || gap === undefined ? "" : `; the longest time without an answer was at most ${silence(gap)}`;
  return `${count(incidents, "incident")} in the last 12 hours${longest}.`;
}

/** The events of a reply, or what the status shows of them. */
function eventsIn({ events }) {
  const { vip } = subject();
  return page.hasHistory ? events : eventsOf(page.status).filter(event => !vip || event.vips?.includes(vip));
}

function showPicture() {
  const { status, drawn } = page, of = subject(), now = Date.parse(status.time), [name, words, length] = chosenWindow(verdictOf(status).level);
  for (const input of document.getElementsByName("window")) input.checked = input.value === name;
  // The owners before the first loaded event are unknown.
  const known = drawn.omitted && drawn.events.length ? Date.parse(drawn.events[0].time) : -Infinity;
  const start = Math.min(Math.max(now - length, known), now - 1000);
  const what = of.vip || of.pool ? `Who had ${of.vip ?? `the VIPs of ${of.pool}`}` : "Who had the VIPs";
  fill($("picture-title"), `${what} ${start > now - length ? `since ${clock(start, now)}` : `in the last ${words.replace("min", "minutes").replace(/^1 /, "")}`}`);
  page.showAges = draw($("picture"), status, of.vip || of.pool ? matching(of, status) : status.vips, eventsIn(drawn), Boolean(of.vip), start);
  page.drawnAt = performance.now();
}

function showTimeline(of, now) {
  const events = eventsIn(page.listed), { omitted } = page.listed;
  const concerns = event => of.node ? [event.node, event.from, event.to].includes(of.node) : !of.text || event.message.toLowerCase().includes(of.text) || event.vips?.includes(of.text);
  const incidents = incidentsOf(events).filter(group => group.some(concerns) && (!$("incidents").checked || group.some(event => event.level === "incident")));
  offer($("older"), "Show older", tell($("timeline"), incidents, now, page.entries));
  let remark = "";
  if (!incidents.length && omitted) remark = `Nothing in the last ${count(events.length, "event")}: see rendezvip history.`;
  else if (!incidents.length) remark = page.query.trim() ? "Nothing is recorded about it." : "Nothing is recorded yet.";
  else if (!page.hasHistory) remark = "This node keeps no history. The list shows when each current state began.";
  else if (omitted && page.entries >= incidents.length) remark = `${count(omitted, "older event")}: see rendezvip history.`;
  fill($("gap"), remark);
}

function showTables(status, of, now) {
  const found = matching(of, status);
  offer($("more"), "Show more", showVips($("vips").tBodies[0], found, status, page.rows));
  fill($("vips-title"), page.query.trim() ? `${found.length.toLocaleString("en")} of ${count(status.vips.length, "VIP")}` : count(status.vips.length, "VIP"));
  $("vips").hidden = !found.length;
  showServices(status, of, found, page.rows);
  showNodes($("nodes").tBodies[0], status, now);
  showOtherHosts(status);
  const newest = status.attemptedRevision && status.attemptedRevision !== status.revision ? `, newest is ${short(status.attemptedRevision)}` : "";
  fill($("runs"), (status.revision ? `The cluster runs ${short(status.revision)}` : "The cluster runs no revision yet") + newest + ".");
  const names = new Set([...status.members.map(member => member.node), ...status.vips.flatMap(vip => [vip.pool, ...vip.names ?? []])]);
  fill($("names"), ...[...names].slice(0, 200).map(name => element("option", { value: name })));
}

/** Shows everything that depends on the status, the events or the search. */
function show() {
  showVerdict();
  if (!page.status) return;
  const status = { ...page.status, isOld: page.wasSilent }, now = Date.parse(status.time), of = subject();
  const focused = document.activeElement, section = focused?.closest("section");
  document.querySelector("main").hidden = false;
  $("now").hidden = !status.members.length;
  showOwners($("owners"), status);
  fill($("latest"), summary());
  showPicture();
  showTimeline(of, now);
  showTables(status, of, now);
  // The link of a VIP that has moved is in another card or row.
  if (section && focused !== document.activeElement) {
    [...section.querySelectorAll("a[data-key]")].find(link => link.dataset.key === focused.dataset.key)?.focus({ preventScroll: true });
  }
}

/** A button for what is left out. */
function offer(button, text, rest) {
  button.hidden = !rest;
  fill(button, `${text} (${rest.toLocaleString("en")})`);
}

/** Scrolls to the result of the search. */
function reveal() {
  const { vip } = subject(), result = $(vip ? "tools" : "vips-title");
  page.shouldReveal = false;
  result.scrollIntoView();
  result.focus({ preventScroll: true });
}

/** Shows the search and the window that the page has now. */
async function refresh() {
  if (!page.status) return;
  show();
  await Promise.all([askHistory(), explain()]);
  if (page.shouldReveal) reveal();
}

/** Follows the URL after a link, a pasted address, Back or Forward. */
function navigate() {
  Object.assign(page, placeNow(), { isTyping: false, rows: ROWS, entries: ENTRIES });
  $("find").value = page.query;
  // The browser itself restores the position of an entry that it has shown before.
  page.shouldReveal = Boolean(page.query) && !history.state?.isShown;
  history.replaceState({ isShown: true }, "");
  refresh();
}

/** Stores a choice of the reader in the URL. The keys of one search share an entry of the browser's history. */
function choose(choice) {
  const method = choice.isTyping && page.isTyping ? "replaceState" : "pushState";
  Object.assign(page, { isTyping: false, shouldReveal: false }, choice);
  history[method]({ isShown: true }, "", hashOf(page));
  refresh();
}

async function explain() {
  const { vip } = subject(), why = vip && contentOf(await ask(`why?vip=${encodeURIComponent(vip)}`), "ranking");
  if (vip !== subject().vip) return;
  $("one").hidden = !why;
  if (why) showOne($("one"), why, page.status);
}

/** The routes for the totals, the picture and the timeline. */
function historyRoutes() {
  const { vip, pool, node } = subject(), most = ["7d", "30d"].includes(page.window) ? ALL_INCIDENTS : INCIDENTS;
  const route = filters => `history?${new URLSearchParams(Object.entries(filters).filter(([, value]) => value !== undefined))}`;
  const drawn = { vips: 8, incidents: most, vip, pool }, level = $("incidents").checked ? "incident" : undefined;
  return [{ since: "12h", limit: 0 }, drawn, { ...drawn, node, level }].map(route);
}

/** Loads the history. A node renders one reply at a time, so a call during a request only repeats that request. */
async function askHistory() {
  page.shouldAskAgain = true;
  if (page.isAsking) return;
  page.isAsking = true;
  try {
    while (page.shouldAskAgain) {
      Object.assign(page, { shouldAskAgain: false, askedAt: performance.now() });
      const routes = historyRoutes(), requests = new Map([...new Set(routes)].map(route => [route, ask(route)]));
      const replies = await Promise.all(routes.map(route => requests.get(route)));
      if (`${routes}` !== `${historyRoutes()}`) continue;
      const [recent, drawn, listed] = replies.map(reply => contentOf(reply, "events"));
      page.hasHistory = replies[0].code !== 404;
      page.totals = recent?.totals;
      if (drawn && listed) Object.assign(page, { drawn, listed });
      // The next status brings another attempt.
      else if (page.hasHistory) page.askedAt = -Infinity;
      show();
    }
  } finally {
    page.isAsking = false;
  }
}

/** Takes a new status. */
function take(status, text) {
  // The assessment is the last key. Its ages count on, like the time.
  const content = text.split('"assessment":{"grade"')[0].replace(`"time":"${status.time}"`, "");
  const isFirst = !page.status, hasChanged = content !== page.text;
  Object.assign(page, { status, text: "" });
  if (isFirst) refresh();
  if (hasChanged) show();
  else if (performance.now() - page.drawnAt > 5e3) showPicture();
  else page.showAges(Date.parse(status.time));
  showVerdict();
  // A status that could not be shown counts as a change next time.
  page.text = content;
  if (hasChanged && !isFirst) {
    explain();
    // Events reach the history a moment after the status.
    setTimeout(askHistory, 700);
  } else if (performance.now() - page.askedAt > 15e3) askHistory();
}

/** Takes a status, or keeps the last good one if this one cannot be shown. */
function takeOrKeep(status, text) {
  const known = page.status;
  try {
    take(status, text);
  } catch (error) {
    page.status = known;
    show();
    throw error;
  }
}

/** Turns the page red, or back. */
function judgeContact() {
  const hasChanged = page.wasSilent !== isSilent();
  page.wasSilent = isSilent();
  if (hasChanged) show(); else if (page.wasSilent) showVerdict();
}

for (const [value, words] of WINDOWS) {
  const input = element("input", { type: "radio", name: "window", value });
  input.onchange = () => choose({ window: value });
  $("windows").append(element("label", {}, input, element("span", {}, words)));
}
$("older").onclick = () => { page.entries += 5 * ENTRIES; show(); };
$("more").onclick = () => { page.rows += 5 * ROWS; show(); };
$("tools").onsubmit = event => event.preventDefault();
$("find").oninput = () => choose({ query: $("find").value, isTyping: true, rows: ROWS, entries: ENTRIES });
$("find").onchange = () => { page.isTyping = false; };
$("incidents").onchange = refresh;
document.onkeydown = event => {
  if (event.key !== "/" || event.target.matches("input")) return;
  event.preventDefault();
  $("find").focus();
};
// A link to the present search changes no URL.
document.onclick = event => { if (event.target.closest("a")?.href === location.href) reveal(); };
let resized;
addEventListener("resize", () => { clearTimeout(resized); resized = setTimeout(show, 100); });
addEventListener("hashchange", navigate);
navigate();
poll(takeOrKeep, judgeContact);
