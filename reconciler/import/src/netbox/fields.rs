//! The outcome of each field of an IP address in NetBox.

use crate::outcome::Outcome::{Idle, Kept, Lost};
use crate::outcome::{Outcome, Row, row};

const fn field(names: &'static str, outcome: Outcome) -> Row {
    row("IP address", names, outcome)
}

/// All fields.
pub(crate) const SETTINGS: &[Row] = &[
    field("address", Kept("`addresses`, without the length of the prefix")),
    field("role", Kept("only `vip` becomes a VIP; `--role` names others")),
    field("status", Kept("only `active` becomes a VIP; `--status` names others")),
    field(
        "tags",
        Kept("the tag `pool-web` puts an address into the pool `web`; other tags are left out"),
    ),
    field("tenant", Kept("the pool of an address without such a tag, and the annotation `tenant`")),
    field("vrf", Kept("the annotation `vrf`; one address in two VRFs is refused")),
    field("dns_name", Kept("`names`")),
    field(
        "description",
        Kept(
            "`description` if all addresses of the pool have the same, or else a comment beside \
             each",
        ),
    ),
    field("comments, custom_fields, nat_inside, nat_outside", Lost("a pool has no place for it")),
    field("assigned_object, id, url, created, last_updated", Idle),
];
