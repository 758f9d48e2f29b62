//! Whole clusters on one simulated clock: the protocol keeps its promises, and the checkers notice
//! when a rule is missing.
//!
//! | file | question |
//! | --- | --- |
//! | `allowed` | what happens to VIPs that a node configuration forbids? |
//! | `alone` | who serves pools with `partition: available` when there is no majority? |
//! | `bad_cable` | what if a cable loses datagrams for minutes? |
//! | `checks` | who serves a pool whose health checks fail? |
//! | `churn` | can hosts come and go all the time? |
//! | `cloned` | what if a running machine is copied and the copy boots? |
//! | `commits` | what does a commit move? |
//! | `connections` | where do open connections go on after a lost lease? |
//! | `coverage` | does the simulator have every event and every field of a pool? |
//! | `deviations` | why is a VIP not on its planned node? |
//! | `double_claims` | when do both hosts of an `available` pair claim a VIP? |
//! | `everyday` | do clients get through a dead port, a switch restart and a silent provider? |
//! | `failback` | when does a node that returns get its VIPs back? |
//! | `footprint` | how many ARP frames does a node send in a second? |
//! | `foreign` | what if a host outside the cluster has a VIP? |
//! | `former_owners` | do sticky pools keep their owners through restarts and a lost quorum? |
//! | `founding` | can a second cluster form beside the first? |
//! | `growth` | can the set of voters shrink and grow? |
//! | `judges` | are `Ready`, `may-stop`, hooks and failbacks right at the moments that matter? |
//! | `lagging` | what if one node cannot fetch, or not write? |
//! | `large` | do nine nodes behave like three? |
//! | `levels` | what if nodes run different builds? |
//! | `meetings` | who keeps the VIPs when a pair meets again? |
//! | `mutants` | is each rule of the protocol needed? |
//! | `long_reports` | what if a report does not fit in a datagram? |
//! | `loopback` | which VIPs does a node have on `lo`? |
//! | `lost_vote` | what if changes of the voters crossed, and the deciding disk is lost? |
//! | `old_views` | what if a node returns with a view that its peers have replaced? |
//! | `open_faults` | do the known faults still occur? |
//! | `pace` | how often do the nodes send, and which stalls do leases survive? |
//! | `partial_links` | what if some nodes do not hear each other? |
//! | `paths` | what if one of two paths fails, or a pair asks its gateway? |
//! | `pending` | what does a commit move before it is in force, while checks fail? |
//! | `random_faults` | does anything break under all faults together? |
//! | `recorded` | what if the status branch names later voters? |
//! | `replaced` | what if a commit replaces all nodes? |
//! | `replay` | does a recorded node decide the same again? |
//! | `returns` | does a host that has been out cost a replicated service its data? |
//! | `rival_voters` | how do nodes with different changes of the voters reunite? |
//! | `service_ports` | what if a port of a pair fails that carries VIPs but no heartbeats? |
//! | `shares` | which VIPs does a node of a pair serve while it lacks the later manifests? |
//! | `stale_owners` | does an owner that lacks a commit keep its VIPs through short faults? |
//! | `short_faults` | what do clients lose in a switch restart, or while a link is down? |
//! | `survivors` | does the status branch stay true and quiet without a quorum? |
//! | `suspended` | do the owners of a suspended pool stay? |
//! | `ties` | does either of two nodes take over with `tieBreaker: git`? |
//! | `undo` | does the cluster return to the previous manifests, and stay there? |
//! | `unsteady` | does an owner with a loose cable, or with stall after stall, lose its VIPs? |
//!
//! `lan` is the cluster of most of these: it loses nothing but what a test cuts. With
//! `RENDEZVIP_SCENARIOS=deep`, tests that let a fault come at many instants try ten times as many.

mod allowed;
mod alone;
mod assessments;
mod bad_cable;
mod beacons;
mod blocked_paths;
mod borders;
mod checks;
mod churn;
mod cloned;
mod commits;
mod connections;
mod coverage;
mod crowd;
mod deviations;
mod double_claims;
mod everyday;
mod failback;
mod footprint;
mod foreign;
mod former_defaults;
mod former_owners;
mod founding;
mod gossip;
mod growth;
mod joint_pauses;
mod judges;
mod ladder;
mod lagging;
mod lan;
mod large;
mod levels;
mod loans;
mod long_reports;
mod loopback;
mod lost_vote;
mod many_nodes;
mod many_peers;
mod meetings;
mod mutants;
mod neighbours;
mod newcomers;
mod notes;
mod offers;
mod old_views;
mod open_faults;
mod pace;
mod partial_links;
mod partial_returns;
mod past_owners;
mod paths;
mod pauses;
mod pending;
mod random_faults;
mod recorded;
mod remedies;
mod replaced;
mod replay;
mod returns;
mod rival_voters;
mod served;
mod service_ports;
mod shares;
mod short_faults;
mod stale_owners;
mod starved;
mod status_log;
mod survivors;
mod suspended;
mod sweep;
mod tie_outages;
mod ties;
mod undo;
mod unsteady;
