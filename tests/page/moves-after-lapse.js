// Returns the moves that the page derives if the events omit a lost node's VIPs.
const event = (second, kind, more) => ({ time: new Date(second * 1000).toISOString(), kind, level: "notice", ...more });
const events = [event(10, "moved", { to: "a", count: 3 }), event(10, "moved", { to: "b", count: 2 }),
  event(20, "lapsed", { node: "b" }), event(30, "moved", { to: "a", count: 2 }), event(40, "moved", { from: "a", to: "b", count: 1 })];
const found = movesIn(events, new Map([["nobody", 4], ["a", 0], ["b", 1]]), new Map([["nobody", 50e3]]), false);
return [found.moves.map(it => [it.at / 1000, it.from ?? null, it.to, it.count]), [...found.first]];
