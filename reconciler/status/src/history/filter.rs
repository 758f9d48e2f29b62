//! Parses and applies the filters of the history. The command line and the HTTP route share them.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::str::FromStr;

use super::record::{Kind, Level, Record};
use super::vip_list::VipList;
use crate::WallTime;
use rendezvip_types::duration;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// The conditions that an event must all meet to be shown. The default shows everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filter {
    /// The earliest time of an event.
    pub since: Option<WallTime>,
    /// The latest time of an event.
    pub until: Option<WallTime>,
    /// Events of this node, and moves from and to it.
    pub node: Option<NodeName>,
    /// Events of this pool.
    pub pool: Option<PoolName>,
    /// The current VIPs of `pool`. Their events under an earlier name of the pool count, too.
    pub vips_of_pool: BTreeSet<Vip>,
    /// Events of this VIP.
    pub vip: Option<Vip>,
    /// Events of this kind.
    pub kind: Option<Kind>,
    /// Events of this level or above.
    pub level: Option<Level>,
    /// Maximum number of events; the newest count.
    pub limit: Option<usize>,
    /// Maximum number of incidents, each with all its events; the newest count.
    pub incidents: Option<usize>,
    /// Maximum number of addresses that an event lists.
    pub vips: Option<usize>,
}

/// Parses a time, or an age such as `12h`.
pub fn time(text: &str, now: WallTime) -> Result<WallTime, String> {
    match duration::parse(text) {
        Ok(age) => {
            let millis = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            Ok(WallTime::from_millis(now.as_millis().saturating_sub(millis)))
        }
        Err(_) => text.parse().map_err(|_| {
            "write an age such as `12h` or `7d`, or a time such as `2026-12-21T03:00:00Z`"
                .to_owned()
        }),
    }
}

fn read<T: FromStr<Err: Display>>(text: &str) -> Result<Option<T>, String> {
    text.parse().map(Some).map_err(|error: T::Err| error.to_string())
}

impl Filter {
    /// Sets the condition with this name. The error says what is wrong with the value.
    pub fn set(&mut self, now: WallTime, name: &str, value: &str) -> Result<(), String> {
        match name {
            "since" => self.since = Some(time(value, now)?),
            "until" => self.until = Some(time(value, now)?),
            "node" => self.node = read(value)?,
            "pool" => self.pool = read(value)?,
            "vip" => self.vip = read(value)?,
            "limit" => self.limit = read(value)?,
            "incidents" => self.incidents = read(value)?,
            "vips" => self.vips = read(value)?,
            "kind" => match Kind::from(value) {
                Kind::Unknown(_) => {
                    let kinds: Vec<&str> = Kind::ALL
                        .iter()
                        .filter(|kind| **kind != Kind::Told)
                        .map(Kind::as_str)
                        .collect();
                    return Err(format!("the kinds are {}", kinds.join(", ")));
                }
                kind => self.kind = Some(kind),
            },
            "level" => match value {
                "notice" => self.level = Some(Level::Notice),
                "incident" => self.level = Some(Level::Incident),
                _ => return Err("the levels are notice, incident".to_owned()),
            },
            _ => return Err("there is no such filter".to_owned()),
        }
        Ok(())
    }

    /// Whether time and kind of a record pass.
    pub(super) fn matches(&self, record: &Record) -> bool {
        self.since.is_none_or(|since| record.at >= since)
            && self.until.is_none_or(|until| record.at <= until)
            && self.kind.as_ref().is_none_or(|kind| *kind == record.kind)
    }

    /// Whether a record is about the wanted node, pool and VIP.
    pub(super) fn subject_matches<'v>(
        &self,
        record: &Record,
        vips: impl Iterator<Item = &'v VipList> + Clone,
    ) -> bool {
        if self.node.is_some() && record.node != self.node && record.from != self.node {
            return false;
        }
        if self.pool.is_some() && record.pool != self.pool {
            let has_vip_of_pool =
                vips.clone().flat_map(VipList::iter).any(|vip| self.vips_of_pool.contains(&vip));
            if !has_vip_of_pool {
                return false;
            }
        }
        self.vip.is_none_or(|vip| vips.clone().any(|list| list.contains(vip)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_or_explained() {
        let now = WallTime::from_millis(100_000_000);
        let mut filter = Filter::default();
        for (name, value) in [
            ("since", "500ms"),
            ("since", "11h60m"),
            ("until", "1970-01-02T00:00:00Z"),
            ("vip", "10.0.0.1"),
            ("kind", "died"),
        ] {
            filter.set(now, name, value).unwrap();
        }
        assert_eq!(filter.since.unwrap().as_millis(), 100_000_000 - 12 * 3_600_000);
        assert_eq!(filter.until.unwrap().as_millis(), 86_400_000);
        for (name, value) in [
            ("since", "yesterday"),
            ("since", ""),
            ("since", "é"),
            ("since", "99999999999999999999d"),
            ("vip", "localhost"),
            ("node", "A"),
            ("limit", "-1"),
            ("kind", "told you"),
            ("level", "bad"),
            ("colour", "red"),
        ] {
            assert!(
                filter.set(now, name, value).is_err_and(|why| why.len() > 10),
                "{name}={value}"
            );
        }
    }
}
