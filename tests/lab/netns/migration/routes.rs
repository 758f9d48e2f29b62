//! The hooks that the import makes of `virtual_routes` and `virtual_rules`.

use std::fs;
use std::process::Command;

use crate::support::namespace::{ip, veth, within};

/// The host has both default routes and the first rule already.
const KEEPALIVED: &str = "vrrp_instance gateway {
    interface va
    virtual_router_id 51
    virtual_ipaddress {
        10.99.0.100/16
    }
    virtual_routes {
        default via 10.99.0.1
        default via fd99::1 dev va
        blackhole 10.8.0.0/16
        fd08::/64 via fd99::1
    }
    virtual_rules {
        from 10.99.0.0/16 table 7 priority 50
        from 10.98.0.0/16 table 8 priority 60
    }
}
";

fn routes_and_rules() -> String {
    let output = Command::new("sh")
        .args(["-ec", "ip route; ip -6 route show dev va; ip rule"])
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn hooks_delete_only_their_own_routes() {
    within(|| {
        veth();
        ip("route add default via 10.99.0.1");
        ip("-6 route add default via fd99::1");
        ip("rule add from 10.99.0.0/16 table 7 priority 50");
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("one.conf"), KEEPALIVED).unwrap();
        let mut import = Command::new(env!("CARGO_BIN_EXE_rendezvip"));
        import.current_dir(&directory).args(["import", "keepalived", "one.conf", "--out", "out"]);
        let report = import.output().unwrap();
        let run_hook = |name: &str| {
            Command::new("sh")
                .arg(directory.path().join("out/hosts").join(name))
                .arg("10.99.0.100")
                .status()
                .unwrap();
        };

        let before = routes_and_rules();
        run_hook("one.acquired");
        let as_owner = routes_and_rules();
        for added in ["blackhole 10.8.0.0/16", "fd08::/64 via fd99::1", "lookup 8"] {
            assert!(as_owner.contains(added), "{added} is missing:\n{as_owner}\n{report:?}");
        }
        // The second run finds none of its own routes.
        for _ in 0..2 {
            run_hook("one.released");
            assert_eq!(routes_and_rules(), before);
        }
    });
}
