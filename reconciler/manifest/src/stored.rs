//! Serializes the desired state for the state directory and for recordings, and reads the form of
//! every release. A field is left out while it has its default.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::canonical;
use crate::check::Check;
use crate::desired::{
    About, Attach, Cluster, Desired, Failback, IfAllFail, Node, Partition, Pool, Services, Spread,
};
use crate::release_0_7::{Defaults, OtherReading, Readings};
use crate::uplink::Uplink;
use crate::virtual_mac::Macs;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, HostName, InterfaceName, NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// The stored `linger` of a pool that does not set it. A manifest cannot express the extra
/// nanosecond, so no real value equals this.
const NO_LINGER: Duration = Duration::new(10 * 3600, 1);

#[derive(Serialize, Deserialize)]
struct StoredDesired<'a> {
    cluster: Cow<'a, Cluster>,
    nodes: Cow<'a, BTreeMap<NodeName, Node>>,
    pools: Cow<'a, BTreeMap<PoolName, Pool>>,
    digest: Digest,
    /// Some releases wrote the digest here, and that of the main lines into the field above.
    #[serde(default, skip_serializing)]
    complete_digest: Option<Digest>,
    /// The defaults in force. Builds before 0.8.0 leave this field out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    defaults: Option<Defaults>,
    /// The current reading, if it differs. The fields above have the former one, so that a node
    /// can go back to 0.7.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    current: Option<Cow<'a, OtherReading>>,
}

impl Desired {
    /// Whether a state directory may have these manifests under this digest. The first three
    /// formats stored the digest of the main lines alone, and lack the values for the appendix.
    pub fn may_be_stored_as(&self, stored: Digest) -> bool {
        if self.is_named(stored) {
            return true;
        }
        let former = self.clone().read_with(Defaults::Former);
        let lines = canonical::lines_of(&former.cluster, &former.nodes, &former.pools);
        Digest::of(lines.main.as_bytes()) == stored
    }
}

