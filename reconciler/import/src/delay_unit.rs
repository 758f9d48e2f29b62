//! The systemd unit that delays the daemon at boot, as `vrrp_startup_delay` delays keepalived.

use std::time::Duration;

/// The unit's name.
pub(crate) const NAME: &str = "rendezvip-start-delay.service";

/// The text of the unit. Only a boot starts it, so an upgrade or a crash costs no delay.
pub(crate) fn text(delay: Duration) -> String {
    format!(
        "[Unit]\nDescription=Delay rendezvip at boot until the network forwards\n\
         Wants=network-online.target\nAfter=network-online.target\nBefore=rendezvip.service\n\n\
         [Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=sleep {}\n\n\
         [Install]\nWantedBy=multi-user.target\n",
        delay.as_millis().div_ceil(1000)
    )
}

/// Whether this is the text of the unit, with any number of seconds.
pub(crate) fn is_text(unit: &str) -> bool {
    let seconds = unit.lines().find_map(|line| line.strip_prefix("ExecStart=sleep ")?.parse().ok());
    seconds.is_some_and(|seconds| text(Duration::from_secs(seconds)) == unit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::ImportedUnit;

    /// `init` installs the unit as root, so it must accept no other command.
    #[test]
    fn only_the_number_may_change() {
        let unit = text(Duration::from_secs(20));
        assert!(ImportedUnit::parse(NAME, &unit.replace("20", "45")).is_some());
        assert!(ImportedUnit::parse(NAME, &unit.replace("20", "20\nExecStart=id")).is_none());
    }
}
