//! Checks whether routers send the packets of a VIP to its new owner.
//!
//! A router sends an ARP reply to whoever asks, but an echo reply by its table. So each try has two
//! echo requests: one from the VIP, and one from an own address in the same subnet.
//!
//! | reply to the VIP | reply to the own address | result |
//! | --- | --- | --- |
//! | arrives | | The router followed. |
//! | is missing | arrives | A miss. After three the router lags. |
//! | is missing | is missing | After four such tries in a row the answer cannot be known. |
//!
//! One try runs at a time, so that a router which limits its replies is not taken for one that
//! lags.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::users::{VipUser, users_of};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// Delay of the first try. Hardware routers need a moment to change their forwarding tables.
const SETTLE: Duration = Duration::from_millis(200);
/// Minimum time between two tries of any check.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a try waits for replies. Frames may wait 100 ms in the socket.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);
/// The minimum time until the next try after a miss. While a router lags, the time is a quarter of
/// the lag so far.
const MIN_RETRY: Duration = Duration::from_millis(700);
/// The maximum time until the next try after a miss.
const MAX_RETRY: Duration = Duration::from_secs(30);
/// The number of misses after which a router lags. A check also ends after more than this number of
/// tries in a row without any reply.
const TRIES: u8 = 3;
/// Maximum number of lags. A node's record has no room for more.
const MAX_LAGS: usize = 32;
/// How long a lag that ended stays for reports.
const REPORTED: Duration = Duration::from_secs(10);

/// A time in which a router sent the packets of a VIP elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lag {
    /// When this node announced the VIP.
    pub since: Instant,
    /// When the router was first seen to follow.
    pub until: Option<Instant>,
}

/// One try of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Try {
    /// The VIP and the router.
    pub vip_user: VipUser,
    /// The source of the second echo request.
    pub own: IpAddr,
    /// The router's MAC address. Without it, ask for the router from the own address instead.
    pub mac: Option<MacAddr>,
    /// The last try was a miss, so announce the VIP and ask the router again first.
    pub corrects: bool,
}

#[derive(Debug)]
struct RouterCheck {
    since: Instant,
    own: IpAddr,
    /// The time of the next try, which is the check's key in its queue.
    due: Instant,
    /// The number of tries in which the router replied only to the node's own address.
    misses: u8,
    /// The number of consecutive tries without any reply.
    silences: u8,
}

#[derive(Debug)]
struct Running {
    vip_user: VipUser,
    until: Instant,
    is_miss: bool,
}

/// The checks that have no result yet, or whose router lags.
#[derive(Debug, Default)]
pub struct RouterChecks {
    checks: BTreeMap<VipUser, RouterCheck>,
    /// Checks that have begun and await a result. They go before the thousands that may not have
    /// begun.
    urgent: BTreeSet<(Instant, VipUser)>,
    /// Checks that have not begun, or whose router is known to lag.
    background: BTreeSet<(Instant, VipUser)>,
    running: Option<Running>,
    /// The next try begins no earlier than this.
    free_at: Instant,
    /// The MAC address of each router. The key is the router's address and this node's address in
    /// the same subnet.
    macs: BTreeMap<(IpAddr, IpAddr), MacAddr>,
    lags: BTreeMap<VipUser, Lag>,
}

impl RouterChecks {
    /// Begins a check, because the node has announced the VIP. A check that is under way continues.
    pub fn begin(&mut self, now: Instant, vip_user: VipUser, own: IpAddr) {
        if let Entry::Vacant(entry) = self.checks.entry(vip_user) {
            entry.insert(RouterCheck {
                since: now,
                own,
                due: now + SETTLE,
                misses: 0,
                silences: 0,
            });
            self.background.insert((now + SETTLE, vip_user));
        }
    }