impl Serialize for Desired {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let other = self.other_reading(Defaults::Former);
        let former = other.as_ref().unwrap_or(self);
        let (defaults, current) = match &former.readings {
            Readings::OnlyFormer => (None, None),
            Readings::One => (Some(self.defaults()), None),
            Readings::Two(current) => (Some(self.defaults()), Some(Cow::Borrowed(&**current))),
        };
        let stored = StoredDesired {
            cluster: Cow::Borrowed(&former.cluster),
            nodes: Cow::Borrowed(&former.nodes),
            pools: Cow::Borrowed(&former.pools),
            digest: former.digest,
            complete_digest: None,
            defaults,
            current,
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Desired {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let StoredDesired { cluster, nodes, pools, digest, complete_digest, defaults, current } =
            Deserialize::deserialize(deserializer)?;
        let readings = match (defaults, current) {
            (_, Some(current)) => Readings::Two(Box::new(current.into_owned())),
            (Some(_), None) => Readings::One,
            (None, None) => Readings::OnlyFormer,
        };
        let former = Self {
            cluster: cluster.into_owned(),
            nodes: nodes.into_owned(),
            pools: pools.into_owned(),
            digest: complete_digest.unwrap_or(digest),
            readings,
        };
        Ok(former.read_with(defaults.unwrap_or(Defaults::Former)))
    }
}

#[derive(Serialize, Deserialize)]
struct StoredPool {
    #[serde(flatten)]
    first: FirstFields,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    checks: BTreeMap<CheckName, Check>,
    #[serde(default, skip_serializing_if = "is_default")]
    if_all_fail: IfAllFail,
    #[serde(default, skip_serializing_if = "is_default")]
    finish: Duration,
    #[serde(default, skip_serializing_if = "is_default")]
    patience: Option<Duration>,
    #[serde(default, skip_serializing_if = "is_default")]
    gateway: bool,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    sends_to: BTreeSet<IpNet>,
    #[serde(default, skip_serializing_if = "About::is_empty")]
    about: About,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    names: BTreeMap<Vip, Vec<HostName>>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    neighbours: BTreeSet<IpAddr>,
    #[serde(default, skip_serializing_if = "is_default")]
    unverified: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    uplink: Option<Uplink>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    macs: Macs,
    #[serde(default, skip_serializing_if = "is_default")]
    single_instance: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    active_active: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    cold_standby: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    services: Option<Services>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The fields of the first builds, in the order of recordings of format 1. None may be added here.
#[derive(Serialize, Deserialize)]
pub struct FirstFields {
    addresses: Vec<Vip>,
    interfaces: Vec<InterfaceName>,
    selector: BTreeMap<String, String>,
    prefer: Vec<NodeName>,
    attach: FirstAttach,
    together: bool,
    failback: Failback,
    linger: Duration,
    partition: Partition,
    health: Vec<CheckName>,
    suspend: bool,
}

/// `attach` and `spread` in one word.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum FirstAttach {
    Interface,
    Loopback,
    None,
    LoopbackClients,
    LoopbackFlows,
    NoneClients,
    NoneFlows,
    OnDemand,
    OnDemandClients,
    OnDemandFlows,
}

impl FirstAttach {
    /// `None` for a combination that has no variant. No manifest results in one.
    const fn join(attach: Attach, spread: Spread, is_on_demand: bool) -> Option<Self> {
        Some(match (attach, spread) {
            (Attach::None, Spread::None) if is_on_demand => Self::OnDemand,
            (Attach::None, Spread::Clients) if is_on_demand => Self::OnDemandClients,
            (Attach::None, Spread::Flows) if is_on_demand => Self::OnDemandFlows,
            (Attach::Interface, Spread::None) => Self::Interface,
            (Attach::Loopback, Spread::None) => Self::Loopback,
            (Attach::None, Spread::None) => Self::None,
            (Attach::Loopback, Spread::Clients) => Self::LoopbackClients,
            (Attach::Loopback, Spread::Flows) => Self::LoopbackFlows,
            (Attach::None, Spread::Clients) => Self::NoneClients,
            (Attach::None, Spread::Flows) => Self::NoneFlows,
            (Attach::Interface, Spread::Clients | Spread::Flows) => return None,
        })
    }

