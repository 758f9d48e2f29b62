"use strict";
// The sentence at the top: is all well, and if not, what is wrong?
//
// Each check returns findings `{ level, clause, lines }`: a clause for the sentence, and lines with details and remedies.

const BROKEN = "broken", WARNING = "warning", FINE = "fine";
/** A VIP on its way is no problem before this time. */
const MOVE = 5e3;
/** Nodes that get a line of their own. */
const NODES = 5;

/** All notes of a node or VIP. */
const notesOf = it => [it.note, ...it.moreNotes ?? []].filter(Boolean);
const noteOf = (it, reason) => notesOf(it).some(note => note.reason === reason);
const conditionOf = (status, type) => status.conditions.find(condition => condition.type === type);
const are = (things, one = "is", several = "are") => things.length === 1 ? one : several;

/** VIPs that no node serves. */
function notServed(status) {
  const now = Date.parse(status.time);
  return status.vips.filter(vip => vip.state === "unowned" || vip.state === "refused" ||
    vip.state === "moving" && now - Date.parse(vip.since) > MOVE);
}

/** Without a majority: the number of nodes that this one reaches, and of all. */
function withoutMajority(status) {
  const all = status.members.length, view = status.view;
  const reached = view ? all - view.missing.length : 1;
  const lost = conditionOf(status, "Ready")?.reason === "NoQuorum" || view && !view.established && reached * 2 <= all;
  return lost || status.vips.some(vip => noteOf(vip, "ServedAlone")) ? { reached, all } : null;
}

/** A line for all VIPs of a pool with the same problem, and a few lines at most. */
function byReason(vips, reason) {
  const groups = [...grouped(vips, vip => `${vip.pool}\n${reason(vip)}`).values()];
  const lines = groups.map(group => `${list(group.map(vip => vip.vip))} of ${group[0].pool}: ${reason(group[0])}`);
  return lines.length > 4 ? [...lines.slice(0, 3), `and ${lines.length - 3} more problems, listed below`] : lines;
}

function checkMajority(status) {
  const missing = status.view?.missing ?? [], alone = status.vips.filter(vip => noteOf(vip, "ServedAlone"));
  const lines = [
    `${status.node} does not reach ${missing.length ? list(missing, 6) : "the other nodes"}. The VIPs may be served there: look at the page of another node.`,
    "If no node has a quorum, start nodes or fix the network between them.",
  ];
  if (alone.length) lines.unshift(`Split brain is possible for ${count(alone.length, "VIP")}, as their pools set partition: available.`);
  return [{ level: BROKEN, lines }];
}

function checkVips(status, lone) {
  const now = Date.parse(status.time), found = [], down = lone ? [] : notServed(status);
  const why = vip => vip.note?.message ?? (vip.state === "moving" ? `on the way to ${vip.desired} for ${age(now - Date.parse(vip.since))}` : "no eligible node");
  const failing = status.members.filter(member => member.state === "alive").flatMap(member =>
    notesOf(member).filter(note => note.reason === "CheckFailed").map(note => `${member.node}: ${note.message}`));
  if (down.length) found.push({ level: BROKEN, lines: [...byReason(down, why), ...failing.slice(0, NODES)] });
  const claimed = status.vips.filter(vip => vip.state === "conflict");
  if (claimed.length) found.push({ level: BROKEN, clause: `another host claims ${list(claimed.map(vip => vip.vip), 2)}`,
    lines: byReason(claimed, vip => `${vip.note?.message ?? "another host claims it"}. Some clients reach that host: remove the address there.`) });
  const contradicted = status.vips.filter(vip => noteOf(vip, "Unresolved"));
  if (contradicted.length) found.push({ level: WARNING, clause: `a check on the network contradicts ${count(contradicted.length, "VIP")}`,
    lines: byReason(contradicted, vip => vip.note.message) });
  return found;
}

function checkNodes(status, lone) {
  const now = Date.parse(status.time), found = [];
  const absences = [["dead", "dead", "has sent no heartbeats"], ["suspect", "hard to reach", "has missed heartbeats"],
    ["joining", "joining", "runs, but has not been a member"]];
  for (const [state, words, detail] of lone ? [] : absences) {
    const members = status.members.filter(member => (member.joining ? "joining" : member.state) === state);
    if (members.length) found.push({ level: WARNING, clause: `${list(members.map(it => it.node))} ${are(members)} ${words}`,
      lines: members.slice(0, NODES).map(it => `${it.node} ${detail} since ${clock(it.since, now)}, for ${age(now - Date.parse(it.since))}.`) });
  }
  // The conditions have the first four reasons, and the others are no problems.
  const elsewhere = ["Drained", "Stalled", "AllChecksFailing", "CheckFailed", "Unschedulable", "NodesUndeclared"];
  const here = member => notesOf(member).filter(note => !elsewhere.includes(note.reason));
  const noted = status.members.filter(member => member.state === "alive" && here(member).length);
  if (noted.length) found.push({ level: WARNING, clause: `${list(noted.map(it => it.node))} ${are(noted, "reports a problem", "report problems")}`,
    lines: noted.slice(0, NODES).flatMap(it => here(it).map(note => `${it.node}: ${short(note.message)}`)) });
  return found;
}

function checkRedundancy(status) {
  const fragile = Object.entries(status.redundant ?? {}).filter(([, condition]) => condition.status === "False");
  if (!fragile.length) return [];
  return [{ level: WARNING, clause: `one failure would stop ${list(fragile.map(([pool]) => pool))}`,
    lines: fragile.slice(0, NODES).map(([pool, condition]) => `${pool}: ${short(condition.message)}`) }];
}

