//! Parses an address whose port is optional.

use std::net::{IpAddr, SocketAddr};

/// Parses `IP:port` or `[IPv6]:port`. With a `default_port`, also `IP` or `[IPv6]`.
pub fn parse(text: &str, default_port: Option<u16>) -> Option<SocketAddr> {
    if let Ok(address) = text.parse() {
        return Some(address);
    }
    let bare = text.strip_circumfix('[', ']').unwrap_or(text);
    Some(SocketAddr::new(bare.parse::<IpAddr>().ok()?, default_port?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_port_is_the_default() {
        for (text, wanted) in [
            ("10.0.0.1", "10.0.0.1:7"),
            ("10.0.0.1:8", "10.0.0.1:8"),
            ("fd00::1", "[fd00::1]:7"),
            ("[fd00::1]", "[fd00::1]:7"),
        ] {
            assert_eq!(parse(text, Some(7)).unwrap().to_string(), wanted);
        }
        assert_eq!([parse("10.0.0.1", None), parse("host", Some(7))], [None; 2]);
    }
}