    const fn split(self) -> (Attach, Spread) {
        match self {
            Self::Interface => (Attach::Interface, Spread::None),
            Self::Loopback => (Attach::Loopback, Spread::None),
            Self::None | Self::OnDemand => (Attach::None, Spread::None),
            Self::LoopbackClients => (Attach::Loopback, Spread::Clients),
            Self::LoopbackFlows => (Attach::Loopback, Spread::Flows),
            Self::NoneClients | Self::OnDemandClients => (Attach::None, Spread::Clients),
            Self::NoneFlows | Self::OnDemandFlows => (Attach::None, Spread::Flows),
        }
    }
}

impl Serialize for Pool {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Without `..`, so that a new field cannot be forgotten.
        let Self {
            addresses,
            interfaces,
            selector,
            prefer,
            attach,
            spread,
            together,
            failback,
            linger,
            finish,
            patience,
            gateway,
            sends_to,
            neighbours,
            verifies,
            uplink,
            macs,
            single_instance,
            active_active,
            cold_standby,
            services,
            partition,
            health,
            checks,
            if_all_fail,
            suspend,
            about,
            names,
        } = self.clone();
        let attach = FirstAttach::join(attach, spread, services.is_some())
            .ok_or_else(|| S::Error::custom(format!("cannot store {attach:?} with {spread:?}")))?;
        let linger = linger.unwrap_or(NO_LINGER);
        let first = FirstFields {
            addresses,
            interfaces,
            selector,
            prefer,
            attach,
            together,
            failback,
            linger,
            partition,
            health,
            suspend,
        };
        let unverified = !verifies;
        StoredPool {
            first,
            checks,
            if_all_fail,
            finish,
            patience,
            gateway,
            sends_to,
            about,
            names,
            neighbours,
            unverified,
            uplink,
            macs,
            single_instance,
            active_active,
            cold_standby,
            services,
        }
        .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Pool {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let StoredPool {
            first,
            checks,
            if_all_fail,
            finish,
            patience,
            gateway,
            sends_to,
            about,
            names,
            neighbours,
            unverified,
            uplink,
            macs,
            single_instance,
            active_active,
            cold_standby,
            services,
        } = Deserialize::deserialize(deserializer)?;
        let verifies = !unverified;
        Ok(Self {
            checks,
            if_all_fail,
            finish,
            patience,
            gateway,
            sends_to,
            about,
            names,
            neighbours,
            verifies,
            uplink,
            macs,
            single_instance,
            active_active,
            cold_standby,
            services,
            ..first.into()
        })
    }
}

impl From<FirstFields> for Pool {
    fn from(pool: FirstFields) -> Self {
        let (attach, spread) = pool.attach.split();
        Self {
            addresses: pool.addresses,
            interfaces: pool.interfaces,
            selector: pool.selector,
            prefer: pool.prefer,
            attach,
            spread,
            together: pool.together,
            failback: pool.failback,
            linger: if pool.linger == NO_LINGER { None } else { Some(pool.linger) },
            partition: pool.partition,
            health: pool.health,
            suspend: pool.suspend,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SourceFile, load};

    fn desired(fields: &str) -> Desired {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\n---\napiVersion: rendezvip/v1\nkind: Node\n\
             metadata: {{name: edge-a}}\nspec: {{address: 10.99.0.10}}\n---\napiVersion: rendezvip/v1\nkind: VipPool\n\
             metadata: {{name: db}}\nspec: {{addresses: [10.99.0.100], {fields}}}\n"
        );
        load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }])
            .desired
            .unwrap()
    }

    /// 0.7.0 must find the digest that it computes itself.
    #[test]
    fn stored_state_has_all_digests() {
        for fields in [
            "activeActive: true",
            "coldStandby: true",
            "virtualMac: auto",
            "together: false",
            "handover: {linger: 30s}",
            "handover: {linger: 10h}",
            "spread: clients",
        ] {
            let desired = desired(fields);
            let stored = serde_json::to_value(&desired).unwrap();
            let former = desired.clone().read_with(Defaults::Former);
            assert_eq!(stored["digest"], former.digest.to_string());
            assert_eq!(stored["pools"], serde_json::to_value(&former.pools).unwrap());
            let stored_former = serde_json::to_value(&former).unwrap();
            assert_eq!(serde_json::from_value::<Desired>(stored_former).unwrap(), former);
            assert_eq!(serde_json::from_value::<Desired>(stored).unwrap(), desired);
        }
    }

    #[test]
    fn stored_digests_of_all_formats_count() {
        let desired = desired("handover: {linger: 30s}");
        let lines = canonical::lines_of(&desired.cluster, &desired.nodes, &desired.pools);
        let main = Digest::of(lines.main.as_bytes());
        assert_ne!(main, desired.digest);
        assert!(desired.may_be_stored_as(main) && desired.may_be_stored_as(desired.digest));
        assert!(!desired.may_be_stored_as(Digest::of(b"other manifests")));

        let mut stored = serde_json::to_value(&desired).unwrap();
        stored["complete_digest"] = stored["digest"].take();
        stored["digest"] = main.to_string().into();
        assert_eq!(serde_json::from_value::<Desired>(stored).unwrap(), desired);
    }

    #[test]
    fn pair_without_a_word_is_refused() {
        let pool = Pool { attach: Attach::Interface, spread: Spread::Clients, ..Pool::default() };
        assert!(serde_json::to_string(&pool).is_err());
    }
}