function checkCommits(status) {
  const [ready, reconciling, stalled] = ["Ready", "Reconciling", "Stalled"].map(type => conditionOf(status, type) ?? {}), found = [];
  const add = (condition, clause) => found.push({ level: WARNING, clause, lines: [short(condition.message)] });
  if (ready.reason === "NothingActivated") add(reconciling.status === "True" ? reconciling : ready);
  if (stalled.status === "True" && !["ForeignClaim", "Refused", "Unresolved", "Conflict"].includes(stalled.reason)) add(stalled, "the newest commit is refused");
  if (reconciling.status === "True" && !["Activating", "Fetching", "Moving", "UpToDate"].includes(reconciling.reason)) add(reconciling, "new commits do not arrive");
  const clauses = {
    AllChecksFailing: "a health check fails on all nodes",
    WaitsForSuccessor: "the newest commit waits",
    NotDeclared: status.roster ? `${status.node} has no seat` : `the repository does not declare ${status.node}`,
    RosterStuck: "the roster does not follow the Nodes",
  };
  if (ready.status === "False" && clauses[ready.reason]) add(ready, clauses[ready.reason]);
  return found;
}

/** The members with what they have in common, as a clause. */
const clauseOf = (members, one, several) => members.length ? [`${list(members.map(it => it.node))} ${are(members, one, several)}`] : [];
const drainedOf = status => clauseOf(status.members.filter(member => noteOf(member, "Drained") && member.state !== "dead"), "is drained", "are drained");

/** What the newest commit waits for. */
function waitsOf(status) {
  const rollout = status.rollout, waiting = rollout?.waiting;
  const undo = rollout?.undo;
  if (undo) {
    const elapsed = age(Math.max(0, Date.parse(status.time) - Date.parse(undo.since)));
    const why = undo.reason ? ` (${short(undo.reason)})` : "";
    return [`git and the cluster differ since an undo on ${undo.node} ${elapsed} ago${why}`];
  }
  if (!waiting) return rollout?.hold === undefined ? [] : ["new commits are held"];
  if (waiting.held) return ["the newest commit is held"];
  const soak = rollout.soakSeconds * 1e3, elapsed = it => Math.min(soak, Math.max(0, Date.parse(status.time) - Date.parse(it.since)));
  const part = it => it.problem ? `${it.cluster} (${short(it.problem)})`
    : it.since ? `${it.cluster} (${age(elapsed(it))} of ${age(soak)} without an incident)` : it.cluster;
  return [`the newest commit waits for ${list(waiting.for.map(part))}`];
}

/** What is planned or passes by itself. */
function noticesOf(status) {
  const moving = status.vips.filter(vip => vip.state === "moving");
  return [
    ...waitsOf(status),
    ...drainedOf(status),
    ...clauseOf(status.members.filter(member => member.state === "left"), "was stopped", "were stopped"),
    ...moving.length ? [`${count(moving.length, "VIP")} ${are(moving)} moving`] : [],
  ];
}

function sentenceOf(status, lone, clauses) {
  const all = status.vips.length, down = notServed(status), also = clauses.length ? `; ${list(clauses, 4)}` : "";
  if (lone) {
    const serves = status.vips.filter(vip => vip.actual === status.node).length, others = lone.all - 1;
    const reaches = others === 1 ? "does not reach the other node" : `reaches ${lone.reached - 1 || "none"} of the ${others} other nodes`;
    return `No quorum: ${status.node} ${reaches}, and serves ${serves ? `${serves} of ${count(all, "VIP")} alone` : "no VIP"}${also}`;
  }
  if (conditionOf(status, "Ready")?.reason === "NothingActivated") return `The cluster runs no commit yet${also}`;
  if (all === 1 && down.length) return `The VIP is not served${also}`;
  if (down.length) return `${down.length === all ? "None" : down.length.toLocaleString("en")} of ${count(all, "VIP")} ${down.length === all ? "is served" : `${are(down)} not served`}${also}`;

  const wanted = status.usage ? "in use" : "declared";
  const notices = noticesOf(status), served = all === 0 ? `No VIP is ${wanted}` : all === 1 ? "The VIP is served" : `All ${count(all, "VIP")} are served`;
  if (clauses.length) return [`${served}, but ${list(clauses, 4)}`, ...drainedOf(status)].join("; ");
  if (notices.length) return `${served}; ${list(notices, 4)}`;
  const serving = status.members.filter(member => member.state === "alive"), nodes = count(serving.length, "node");
  return `All is well: ${nodes} ${all ? `${are(serving, "serves", "serve")} ${count(all, "VIP")}` : `${are(serving, "runs", "run")}, and no VIP is ${wanted} yet`}`;
}

/** `level`, `sentence`, and `lines` with details. */
function judge(status) {
  // Such a node gets no heartbeats, so its peers would seem dead.
  const ready = conditionOf(status, "Ready"), hasQuorum = status.view?.established;
  if (!hasQuorum && ready?.reason === "NotDeclared") {
    return { level: WARNING, sentence: `${status.node} is idle, and does not know the state of the cluster.`, lines: [short(ready.message)] };
  }
  if (!status.members.length && ready?.reason === "RosterStuck") {
    return { level: BROKEN, sentence: `${status.node} waits for a roster, and serves no VIP.`, lines: [short(ready.message)] };
  }
  const lone = withoutMajority(status);
  const found = [...lone ? checkMajority(status) : [], ...checkVips(status, lone), ...checkNodes(status, lone), ...checkCommits(status),
    ...lone ? [] : checkRedundancy(status)];
  const level = [BROKEN, WARNING].find(level => found.some(it => it.level === level)) ?? FINE;
  const clauses = found.map(it => it.clause).filter(Boolean);
  return { level, sentence: `${sentenceOf(status, lone, clauses)}.`, lines: found.flatMap(it => it.lines) };
}
