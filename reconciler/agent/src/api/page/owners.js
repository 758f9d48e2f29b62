"use strict";
// The owners at the top: a card for each node, with its state and its first VIPs.

/** Addresses on all cards together, so that the cards fit the screen of a phone. The table has the rest. */
const ADDRESSES = 24;
/** Cards that show addresses. If there are more, each shows only its number of VIPs. */
const DETAILED_CARDS = 6;

/** A card. `owner` has `name`, `state`, `tone` and `vips`, and `most` addresses are shown. */
function card({ name, state, tone, vips }, most) {
  const shown = troubledFirst(vips, most);
  const links = shown.map(vip => searchLink(vip.vip, vip.vip, toneOfVip(vip)));
  if (shown.length && shown.length < vips.length) links.push(searchLink(`and ${(vips.length - shown.length).toLocaleString("en")} more`, name, "quiet"));
  const title = element("p", {}, element("span", { class: "name" }, name), " ", element("span", { class: tone }, state), " ",
    element("span", { class: "holds" }, count(vips.length, "VIP")));
  return element("li", { "data-tone": tone, "data-key": name }, title, links.length ? element("div", {}, ...links) : null);
}

/** Fills the list of owners. VIPs without one come first. */
function showOwners(box, status) {
  const byOwner = grouped(status.vips, vip => vip.actual ?? null);
  const owners = status.members.map(member => ({ name: member.node, ...stateOfMember(member, status), vips: byOwner.get(member.node) ?? [] }));
  for (const [name, vips] of byOwner) {
    if (!name) owners.unshift({ name: noOwner(status), state: withoutMajority(status) ? `${status.node} has no quorum` : "", tone: "bad", vips });
    else if (!owners.some(owner => owner.name === name)) owners.push({ name, state: "not declared", tone: "fair", vips });
  }
  const most = owners.length > DETAILED_CARDS ? 0 : Math.floor(ADDRESSES / Math.max(1, byOwner.size));
  box.classList.toggle("brief", !most);
  fill(box, ...owners.map(owner => card(owner, most)));
}
