"use strict";
// The search: its meaning, and its place in the URL.

/** The search and the time window in the URL. */
function placeNow() {
  const parts = new URLSearchParams(location.hash.slice(1));
  return { query: parts.get("find") ?? "", window: parts.get("last") ?? "" };
}

const hashOf = ({ query, window }) => `#${new URLSearchParams(Object.entries({ find: query.trim(), last: window }).filter(([, value]) => value))}`;

/** A link to the result of a search. */
const searchLink = (text, query, kind) => element("a", { href: hashOf({ ...placeNow(), query }), class: kind, "data-key": query }, text);

/** An address as the node writes it. People paste it with a prefix length, or with all the zeros of IPv6. */
function canonical(query) {
  const address = query.replace(/\/\d{1,3}$/, "").replace(/^\[(.*)\]$/, "$1");
  if (!/^[0-9a-f:.]*:[0-9a-f:.]*$/.test(address)) return address;
  try {
    return new URL(`http://[${address}]`).hostname.slice(1, -1);
  } catch {
    return address;
  }
}

/** The one `vip`, `node` or `pool` that the search names exactly. Any other search is a `text`. */
function subjectOf(search, { vips, members }) {
  const query = search.trim().toLowerCase(), address = canonical(query);
  if (!query) return {};
  const found = vips.find(vip => vip.vip === address) ?? vips.find(vip => vip.names?.includes(query));
  if (found) return { vip: found.vip };
  if (members.some(member => member.node === query)) return { node: query };
  return vips.some(vip => vip.pool === query) ? { pool: query } : { text: query };
}

const hasWords = (text, search) => search.toLowerCase().split(/\s+/).every(word => text.toLowerCase().includes(word));

/** The VIPs of an exact search. A text must have each word in the address, the names, the pool, its texts, the owner or the state. */
function matching(of, status) {
  if (of.vip) return status.vips.filter(vip => vip.vip === of.vip);
  if (of.pool) return status.vips.filter(vip => vip.pool === of.pool);
  if (of.node) return status.vips.filter(vip => vip.actual === of.node);
  if (!of.text) return status.vips;
  const about = new Map(Object.entries(status.pools ?? {}).map(([pool, texts]) => [pool, aboutOf(texts).map(([, text]) => text).join(" ")]));
  const nobody = `${NOBODY} ${noOwner(status)}`;
  return status.vips.filter(vip => hasWords(`${vip.vip} ${vip.names?.join(" ") ?? ""} ${vip.pool} ${about.get(vip.pool) ?? ""} ${vip.actual ?? nobody} ${vip.state}`, of.text));
}
