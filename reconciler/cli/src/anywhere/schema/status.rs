//! The JSON Schema of the YAML files in `status/`, in both layouts. It allows no unknown key, so
//! the tests that validate real output notice a key that is missing here.

use serde_json::{Map, Value, json};

/// A key, the schema of its value, and its description. A key that ends in `?` is optional.
type Key = (&'static str, Value, &'static str);

/// One schema for all kinds of status files.
pub(super) fn schema() -> Value {
    let kinds = [
        ("ClusterState", "state.yaml", state()),
        ("PoolStatus", "pools/POOL.yaml", pool()),
        ("NodeStatus", "nodes/NODE.yaml", node()),
        ("ClusterStatus", "cluster.yaml", voters()),
        ("LoneStatus", "alone/NODE.yaml", lone_report()),
        ("RolloutStatus", "rollout.yaml", rollout()),
        ("RosterStatus", "roster.yaml", roster()),
        ("ServicesStatus", "services.yaml", services()),
        ("UndeclaredHosts", "undeclared.yaml", undeclared()),
    ];
    let names: Vec<&str> = kinds.iter().map(|(kind, ..)| *kind).collect();
    let mut schema = object([
        ("apiVersion", json!({ "const": "rendezvip/v1" }), "The version of the format."),
        ("kind", one_of(&names), "The kind of the file."),
        ("metadata", object([("name", text(), "Its name.")]), "The subject of the file."),
        ("status", json!({ "type": "object" }), "The content, which depends on the kind."),
    ]);
    schema["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
    schema["title"] = json!("rendezvip status file");
    schema["$defs"] = shared_definitions();
    let mut cases = Vec::new();
    for (kind, path, mut status) in kinds {
        status["description"] = json!(format!("`status` in {path}."));
        schema["$defs"][kind] = status;
        cases.push(json!({
            "if": { "properties": { "kind": { "const": kind } } },
            "then": { "properties": { "status": defined(kind) } },
        }));
    }
    schema["allOf"] = json!(cases);
    schema
}

fn shared_definitions() -> Value {
    let condition = [
        ("type", one_of(&["Ready", "Reconciling", "Stalled"]), "As in Kubernetes' kstatus."),
        ("lastTransitionTime", time(), "The latest change of `status`."),
    ];
    json!({
        "condition": object(condition.into_iter().chain(verdict())),
        "note": object(reason().into_iter().chain([
            ("detail?", text(), "One word that tells notes with the same reason apart."),
        ])),
        "failover": object([
            ("millis", number(), "The silence after which peers take over."),
            ("reason", text(), "Why the time is not shorter."),
        ]),
        "tie": object([
            ("armed", flag(), "The node could win a tie, or has won it."),
            ("reason", or_null(text()), "Why it is not armed, or depends on its peer's vote."),
            ("pushMillis", or_null(number()), "The duration of a push."),
            ("wonWith", or_null(text()), "The commit with which the node has won."),
        ]),
    })
}

fn state() -> Value {
    let pools = ("pools?", list(text()), "Without it, all pools that no other entry names.");
    let redundant = object(verdict().chain([pools]));
    object(revisions_and_conditions().into_iter().chain([
        ("layout", one_of(&["full", "compact"]), "`compact`. Old commits may have `full`."),
        ("pinned?", flag(), "The nodes have `source.git.commit`, and report no later commit."),
        ("vipNote?", defined("note"), "The note of all VIPs, while there is no quorum."),
        ("redundant?", list(redundant), "Whether pools would survive the failure of one node."),
        ("failover?", map(defined("failover")), "Unusually long failover times, by node."),
        ("tie?", map(defined("tie")), "The state of `tieBreaker: git`, by node."),
    ]))
}

fn pool() -> Value {
    let states = one_of(&["held", "moving", "unowned", "conflict", "refused"]);
    let vip = object([
        ("vip", text(), "The address."),
        ("planned?", text(), "The owner that the manifests alone imply."),
        ("desired?", or_null(text()), "The owner that the nodes chose. Without it, `actual`."),
        ("actual", or_null(text()), "The node that serves the VIP."),
        ("because?", text(), "Why the nodes have not chosen the planned owner."),
        ("byDesign?", flag(), "The pool asks for that difference."),
        ("since", time(), "The latest change of `actual`."),
        ("state?", states, "Only if it does not follow from `desired` and `actual`."),
        ("note?", defined("note"), "A problem of the VIP."),
        ("names?", list(text()), "The VIP's names in DNS."),
    ]);
    let usage = object([("used", number(), "In use."), ("size", number(), "In the pool.")]);
    object(revisions_and_conditions().into_iter().chain([
        ("redundant?", object(verdict()), "Full layout: the pool's entry in state.yaml."),
        ("description?", text(), "From the manifest."),
        ("annotations?", map(text()), "From the manifest."),
        ("shares?", map(number()), "With `spread`, each node's percentage of the clients."),
        ("usage?", usage, "With `services`, the numbers of addresses."),
        ("vips", list(vip), "The VIPs, ordered by address."),
    ]))
}

fn node() -> Value {
    let failback = object([
        ("vip", text(), "The first VIP."),
        ("more", number(), "The number of the others."),
        ("wait", one_of(&["manual", "blocked"]), "Why they do not return."),
    ]);
    let forwarding = object([
        ("obstacles", map(text()), "Obstacles on the host, by address family."),
        ("bypassed", flag(), "A program may take packets before netfilter."),
        ("paths", map(map(text())), "The state of each used path, by peer and address family."),
    ]);
    object(revisions_and_conditions().into_iter().chain([
        ("state", one_of(&["alive", "suspect", "dead", "left"]), "`left` means stopped."),
        ("since?", time(), "The latest change of `state`."),
        ("joining?", flag(), "The node runs, although its state is `dead`."),
        ("version?", text(), "The version of rendezvip."),
        ("holds?", number(), "Full layout: the number of VIPs that the node serves."),
        ("note?", defined("note"), "The most important note."),
        ("moreNotes?", list(defined("note")), "The other notes."),
        ("failingChecks?", list(text()), "Checks that fail on the node."),
        ("subnets?", map(list(text())), "The subnets of each interface that can carry VIPs."),
        ("withheld?", map(list(text())), "The subnets of interfaces that wait for a failback."),
        ("failbacks?", list(failback), "VIPs that do not return to the node by themselves."),
        ("allowedPrefixes?", list(text()), "`allow.prefixes` of the node configuration."),
        ("definedChecks?", list(text()), "The checks of the node configuration."),
        (
            "followedPools?",
            list(text()),
            "The pools that the host's units follow. Absent with hooks.",
        ),
        ("gateways?", list(text()), "The host's default gateways."),
        ("forwarding?", forwarding, "Whether forwarded packets reach the peers."),
        ("spareFor?", list(text()), "Pools that the node takes only if no other node can."),
        ("keptPools?", list(text()), "Pools that it keeps because checks fail everywhere."),
        ("lastOwnerOf?", list(text()), "VIPs without an owner that the node owned last."),
        ("refusedVips?", list(text()), "VIPs that the node cannot have."),
        ("failover?", defined("failover"), "Full layout: the node's entry in state.yaml."),
        ("tie?", defined("tie"), "Full layout: the node's entry in state.yaml."),
        ("cordoned?", flag(), "The running revision cordons the node."),
    ]))
}

fn lone_report() -> Value {
    let mut vips = with_keys(
        &pool()["properties"]["vips"]["items"],
        &["planned", "desired", "actual", "because", "byDesign", "state", "note"],
    );
    vips["properties"]["pools"] = described(map(list(text())), "The VIPs of the group, by pool.");
    let mut node =
        with_keys(&node(), &["state", "joining", "cordoned", "failingChecks", "subnets"]);
    node["properties"]["notes"] = described(list(defined("note")), "The node's notes.");
    let [observed, attempted, digest, _] = revisions_and_conditions();
    let sees = object([
        observed,
        attempted,
        digest,
        ("problems", list(defined("note")), "The reasons against Ready."),
        ("reconciling?", defined("note"), "The condition Reconciling, if it holds."),
        ("stalled?", defined("note"), "The condition Stalled, if it holds."),
        ("rollout?", rollout()["properties"]["rollout"].take(), "As in rollout.yaml."),
        ("awaitsWinner?", flag(), "The node has started, and misses the holder of the ticket."),
        ("nodes", map(node), "The state of each node."),
        ("vips", list(vips), "Groups of VIPs with the same owner and state, each by pool."),
    ]);
    object([
        ("sequence", number(), "The newest report has the highest number."),
        ("confirms?", number(), "The sequence of the latest change, if the node wrote since."),
        ("since", time(), "The latest change of the report."),
        ("wroteOwners", flag(), "The node wrote the other files too."),
        ("sees", sees, "The cluster as the node sees it."),
    ])
}

/// An object with some keys of another one, all of them optional.
fn with_keys(other: &Value, keys: &[&str]) -> Value {
    let mut schema = object([]);
    for key in keys {
        schema["properties"][key] = other["properties"][key].clone();
    }
    schema
}

fn voters() -> Value {
    object([
        ("configuration", number(), "Grows with each change of the voters."),
        ("voters", list(text()), "The nodes over which a quorum is counted."),
    ])
}

fn rollout() -> Value {
    let awaited = object([
        ("cluster", text(), "The cluster's name."),
        ("since?", time(), "Since when that cluster is ready with the revision."),
        ("problem?", text(), "The obstacle, if waiting is not enough."),
    ]);
    let waiting = object([
        ("revision", revision(), "The revision."),
        ("held?", text(), "How an operator holds it."),
        ("for?", list(awaited), "The clusters that it waits for."),
    ]);
    let undo = object([
        ("from", revision(), "The revision that was taken back."),
        ("fromDigest", text(), "The digest of its manifests."),
        ("to", revision(), "The revision that runs instead."),
        ("toDigest", text(), "The digest of its manifests."),
        ("since", time(), "The time of the order."),
        ("node", text(), "The node on which the order was given."),
        ("reason?", text(), "The operator's reason."),
        ("hold?", text(), "The reason of a hold that is in force as well."),
    ]);
    let rollout = object([
        ("after", list(text()), "The clusters that run a revision first."),
        ("soakSeconds", number(), "For how long they must run it without an incident."),
        ("waiting?", waiting, "A valid revision that the nodes do not load yet."),
        ("undo?", undo, "The undo that is in force."),
        ("hold?", text(), "The reason of the hold that is in force."),
    ]);
    let runs = object([
        ("revision", revision(), "The running revision."),
        ("since", time(), "Since when the cluster runs its manifests."),
        ("readySince?", time(), "The start of the time without an incident."),
        ("calmSeconds", number(), "The longest awaited soak time that is over."),
        ("problem?", text(), "Why the soak does not advance."),
    ]);
    object([
        ("rollout?", rollout, "The conditions for a new revision."),
        ("runs?", runs, "The report to the clusters that wait for this one."),
    ])
}

fn roster() -> Value {
    let seat = object([
        ("uid", text(), "The UID of the Node."),
        ("address", text(), "The address and port for heartbeats."),
        ("labels", map(text()), "The labels of the Node."),
        ("draining", flag(), "The node is about to lose its seat."),
        ("temporary?", flag(), "The node serves only the Local Services that need it."),
    ]);
    let change = object([
        ("serial", number(), "The first roster with the change."),
        ("node", text(), "The node."),
        ("reason", text(), "The change and its reason."),
    ]);
    object([
        ("serial", number(), "Grows with each change."),
        ("seats", map(seat), "The nodes that vote and may own VIPs."),
        ("neededBy?", map(list(text())), "The Local Services that need each seat."),
        ("withoutSeat", map(text()), "The other selected Nodes, each with the reason."),
        ("changes", list(change), "The latest changes, oldest first."),
    ])
}

fn services() -> Value {
    let service = object([
        ("name", text(), "`namespace/name`."),
        ("policy", one_of(&["Cluster", "Local"]), "`externalTrafficPolicy`."),
        ("addresses", list(text()), "The addresses in the Service's status."),
        ("pool?", text(), "The pool of the first address."),
        ("labels?", map(text()), "Those of its labels that the selectors of any pool read."),
        ("excludedBy?", map(text()), "For a pending Service, why each pool gives it no address."),
        ("kept?", text(), "Why the pool would no longer give the Service its address."),
        ("isDisplaced?", flag(), "No pool has the requested address, which the Service had."),
        ("hasEndpoints", flag(), "An endpoint serves."),
        ("isStranded?", flag(), "The owner of a shared address has no endpoint."),
        ("problem", or_null(text()), "Why the Service is pending, or a warning."),
        ("owners", map(text()), "The owner of each served address."),
    ]);
    object([("services", list(service), "The Services of type LoadBalancer.")])
}

fn undeclared() -> Value {
    let host = object([
        ("node", text(), "The host's node name."),
        ("address", text(), "The address and port for heartbeats."),
        ("command", text(), "The command that declares the host."),
    ]);
    object([
        ("since", time(), "The latest change of the list."),
        ("hosts", list(host), "Hosts that run with the cluster's key and are not declared."),
    ])
}

/// The keys of `state.yaml` that the full layout repeats for each pool and node.
fn revisions_and_conditions() -> [Key; 4] {
    [
        ("observedRevision?", or_null(revision()), "The running revision, or a node's loaded one."),
        ("attemptedRevision?", or_null(revision()), "The newest revision, valid or not."),
        ("observedDigest?", or_null(text()), "The digest of the observed manifests."),
        ("conditions?", list(defined("condition")), "Ready, Reconciling and Stalled."),
    ]
}

fn verdict() -> impl Iterator<Item = Key> {
    let status = one_of(&["True", "False", "Unknown"]);
    reason().into_iter().chain([("status", status, "Whether the condition holds.")])
}

fn reason() -> [Key; 2] {
    [("reason", text(), "One word, for programs."), ("message", text(), "A sentence, for people.")]
}

fn object(keys: impl IntoIterator<Item = Key>) -> Value {
    let mut properties = Map::new();
    let mut required = Vec::new();
    for (key, schema, description) in keys {
        if !key.ends_with('?') {
            required.push(key);
        }
        properties.insert(key.trim_end_matches('?').to_owned(), described(schema, description));
    }
    json!({
        "type": "object",
        "properties": properties,
        "required": required,
        "additionalProperties": false,
    })
}

fn described(mut schema: Value, description: &str) -> Value {
    schema["description"] = json!(description);
    schema
}

fn defined(name: &str) -> Value {
    json!({ "$ref": format!("#/$defs/{name}") })
}

fn or_null(mut schema: Value) -> Value {
    schema["type"] = json!([schema["type"], "null"]);
    schema
}

fn list(item: Value) -> Value {
    json!({ "type": "array", "items": item })
}

fn map(value: Value) -> Value {
    json!({ "type": "object", "additionalProperties": value })
}

fn one_of(words: &[&str]) -> Value {
    json!({ "enum": words })
}

fn revision() -> Value {
    json!({ "type": "string", "pattern": "@sha(1|256):[0-9a-f]+$" })
}

fn time() -> Value {
    json!({ "type": "string", "format": "date-time" })
}

fn text() -> Value {
    json!({ "type": "string" })
}

fn number() -> Value {
    json!({ "type": "integer" })
}

fn flag() -> Value {
    json!({ "type": "boolean" })
}
