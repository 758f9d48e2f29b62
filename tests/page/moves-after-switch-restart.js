// Returns the moves that the page derives after a restart of the switch.
// The events give the earlier VIPs of one node, but not those of the other.
const event = (second, kind, more) => ({ time: new Date(second * 1000).toISOString(), kind, level: "notice", ...more });
const again = (node, count) => event(30, "moved", { from: node, to: node, count, unanswered_ms: 9000 });
const events = [event(10, "moved", { to: "a", count: 2 }), event(20, "lapsed", { node: "a" }), event(20, "lapsed", { node: "b" }), again("a", 2), again("b", 3)];
const found = movesIn(events, new Map([["a", 2], ["b", 3]]), new Map(), false);
return [found.moves.map(it => [it.at / 1000, it.from ?? null, it.to, it.count]), [...found.first]];
