//! Every public path that `rendezvip_core` had before it became several crates still resolves.
//!
//! The compiler is the check. If an item moves or gets a new name, leave a `pub use` in its place.

#![allow(unused_imports)]

use rendezvip_core::announce::backlog::Backlog as _;
use rendezvip_core::announce::conflict::{
    Claim as _, ClaimKind as _, Conflicts as _, DEFEND_INTERVAL as _, FORGET as _,
    ForeignClaim as _, Reaction as _,
};
use rendezvip_core::announce::frames::{
    Exchange as _, LocalInterface as _, announcement as _, echo as _, own_addresses as _,
    probe as _, question as _, request as _,
};
use rendezvip_core::announce::probe::{PROBE_INTERVAL as _, PROBES as _, Prober as _};
use rendezvip_core::announce::repeats::{Contact as _, Repeats as _};
use rendezvip_core::announce::request_queues::RequestQueues as _;
use rendezvip_core::announce::requests::{Due as _, Requests as _};
use rendezvip_core::announce::resolve::{Contradiction as _, Expected as _, Resolver as _};
use rendezvip_core::announce::responder::{answer as _, asked_for as _};
use rendezvip_core::announce::router_check::{Lag as _, RouterChecks as _, Try as _};
use rendezvip_core::announce::schedule::{Announcement as _, Form as _, REST as _, Schedule as _};
use rendezvip_core::announce::users::{Users as _, VipUser as _};
use rendezvip_core::columns::{columns as _, columns_but as _};
use rendezvip_core::digest::{Digest as _, NotADigest as _};
use rendezvip_core::drift::{CODE as _, Change as _, Comparison as _, Ledger as _};
use rendezvip_core::duration::{
    compact as _, in_unit as _, in_words as _, roughly as _, written as _,
};
use rendezvip_core::engine::action::{Action as _, GossipDatagram as _, Note as _};
use rendezvip_core::engine::event::{
    AgentReport as _, CheckTimes as _, Event as _, Limits as _, LocalInterface as _,
};
use rendezvip_core::engine::extensions::{is_for_agent as _, is_routine as _};
use rendezvip_core::engine::host::{
    ForwardingTables as _, HostState as _, Spreading as _, UplinkRoute as _, VipOnHost as _,
    VipsOnHost as _, VirtualMacs as _,
};
use rendezvip_core::engine::may_stop::{
    Obstacle as _, StopReason as _, obstacles as _, successors as _, vips_to_rank as _,
};
use rendezvip_core::engine::readiness::{Readiness as _, Surroundings as _};
use rendezvip_core::engine::recording::{
    BUILD as _, Decided as _, Ending as _, EngineConfig as _, Entry as _, FORMAT as _, Reader as _,
    Tape as _, Unreadable as _, Writer as _, decided as _, describe_event as _, describe_step as _,
    is_recording as _,
};
use rendezvip_core::engine::redundancy::{RedundancyReason as _, of_pools as _};
use rendezvip_core::engine::replay::{Next as _, Played as _, Player as _};
use rendezvip_core::engine::report::{Known as _, Rank as _, Report as _};
use rendezvip_core::engine::status_writer::{Draft as _, StatusWriter as _};
use rendezvip_core::engine::{
    BackupOrder as _, BackupTask as _, Engine as _, Owner as _, ServedAlone as _, Step as _,
    pool_facts as _, possession as _, stay as _,
};
use rendezvip_core::failure::Failure as _;
use rendezvip_core::forwarding::findings::{
    Family as _, Findings as _, Obstacle as _, PathState as _,
};
use rendezvip_core::forwarding::verifier::{
    CountMessage as _, MAX_PORTS as _, RETRY_AFTER as _, ROUND as _, Subject as _, Verifier as _,
};
use rendezvip_core::git_url::{GitUrl as _, Scheme as _};
use rendezvip_core::history::clocks::Clocks as _;
use rendezvip_core::history::exchange::{Exchange as _, Mail as _, Report as _};
use rendezvip_core::history::files::{
    FOLDER as _, add as _, causes as _, merge as _, news as _, parse as _, render as _,
};
use rendezvip_core::history::filter::Filter as _;
use rendezvip_core::history::journal::{Journal as _, LogId as _, MAX_BYTES as _, Part as _};
use rendezvip_core::history::record::{
    End as _, Kind as _, Level as _, MARGIN_MS as _, MAX_TEXT as _, Record as _,
};
use rendezvip_core::history::soak::SoakWatch as _;
use rendezvip_core::history::timeline::{
    Event as _, RecentIncident as _, Summary as _, Timeline as _, incidents_since as _,
    latest_incidents as _, notifications_since as _,
};
use rendezvip_core::history::vip_list::VipList as _;
use rendezvip_core::history::{
    Event as _, Filter as _, Journal as _, Kind as _, LogId as _, Record as _, Timeline as _,
    VipList as _,
};
use rendezvip_core::loss::blame::{Fault as _, LossReport as _, fault_of as _};
use rendezvip_core::loss::interface_changes::InterfaceChanges as _;
use rendezvip_core::loss::load::TrafficLoad as _;
use rendezvip_core::loss::{Loss as _, LossCounts as _, SPANS as _, span_length as _};
use rendezvip_core::manifest::about::{
    About as _, MAX_ANNOTATIONS as _, MAX_NAMES as _, MAX_TEXT as _,
};
use rendezvip_core::manifest::addresses::{Fault as _, MAX_VIPS as _, Range as _, parse as _};
use rendezvip_core::manifest::agent_file::{
    AgentFile as _, Allow as _, Announce as _, Author as _, Check as _, DEFAULT_PATH as _,
    GitSource as _, GitStatus as _, Gossip as _, Hooks as _, Kubernetes as _, Probe as _,
    Remote as _, STATUS_BRANCH as _, Source as _, StatusTarget as _, Verify as _, VerifyMode as _,
    Webhook as _, masked as _, parse_agent as _,
};
use rendezvip_core::manifest::change::refusal as _;
use rendezvip_core::manifest::check::{
    Check as _, MAX_DECLARED as _, NextHop as _, OF_REPOSITORY as _, PROBES as _, Probe as _,
    default_port as _,
};
use rendezvip_core::manifest::declared::{Cluster as _, Declared as _, read as _};
use rendezvip_core::manifest::desired::{
    About as _, Attach as _, Cluster as _, Desired as _, Failback as _, Failover as _,
    IfAllFail as _, MAX_OTHER_ADDRESSES as _, Node as _, NodesFrom as _, Partition as _,
    PlacementMode as _, Pool as _, Profile as _, Rollout as _, Services as _, Spread as _,
    StatusLayout as _, TieBreaker as _,
};
use rendezvip_core::manifest::diagnostic::{
    Diagnostic as _, Location as _, Position as _, Severity as _, Span as _, in_order as _,
    is_unprintable as _, meant as _, one_of as _, printable as _, quoted as _,
};
use rendezvip_core::manifest::field::{
    Absent as _, Field as _, Form as _, Pattern as _, Since as _, Word as _, below as _,
    is_required as _, join as _, keys as _, words as _,
};
use rendezvip_core::manifest::include::{
    folder_of as _, in_repository as _, is_in as _, is_relative as _, overlaps as _,
    seen_from as _, seen_through as _, target as _,
};
use rendezvip_core::manifest::kinds::API_VERSION as _;
use rendezvip_core::manifest::kinds::cluster::{
    Cluster as _, Failover as _, HEARTBEAT as _, LONGEST_PATIENCE as _, NodesFrom as _,
    PATIENCE as _, PlacementMode as _, Profile as _, Rollout as _, StatusLayout as _,
    TieBreaker as _,
};
use rendezvip_core::manifest::kinds::node::{
    DEFAULT_PORT as _, MAX_OTHER_ADDRESSES as _, Node as _,
};
use rendezvip_core::manifest::kinds::vip_pool::{
    Attach as _, Failback as _, IfAllFail as _, LINGER as _, Partition as _, Pool as _, Spread as _,
};
use rendezvip_core::manifest::links::{
    EntryKind as _, Filter as _, Refusal as _, follow as _, named as _,
};
use rendezvip_core::manifest::listing::{
    IGNORE_FILE as _, LOCK_FILE as _, STATUS_FOLDER as _, is_input as _, is_input_folder as _,
    is_near_miss as _, is_ours as _, outside_ignored as _, select as _,
};
use rendezvip_core::manifest::reader::duration as _;
use rendezvip_core::manifest::reference::{between_markers as _, page as _};
use rendezvip_core::manifest::schema::{Kind as _, files as _, of as _, of_any_kind as _};
use rendezvip_core::manifest::sender::NEVER as _;
use rendezvip_core::manifest::services::{Services as _, is_service_name as _};
use rendezvip_core::manifest::sites::{
    Readers as _, Site as _, arrange as _, check as _, find as _, included as _,
    included_elsewhere as _,
};
use rendezvip_core::manifest::tree::{
    Document as _, Key as _, MAX_FILE_BYTES as _, Node as _, Tree as _, Value as _, decode as _,
    explain_layout as _, lines as _, read as _, text as _, text_of_any_size as _,
};
use rendezvip_core::manifest::uplink::Uplink as _;
use rendezvip_core::manifest::virtual_mac::{MAX_MACS as _, Macs as _, derived as _};
use rendezvip_core::manifest::{
    Loaded as _, MAX_BYTES as _, MAX_DIAGNOSTICS as _, MAX_FILES as _, SourceFile as _, load as _,
    load_within as _,
};
use rendezvip_core::membership::discovery::{
    Carrier as _, Discovery as _, Envelope as _, Letter as _, MAX_HOSTS as _, OwnState as _,
};
use rendezvip_core::membership::heartbeat::{
    Flags as _, Heartbeat as _, PeerReport as _, Says as _,
};
use rendezvip_core::membership::hosts::{Host as _, Seeds as _};
use rendezvip_core::membership::loan::Loan as _;
use rendezvip_core::membership::loss_gossip::LossGossip as _;
use rendezvip_core::membership::protocol::{
    Attendance as _, Bid as _, Forming as _, LastChange as _, LeaseCause as _, MULTICAST_FROM as _,
    Multicast as _, NoVote as _, OnDisk as _, Outcome as _, Outgoing as _, Pause as _,
    PauseSummary as _, Protocol as _, Recorded as _, Sharing as _, Start as _, Startup as _,
    Strain as _, Tuning as _, Unarmed as _, Unheard as _, is_same_run as _, next_epoch as _,
    outlives as _,
};
use rendezvip_core::membership::record::{
    FailbackWait as _, FailoverTime as _, NodeRecord as _, PendingFailback as _, TieRecord as _,
    TieState as _,
};
use rendezvip_core::membership::rule::Rule as _;
use rendezvip_core::membership::tag::Tag as _;
use rendezvip_core::membership::ticket::{
    Found as _, News as _, Purpose as _, Request as _, Ticket as _, TicketTimes as _,
};
use rendezvip_core::membership::timing::{
    Timing as _, Tuning as _, lease_within as _, silence_after as _,
};
use rendezvip_core::membership::view::{
    Configuration as _, Member as _, View as _, ViewBody as _, ViewId as _,
};
use rendezvip_core::name::NameError as _;
use rendezvip_core::note::{Grade as _, Note as _, Reason as _, check_failure as _};
use rendezvip_core::phrase::{and_more as _, count as _, shorten as _, some as _};
use rendezvip_core::placement::generation::Generation as _;
use rendezvip_core::placement::node_eligibility::NodeEligibility as _;
use rendezvip_core::placement::offers::{Offer as _, Offers as _};
use rendezvip_core::placement::senders::{
    Senders as _, destinations as _, in_words as _, sending as _,
};
use rendezvip_core::placement::spread::{
    BUCKETS as _, Buckets as _, Client as _, ClientMap as _, SEED as _, Served as _, Shares as _,
    bucket_of as _, servers as _,
};
use rendezvip_core::placement::{
    Candidate as _, Cause as _, Eligibility as _, Move as _, Owners as _, Placement as _,
    Position as _, RankedVip as _, Ranking as _, Reason as _, State as _, can_own_pool as _,
    cap as _, eligibility as _, explain as _, failing_count as _, interface_for as _,
    is_healthier as _, moves as _, place as _,
};
use rendezvip_core::revision::{
    CommitHash as _, NotARevision as _, Revision as _, with_short_hashes as _,
};
use rendezvip_core::roster::decide::decide as _;
use rendezvip_core::roster::decision::{Decision as _, NoRecovery as _, Obstacle as _};
use rendezvip_core::roster::facts::{
    Authority as _, Facts as _, Leased as _, Liveness as _, LocalServers as _, Machine as _,
    Machines as _, Past as _, Stored as _, Unleased as _,
};
use rendezvip_core::roster::lineage::is_foreign as _;
use rendezvip_core::roster::overlap::rules_out_old_majority as _;
use rendezvip_core::roster::seal::Sealed as _;
use rendezvip_core::roster::seating::{
    ALIVE_FOR as _, NoSeat as _, why_no_seat as _, without_seat as _,
};
use rendezvip_core::roster::speakers::speaks_without_seat as _;
use rendezvip_core::roster::{
    CONFIG_MAP as _, Change as _, MAX_SEATS as _, Roster as _, Running as _, Seat as _, Seats as _,
    Stage as _, needs_all_accounted as _, nodes_of as _,
};
use rendezvip_core::secrets::{redacted as _, split_scheme as _};
use rendezvip_core::source::edit::PeerFiles as _;
use rendezvip_core::source::orders::{
    Orders as _, record as _, record_lapse as _, record_revert as _, reverted as _,
};
use rendezvip_core::source::problem::Problem as _;
use rendezvip_core::source::renumbering::Renumbering as _;
use rendezvip_core::source::revert::{is_reverted as _, obstacle as _};
use rendezvip_core::source::rollout::{
    Order as _, Proof as _, waiting as _, waiting_for_revert as _,
};
use rendezvip_core::source::served::{Activity as _, Served as _, Summary as _};
use rendezvip_core::source::stale::PeerRevision as _;
use rendezvip_core::source::undo::{
    Previous as _, Proposal as _, REFUSED as _, edit_waits as _, still_activating as _,
};
use rendezvip_core::source::{
    Attempt as _, Config as _, IN_FORCE as _, Lineage as _, Load as _, Seen as _, Source as _,
    UNASKED as _, undeclared as _,
};
use rendezvip_core::status::address_book::AddressBook as _;
use rendezvip_core::status::assessment::{
    Details as _, Silence as _, assess as _, assess_with as _, is_idle as _,
};
use rendezvip_core::status::capacity::{
    Capacity as _, Going as _, Obstacle as _, Rank as _, Remainder as _, StopReason as _,
    Succession as _, handicap as _,
};
use rendezvip_core::status::commit_text::{subject as _, title as _};
use rendezvip_core::status::condition::{
    Condition as _, ConditionType as _, Truth as _, carry_over as _,
};
use rendezvip_core::status::files::{
    Files as _, SUMMARY as _, heading as _, parse as _, render as _, render_for_branch as _,
    render_with_links as _, with_vips as _,
};
use rendezvip_core::status::finding::{Assessment as _, Finding as _, Subject as _};
use rendezvip_core::status::lone::{
    FOLDER as _, LoneWrite as _, Observation as _, Scope as _, apply as _, caveat as _,
    entries as _, has_reports as _, have_same_decisions as _, vacate as _,
};
use rendezvip_core::status::markdown::{Markdown as _, Part as _};
use rendezvip_core::status::message::{
    Titles as _, Why as _, cluster_of as _, message as _, of_sentences as _, revision_of as _,
    scribe_of as _, with_titles as _,
};
use rendezvip_core::status::redundancy::Redundant as _;
use rendezvip_core::status::rollout::{
    Awaited as _, FILE as _, Proven as _, Rollout as _, Soak as _, Undo as _, Waiting as _,
    asks as _, parse as _, proven as _, render as _,
};
use rendezvip_core::status::roster::{FILE as _, RosterStatus as _, parse as _};
use rendezvip_core::status::scribe::{
    Scribe as _, Written as _, elect as _, first_writer as _, rate_limit as _,
};
use rendezvip_core::status::services::{
    FILE as _, ServiceStatus as _, TrafficPolicy as _, Usage as _, describe_stranded as _,
};
use rendezvip_core::status::snapshot::{
    MemberState as _, MemberStatus as _, Snapshot as _, ViewStatus as _, VipState as _,
    VipStatus as _,
};
use rendezvip_core::status::stops::apply as _;
use rendezvip_core::status::tie::TieSummary as _;
use rendezvip_core::status::undeclared::UndeclaredHost as _;
use rendezvip_core::status::undefined_checks::{Defined as _, UndefinedCheck as _, find as _};
use rendezvip_core::status::update::Update as _;
use rendezvip_core::status::vip_state::{deviation as _, needs_attention as _};
use rendezvip_core::status::voters::{FILE as _, Voters as _, parse as _};
use rendezvip_core::status::votes::Votes as _;
use rendezvip_core::status::wall_time::WallTime as _;
use rendezvip_core::status::{
    AddressBook as _, Condition as _, ConditionType as _, Snapshot as _, Truth as _, WallTime as _,
};
use rendezvip_core::time::{Instant as _, micros as _};
use rendezvip_core::vip::{NotAVip as _, Vip as _, count as _};
use rendezvip_core::wire::arp::{DropReason as _, LEN as _, Operation as _, Repr as _};
use rendezvip_core::wire::beacon::{
    Beacon as _, ETHERTYPE as _, MAX_FRAMES as _, Pings as _, Sender as _, Seniority as _,
    Served as _, VIPS_PER_FRAME as _,
};
use rendezvip_core::wire::echo::{IDENTIFIER as _, Repr as _};
use rendezvip_core::wire::ethernet::{
    EtherType as _, EtherTypes as _, Header as _, LEN as _, MacAddr as _, TooShort as _,
};
use rendezvip_core::wire::extension::{Message as _, RESERVED as _};
use rendezvip_core::wire::frame::{Body as _, DropReason as _, Frame as _};
use rendezvip_core::wire::gossip::{MAX_MESSAGE as _, message as _, payload as _};
use rendezvip_core::wire::key::{
    Key as _, KeyFault as _, KeyFileError as _, KeyId as _, KeyRing as _, MAX_KEYS as _,
    PREFIX as _,
};
use rendezvip_core::wire::level::Level as _;
use rendezvip_core::wire::ndp::{
    ALL_NODES as _, Advertisement as _, DropReason as _, Repr as _, Solicitation as _,
    multicast_mac as _, solicited_node as _,
};
use rendezvip_core::wire::seal::{
    DropReason as _, GOODBYE as _, MAX_DATAGRAM as _, MAX_PAYLOAD as _, Opened as _, Opener as _,
    Sealer as _,
};
use rendezvip_core::wire::tcp_probe::{PORT as _, TcpProbe as _};
use rendezvip_core::wire::version::{NEWEST as _, PeerVersions as _, Skew as _, Versions as _};
use rendezvip_core::wire::vrrp::{GROUPS as _, PREFIX as _, advertiser as _};
use rendezvip_core::yaml::{document as _, read as _, scalar as _};

/// Callers can mix both paths while they migrate.
#[test]
fn former_path_names_the_same_type() {
    let zero: rendezvip_core::time::Instant = rendezvip_types::time::Instant::ZERO;
    assert_eq!(zero.as_micros(), 0);
}
