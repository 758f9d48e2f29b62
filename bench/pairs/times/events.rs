//! The rows of the table: the faults, and their timing.

use std::thread::sleep;
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::contender::{Contender, Setting};
use super::pair::{Outcome, Pair};
use crate::Fallible;

/// The comment of each variant is the title of its row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
pub(super) enum Event {
    /// At rest: packets a second from the owner and the standby
    Rest,
    /// The owner dies
    Death,
    /// The standby dies
    StandbyDeath,
    /// The owner reboots and gets the VIP back; ten more connections begin meanwhile
    Reboot,
    /// The owner's daemon is killed, and restarts after 1 s
    KilledDaemon,
    /// The owner's switch port stops forwarding, and keeps its carrier
    DeadPort,
    /// The owner's switch port stops forwarding, and the hosts have no default gateway
    DeadPortNoGateway,
    /// The owner's switch port stops forwarding, and rendezvip's heartbeats use another card
    DeadServicePort,
    /// Without failback, the former owner boots, and its port forwards 4 s later
    LatePort,
    /// The switch restarts for 3 s (outage after that)
    SwitchRestart,
    /// The standby's firewall drops heartbeats
    FilterAtStandby,
    /// The owner's firewall drops heartbeats
    FilterAtOwner,
    /// Both firewalls drop heartbeats
    FilterAtBoth,
    /// Both firewalls drop heartbeats, and later the owner dies
    FilterThenDeath,
    /// The forge is down
    ForgeDown,
    /// The forge is down, and the owner shuts down
    ForgeDownOwnerStops,
    /// The forge is down, and the standby shuts down
    ForgeDownStandbyStops,
    /// The forge is down, and the owner dies
    ForgeDownDeath,
    /// The owner's disk is full, and the standby dies
    FullDisk,
    /// The standby's disk is full, and the owner dies
    FullStandbyDisk,
    /// Power fails at both hosts at once; the standby boots (outage after that)
    PowerBoth,
    /// Power fails at the owner, and 2 s later at the standby; the owner boots
    PowerOwnerFirstOwnerBoots,
    /// Power fails at the owner, and 2 s later at the standby; the standby boots
    PowerOwnerFirstStandbyBoots,
    /// Power fails at the standby, and 2 s later at the owner; the owner boots
    PowerStandbyFirstOwnerBoots,
    /// Power fails at the standby, and 2 s later at the owner; the standby boots
    PowerStandbyFirstStandbyBoots,
    /// Both hosts check the provider's router, which is silent for 4.5 s
    ProviderBlip,
}

/// Time in which a fault shows its effect. keepalived's default timers need 3.2 s.
const REACTION: Duration = Duration::from_secs(5);
/// The time after its start in which a node keeps a longer failover time.
const FIRST_TIMERS: Duration = Duration::from_secs(10);
/// The default of `failback.after`.
const FAILBACK: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

impl Event {
    pub(super) fn measure(self, contender: Contender, round: usize) -> Fallible<Outcome> {
        let setting = match self {
            Self::LatePort => Setting::NoFailback,
            Self::ProviderBlip => Setting::GatewayCheck,
            Self::DeadServicePort => Setting::HeartbeatNetwork,
            _ => Setting::Defaults,
        };
        let has_small_disks = matches!(self, Self::FullDisk | Self::FullStandbyDisk);
        let mut pair = Pair::new(contender, setting, round)?;
        if has_small_disks {
            pair.mount_small_disks()?;
        }
        if self == Self::DeadPortNoGateway {
            pair.remove_default_routes()?;
        }
        pair.start()?;
        if self == Self::Rest {
            return pair.count_packets();
        }
        if self == Self::Death && contender == Contender::Available {
            sleep(FIRST_TIMERS);
        }
        pair.begin_measurement()?;
        // Multiples of the golden ratio spread any number of rounds evenly over everybody's timers.
        sleep(Duration::from_micros(round as u64 * 618_034 % 1_000_000));
        self.happen(&mut pair)?;
        sleep(REACTION);
        Ok(pair.outcome())
    }

