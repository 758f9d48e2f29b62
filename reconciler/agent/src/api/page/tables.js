"use strict";
// The VIPs that match, the nodes, and why a single VIP is where it is.

const cell = (label, child, kind) => element("td", { "data-label": label, class: kind }, child ?? "");

/** Why a VIP is not simply served, as a sentence. */
function problemOf(vip, lone) {
  if (vip.note) return short(vip.note.message);
  if (vip.state === "unowned") return lone ? "no quorum" : "no eligible node";
  return vip.desired && vip.desired !== vip.actual ? `moving to ${vip.desired}` : "";
}

/** The cell with the owner that the manifests imply, and the cause if another node has the VIP. */
function plannedCell({ planned, actual, because, byDesign }) {
  if (!because || planned === actual) return cell("Planned", planned, "quiet");
  return cell("Planned", `${planned}, but ${because}`, byDesign ? null : "fair");
}

/** The texts that people wrote about a pool, each with its key; the description has none. */
const aboutOf = ({ description, annotations }) => [...description ? [["", description]] : [], ...Object.entries(annotations ?? {})];

/** A text of people. Only an address of the web becomes a link. */
const written = text => /^https?:\/\/\S+$/.test(text) ? element("a", { href: text, rel: "noreferrer" }, text) : text;

/** At most `most` of the VIPs. If some must be left out, those with a problem come first. */
const troubledFirst = (vips, most) => vips.length <= most ? vips : [...vips.filter(vip => vip.state !== "held"), ...vips.filter(vip => vip.state === "held")].slice(0, most);

/** The colour of a VIP with a problem. */
const toneOfVip = vip => vip.state === "held" ? null : vip.state === "moving" ? "fair" : "bad";

/** Fills the table of VIPs, those with a problem first. */
function showVips(body, vips, status, most) {
  const now = Date.parse(status.time), lone = withoutMajority(status);
  const shown = troubledFirst(vips, most);
  fill(body, ...shown.map(vip => {
    const names = vip.names ? element("span", { class: "names" }, vip.names.join(", ")) : "";
    return element("tr", { "data-key": vip.vip }, element("td", { "data-label": "VIP" }, searchLink(vip.vip, vip.vip), names),
      cell("Pool", vip.pool), cell("Owner", vip.actual ?? noOwner(status), vip.actual ? null : "bad"),
      plannedCell(vip), cell("Since", clock(vip.since, now)), cell("Problem", problemOf(vip, lone), toneOfVip(vip) ?? "quiet"));
  }));
  return vips.length - shown.length;
}

/** The remark on a Kubernetes Service. It is empty if all is well. */
function noteOfService(service) {
  if (service.problem) return service.problem;
  if (!service.addresses.length) return "waits for an address";
  if (service.isStranded) return "no endpoint on the owner";
  return service.hasEndpoints ? "" : "no endpoints";
}

/** Fills the table of the Services that match the search `of`, which has found the `vips`. Those with a note come first. */
function showServices(status, of, vips, most) {
  const owners = new Map(status.vips.map(vip => [vip.vip, vip.actual])), addresses = new Set(vips.map(vip => vip.vip));
  const services = status.services ?? [], named = services.filter(service => service.name === of.text);
  const isExact = of.vip || of.pool || of.node, nobody = noOwner(status);
  const candidates = named.length ? named : services.filter(service => !isExact || service.addresses.some(address => addresses.has(address)));
  const found = candidates.map(service => ({
    Service: service.name,
    Policy: service.policy,
    Address: service.addresses.join(", ") || "pending",
    Owner: service.addresses.map(address => owners.get(address) ?? nobody).join(", "),
    Note: noteOfService(service),
  })).filter(row => hasWords(Object.values(row).join(" "), of.text ?? ""));
  const shown = [...found.filter(row => row.Note), ...found.filter(row => !row.Note)].slice(0, most);
  const cells = row => Object.entries(row).map(([label, text]) => cell(label, text));
  fill($("services").tBodies[0], ...shown.map(row => element("tr", { "data-key": row.Service }, ...cells(row))));
  $("services").hidden = !shown.length;

  const pools = Object.entries(status.usage ?? {});
  const lines = pools.map(([pool, { used, size }]) => `Pool ${pool}: ${used} of ${size} used.`);
  if (found.length > shown.length) {
    lines.unshift(`Search to find ${count(found.length - shown.length, "more Service")}.`);
  }
  fill($("usage"), lines.join(" "));
  $("kubernetes").hidden = !services.length && !pools.length;
}