    /// Ends a check without a result.
    pub fn end(&mut self, vip_user: VipUser) {
        if let Some(check) = self.checks.remove(&vip_user) {
            self.urgent.remove(&(check.due, vip_user));
            self.background.remove(&(check.due, vip_user));
            self.running.take_if(|running| running.vip_user == vip_user);
            if self.lags.get(&vip_user).is_some_and(|lag| lag.until.is_none()) {
                self.lags.remove(&vip_user);
            }
        }
    }

    /// Ends all checks of a VIP that the node has released.
    pub fn released(&mut self, vip: Vip) {
        let vip_users: Vec<VipUser> =
            self.checks.range(users_of(vip)).map(|(vip_user, _)| *vip_user).collect();
        for vip_user in vip_users {
            self.end(vip_user);
        }
    }

    /// Learns a router's MAC address from its reply to `asker`, which is a VIP or one of the node's
    /// own addresses.
    pub fn resolved(&mut self, neighbour: IpAddr, mac: MacAddr, asker: IpAddr) {
        let of_vip = Vip::new(asker).ok().and_then(|vip| self.checks.get(&(vip, neighbour)));
        if let Some(own) =
            of_vip.or_else(|| self.running_for(neighbour, asker)).map(|check| check.own)
        {
            self.macs.insert((neighbour, own), mac);
        }
    }

    fn running_for(&self, router: IpAddr, own: IpAddr) -> Option<&RouterCheck> {
        let running = self.running.as_ref().filter(|running| running.vip_user.1 == router)?;
        self.checks.get(&running.vip_user).filter(|check| check.own == own)
    }

    /// Handles a router's echo reply that arrived at this host's MAC address.
    pub fn replied(&mut self, now: Instant, router: IpAddr, destination: IpAddr) {
        if self.running_for(router, destination).is_some()
            && let Some(running) = &mut self.running
        {
            // The try is a miss unless the reply to the VIP arrives too, which ends the check.
            running.is_miss = true;
        }
        let Ok(vip) = Vip::new(destination) else { return };
        let vip_user = (vip, router);
        let Some(&RouterCheck { since, misses, .. }) = self.checks.get(&vip_user) else { return };
        self.end(vip_user);
        if misses > 0 && self.lags.len() < MAX_LAGS {
            self.lags.insert(vip_user, Lag { since, until: Some(now) });
        }
    }

    /// The try to make now.
    pub fn poll(&mut self, now: Instant) -> Option<Try> {
        if let Some(running) = self.running.take_if(|running| now >= running.until) {
            self.judge(now, &running);
        }
        if self.running.is_some() || now < self.free_at {
            return None;
        }
        let queue = [&mut self.urgent, &mut self.background]
            .into_iter()
            .find(|queue| queue.first().is_some_and(|(due, _)| *due <= now))?;
        let (_, vip_user) = queue.pop_first()?;
        let check = self.checks.get(&vip_user)?;
        self.running = Some(Running { vip_user, until: now + REPLY_TIMEOUT, is_miss: false });
        self.free_at = now + PAUSE;
        Some(Try {
            vip_user,
            own: check.own,
            mac: self.macs.get(&(vip_user.1, check.own)).copied(),
            corrects: check.misses > 0,
        })
    }

    /// Evaluates a try that got no reply to the VIP, and schedules the next one.
    fn judge(&mut self, now: Instant, running: &Running) {
        let Running { vip_user, is_miss, .. } = *running;
        let (_, router) = vip_user;
        let Some(check) = self.checks.get_mut(&vip_user) else { return };
        let own = check.own;
        let since = check.since;
        if is_miss {
            check.misses = check.misses.saturating_add(1);
            check.silences = 0;
        } else {
            check.silences += 1;
        }
        let has_lag = check.misses >= TRIES;
        let silences = check.silences;
        let wait =
            if has_lag { (now.since(since) / 4).clamp(MIN_RETRY, MAX_RETRY) } else { MIN_RETRY };
        check.due = if is_miss { now + wait } else { now };
        let queue = if has_lag { &mut self.background } else { &mut self.urgent };
        queue.insert((check.due, vip_user));
        if silences == 2 {
            // The router may have another MAC address by now.
            self.macs.remove(&(router, own));
        } else if silences > TRIES {
            // The router ignores echo requests, so its other checks cannot succeed either.
            let of_router = self
                .checks
                .iter()
                .filter(|((_, other), check)| *other == router && check.own == own);
            let alike: Vec<VipUser> = of_router.map(|(vip_user, _)| *vip_user).collect();
            for vip_user in alike {
                self.end(vip_user);
            }
        } else if has_lag && (self.lags.len() < MAX_LAGS || self.lags.contains_key(&vip_user)) {
            self.lags.insert(vip_user, Lag { since, until: None });
        } else if has_lag {
            self.end(vip_user);
        }
    }