    fn happen(self, pair: &mut Pair) -> Fallible<()> {
        let [owner, standby] = pair.roles()?;
        match self {
            Self::Rest => Ok(()),
            Self::Death => pair.site.power_off(owner),
            Self::StandbyDeath => pair.site.power_off(standby),
            Self::Reboot => reboot(pair, owner),
            Self::KilledDaemon => {
                pair.site.kill_daemon(owner)?;
                sleep(SECOND);
                pair.site.start_daemon(owner)?;
                sleep(FAILBACK);
                Ok(())
            }
            Self::DeadPort | Self::DeadPortNoGateway | Self::DeadServicePort => {
                pair.site.block_port(owner)
            }
            Self::LatePort => boot_behind_late_port(pair, owner),
            Self::SwitchRestart => pair.restart_switch(3 * SECOND),
            Self::FilterAtStandby => pair.site.filter_heartbeats(&[standby]),
            Self::FilterAtOwner => pair.site.filter_heartbeats(&[owner]),
            Self::FilterAtBoth => pair.site.filter_heartbeats(&[owner, standby]),
            Self::FilterThenDeath => {
                pair.site.filter_heartbeats(&[owner, standby])?;
                sleep(REACTION);
                pair.begin_measurement()?;
                let [serving, _] = pair.roles()?;
                pair.site.power_off(serving)
            }
            Self::ForgeDown => pair.site.stop_forge(),
            Self::ForgeDownOwnerStops => {
                pair.site.stop_forge().and_then(|()| pair.site.shut_down(owner))
            }
            Self::ForgeDownStandbyStops => {
                pair.site.stop_forge().and_then(|()| pair.site.shut_down(standby))
            }
            Self::ForgeDownDeath => {
                pair.site.stop_forge().and_then(|()| pair.site.power_off(owner))
            }
            Self::FullDisk => pair.fill_disk(owner).and_then(|()| pair.site.power_off(standby)),
            Self::FullStandbyDisk => {
                pair.fill_disk(standby).and_then(|()| pair.site.power_off(owner))
            }
            Self::PowerBoth => {
                pair.site.power_off(owner)?;
                pair.site.power_off(standby)?;
                boot_alone(pair, standby)
            }
            Self::PowerOwnerFirstOwnerBoots => lose_power(pair, [owner, standby], owner),
            Self::PowerOwnerFirstStandbyBoots => lose_power(pair, [owner, standby], standby),
            Self::PowerStandbyFirstOwnerBoots => lose_power(pair, [standby, owner], owner),
            Self::PowerStandbyFirstStandbyBoots => lose_power(pair, [standby, owner], standby),
            Self::ProviderBlip => pair.site.silence_gateway(Duration::from_millis(4_500)),
        }
    }
}

fn reboot(pair: &mut Pair, owner: &'static str) -> Fallible<()> {
    pair.site.shut_down(owner)?;
    sleep(SECOND);
    pair.open_connections()?;
    pair.power_on(owner)?;
    pair.site.start_daemon(owner)?;
    sleep(FAILBACK);
    Ok(())
}

fn boot_behind_late_port(pair: &mut Pair, owner: &'static str) -> Fallible<()> {
    pair.site.power_off(owner)?;
    sleep(REACTION);
    pair.begin_measurement()?;
    pair.power_on(owner)?;
    pair.site.block_port(owner)?;
    pair.site.start_daemon(owner)?;
    sleep(4 * SECOND);
    pair.site.open_ports()
}

fn lose_power(pair: &mut Pair, [first, last]: [&str; 2], boots: &'static str) -> Fallible<()> {
    pair.site.power_off(first)?;
    sleep(2 * SECOND);
    pair.site.power_off(last)?;
    boot_alone(pair, boots)
}

fn boot_alone(pair: &mut Pair, name: &'static str) -> Fallible<()> {
    sleep(SECOND);
    pair.power_on(name)?;
    pair.restart_probes();
    pair.site.start_daemon(name)
}
