//! Waits until a host accepts packets for the IPv6 addresses that it has just got.
//!
//! The kernel confirms a new IPv6 address at once, but adds its local route later from a work
//! queue, even with `nodad` (`addrconf_dad_work`). Until then, the address is unreachable. All
//! namespaces share that queue, so other labs can delay it.

use std::collections::BTreeSet;
use std::time::Duration;
use std::{fs, io, thread};

use nix::ifaddrs::getifaddrs;
use nix::libc;
use nix::net::if_::InterfaceFlags;

use crate::now;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for all addresses in the network namespace of the calling thread, except those that are
/// still tentative or whose interface is down.
pub fn wait() -> io::Result<()> {
    let deadline = now() + TIMEOUT;
    while let Some(address) = first_without_route()? {
        if now() > deadline {
            return Err(io::Error::other(format!("the kernel adds no local route for {address}")));
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Returns the address in hexadecimal, as the kernel's tables have it.
fn first_without_route() -> io::Result<Option<String>> {
    let up: BTreeSet<String> = getifaddrs()?
        .filter(|interface| interface.flags.contains(InterfaceFlags::IFF_UP))
        .map(|interface| interface.interface_name)
        .collect();
    let mut missing = BTreeSet::new();
    for row in read_table("if_inet6")? {
        if let [address, .., flags, interface] = &row[..]
            && up.contains(interface)
            && !has_flag(flags, libc::IFA_F_TENTATIVE)
        {
            missing.insert(address.clone());
        }
    }
    for row in read_table("ipv6_route")? {
        if let [destination, .., flags, _interface] = &row[..]
            && has_flag(flags, libc::RTF_LOCAL)
        {
            missing.remove(destination);
        }
    }
    Ok(missing.pop_first())
}

fn read_table(name: &str) -> io::Result<Vec<Vec<String>>> {
    let text = match fs::read_to_string(format!("/proc/thread-self/net/{name}")) {
        // The kernel has no IPv6.
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        result => result?,
    };
    Ok(text.lines().map(|line| line.split_whitespace().map(str::to_owned).collect()).collect())
}

fn has_flag(hexadecimal: &str, flag: u32) -> bool {
    u32::from_str_radix(hexadecimal, 16).is_ok_and(|flags| flags & flag != 0)
}