/** The `state` of a node in words, and its `tone`. */
function stateOfMember(member, status) {
  if (status.isOld) return member.node === status.node ? { state: "no reply", tone: "bad" } : { state: "unknown", tone: "quiet" };
  if (member.joining) return { state: "joining", tone: "fair" };
  if (member.state === "suspect") return { state: "unreachable", tone: "bad" };
  if (member.state === "left") return { state: "stopped", tone: "fair" };
  if (member.state === "dead") return { state: "down", tone: "bad" };
  const lacksQuorum = member.node === status.node && status.assessment?.findings.some(it => it.reason === "NoQuorum");
  if (lacksQuorum) return { state: "alive, no quorum", tone: "bad" };
  if (noteOf(member, "Drained")) return { state: "alive, drained", tone: "fair" };
  return member.cordoned ? { state: "alive, cordoned", tone: "quiet" } : { state: member.state, tone: "good" };
}

function showNodes(body, status, now) {
  const holds = new Map();
  for (const vip of status.vips) if (vip.actual) holds.set(vip.actual, (holds.get(vip.actual) ?? 0) + 1);
  fill(body, ...status.members.map(member => element("tr", { "data-key": member.node }, cell("Node", member.node),
    cell("State", stateOfMember(member, status).state, stateOfMember(member, status).tone),
    cell("VIPs", (holds.get(member.node) ?? 0).toLocaleString("en")), cell("Since", clock(member.since, now)),
    cell("Revision", short(member.revision)), cell("Note", notesOf(member).map(note => short(note.message)).join("; ")))));
}

/** Lists the first hosts that are undeclared or have no seat. A Kubernetes cluster may have hundreds. */
function showOtherHosts(status) {
  const hosts = [
    ...(status.undeclared ?? []).map(host => [host.node, "undeclared", `to add it: ${host.command}`]),
    ...Object.entries(status.roster?.withoutSeat ?? {}).map(([node, reason]) => [node, "no seat", reason]),
  ];
  const shown = hosts.slice(0, 10);
  const rest = hosts.length - shown.length;
  fill($("hosts").tBodies[0], ...shown.map(([node, state, note]) =>
    element("tr", { "data-key": node }, cell("Host", node), cell("State", state), cell("Note", note))));
  fill($("more-hosts"), rest ? `${count(rest, "more host")}: see rendezvip status --format json.` : "");
  $("others").hidden = !hosts.length;
}

/** The answer of `/why`: the owner, and all nodes in the order in which they may own the VIP. */
function showOne(box, why, status) {
  const vip = `${why.vip} of ${why.pool}`;
  const title = why.actual ? `${vip} is on ${why.actual}` : withoutMajority(status) ? `${status.node} has no quorum, and cannot tell who has ${vip}` : `${vip} has no owner`;
  const ranks = why.ranking.map(rank => element("li", { class: rank.node === why.actual ? "owner" : null },
    element("b", {}, rank.node), ` ${rank.eligible ? "can own it" : "cannot own it"}: ${rank.reason}`));
  const texts = aboutOf(why).map(([key, text]) => element("li", {}, key ? `${key}: ` : "", written(text)));
  const known = [...why.names ? [element("li", {}, why.names.join(", "))] : [], ...texts];
  fill(box, element("h2", {}, title), known.length ? element("ul", { class: "about" }, ...known) : "", element("p", { class: "quiet" }, why.note ? short(why.note.message) : "Nodes in the order in which they may own it:"),
    element("ol", {}, ...ranks.slice(0, 8)), ranks.length > 8 ? element("p", { class: "quiet" }, `and ${count(ranks.length - 8, "more node")}`) : "");
}
