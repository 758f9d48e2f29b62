//! Faults of hosts, daemons and the network, in clusters of each size.

mod available;
mod cable;
mod cloned;
mod every_kind;
mod everyday;
mod from_the_field;
mod many_vips;
mod many_voters;
mod multicast;
mod nine_nodes;
mod pairs;
mod pauses;
mod recovery;
mod returning_link;
mod witness;