    /// Drops the lags that ended a while ago.
    pub fn forget_ended(&mut self, now: Instant) {
        self.lags.retain(|_, lag| lag.until.is_none_or(|until| now < until + REPORTED));
    }

    /// Routers that lag now, or did a moment ago.
    pub const fn lags(&self) -> &BTreeMap<VipUser, Lag> {
        &self.lags
    }

    /// When to poll next.
    pub fn next_deadline(&self) -> Instant {
        if let Some(running) = &self.running {
            return running.until;
        }
        match [self.urgent.first(), self.background.first()].into_iter().flatten().min() {
            Some((due, _)) => self.free_at.max(*due),
            None => Instant::NEVER,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const ROUTER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const OWN: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    fn checks(vips: u32) -> RouterChecks {
        let mut checks = RouterChecks::default();
        for number in 0..vips {
            let vip = Vip::new(Ipv4Addr::from_bits(0x0a00_0100 + number).into()).unwrap();
            checks.begin(Instant::ZERO, (vip, ROUTER), OWN);
        }
        checks
    }

    /// Runs until this second, with a router that answers echoes from the VIP and from the own
    /// address, or not. Returns the tries.
    fn run(checks: &mut RouterChecks, seconds: u64, [follows, answers]: [bool; 2]) -> Vec<Try> {
        let mut tries = Vec::new();
        while checks.next_deadline() < Instant::ZERO + Duration::from_secs(seconds) {
            let now = checks.next_deadline();
            let Some(one) = checks.poll(now) else { continue };
            tries.push(one);
            if one.mac.is_none() {
                checks.resolved(ROUTER, MacAddr([2; 6]), OWN);
                continue;
            }
            for (_, to) in [(follows, one.vip_user.0.address()), (answers, OWN)]
                .into_iter()
                .filter(|(sends, _)| *sends)
            {
                checks.replied(now, ROUTER, to);
            }
        }
        tries
    }

    #[test]
    fn router_that_follows_gets_one_try() {
        let mut checks = checks(20);
        assert_eq!(run(&mut checks, 600, [true, true]).len(), 1 + 20);
        assert!(checks.lags().is_empty() && checks.next_deadline() == Instant::NEVER);
    }

    #[test]
    fn lag_is_reported_until_it_ends() {
        let mut checks = checks(1);
        let tries = run(&mut checks, 4, [false, true]);
        assert!(tries.last().is_some_and(|last| last.corrects));
        assert_eq!(
            checks.lags().values().collect::<Vec<_>>(),
            [&Lag { since: Instant::ZERO, until: None }]
        );
        run(&mut checks, 6, [true, true]);
        assert!(checks.lags().values().all(|lag| lag.until.is_some()) && checks.lags().len() == 1);
        assert_eq!(checks.next_deadline(), Instant::NEVER);
    }

    #[test]
    fn silent_router_is_not_blamed() {
        let mut checks = checks(3_000);
        assert_eq!(run(&mut checks, 600, [false, false]).len(), 4);
        assert!(checks.lags().is_empty() && checks.next_deadline() == Instant::NEVER);
    }

    #[test]
    fn many_vips_delay_no_report() {
        let mut checks = checks(3_000);
        run(&mut checks, 5, [false, true]);
        assert!(!checks.lags().is_empty());
    }
}
