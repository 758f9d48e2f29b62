"use strict";
// Polls the node, and knows whether its last good reply is recent enough to be believed.

/** A status that is older than this is no longer shown as the present. */
const FRESH = 4400;
/** The times from one request to the next. A large status gets the longer one. */
const SHORTEST_POLL = 1000, LONGEST_POLL = 2000;
/** A reply that brings no byte for this time is given up. */
const STALLED = 6000;
/** A node renews its status at least every five seconds. */
const FROZEN = 7000;

/** Both clocks of the browser: the first stops while a laptop sleeps, and the second can be set back. */
const moment = () => ({ steady: performance.now(), wall: Date.now() });
const since = ({ steady, wall }) => Math.max(performance.now() - steady, Date.now() - wall);

const contact = {
  /** The moment of the last good reply, or else of the page's start. */
  heard: moment(),
  hasHeard: false,
  /** The `time` of the latest status, and the moment at which it first arrived. */
  renewed: null,
  /** Why the latest reply was no good. Empty if it was, or if none came. */
  fault: "",
};

const isSilent = () => since(contact.heard) > FRESH || (!contact.hasHeard && contact.fault !== "");

/** Asks the node. Returns `code` and `text`, which are undefined if no whole reply arrives. */
async function ask(route) {
  const control = new AbortController();
  let timer;
  const watch = () => { clearTimeout(timer); timer = setTimeout(() => control.abort(), STALLED); };
  try {
    watch();
    const reply = await fetch(route, { cache: "no-store", signal: control.signal });
    const progress = new TransformStream({ transform(part, output) { watch(); output.enqueue(part); } });
    return { code: reply.status, text: await new Response(reply.body.pipeThrough(progress)).text() };
  } catch {
    return {};
  } finally {
    clearTimeout(timer);
  }
}

/** The JSON of a reply, if it has these lists. A proxy may send any other text. */
function contentOf({ code, text }, ...lists) {
  try {
    const content = JSON.parse(text);
    return code === 200 && lists.every(list => Array.isArray(content[list])) ? content : undefined;
  } catch {
    return undefined;
  }
}

/** Asks once, and passes a status to `take`. Returns the fault of the reply: empty for a good one, undefined for none. */
async function pollOnce(take) {
  const began = moment();
  // Another thread than the event loop answers for the status.
  const [reply, health] = await Promise.all([ask("status"), ask("healthz?check=event-loop")]);
  if (reply.code === undefined || health.code === undefined) return undefined;
  if (reply.code === 503 && reply.text.startsWith("starting")) return "The node is starting.";
  const status = contentOf(reply, "members", "vips");
  if (Number.isNaN(Date.parse(status?.time))) return reply.code === 200 ? "The latest reply is no status." : `The latest reply is the HTTP error ${reply.code}.`;
  const took = since(began);
  take(status, reply.text);
  if (contact.renewed?.time !== status.time) contact.renewed = { time: status.time, ...moment() };
  if (health.code === 503) return "The daemon hangs.";
  if (since(contact.renewed) > FROZEN) return "The replies repeat an old status.";
  return took > FRESH ? `The latest reply took ${age(took)}.` : "";
}

/** Polls for ever. `take` gets each status and its text, and `judge` is called whenever `isSilent` may have changed. */
async function poll(take, judge) {
  setInterval(judge, 100);
  document.addEventListener("visibilitychange", judge);
  for (;;) {
    const began = performance.now();
    const fault = await pollOnce(take).catch(error => `The page cannot show the latest reply: ${error.message}.`);
    contact.fault = fault ?? "";
    if (fault === "") Object.assign(contact, { heard: moment(), hasHeard: true });
    judge();
    const took = performance.now() - began, interval = document.hidden ? LONGEST_POLL : Math.min(LONGEST_POLL, Math.max(SHORTEST_POLL, 5 * took));
    await new Promise(resolve => setTimeout(resolve, Math.max(100, interval - took)));
  }
}
