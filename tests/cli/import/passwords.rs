//! The arguments of keepalived's commands may be passwords, and get no more readers than they had.

use crate::home::Home;

/// Each kind of command, and each statement that the report quotes.
const CONFIG: &str = r#"global_defs {
    startup_script "/opt/start SECRET"
}
vrrp_script redis {
    script "/usr/bin/redis-cli -a SECRET ping | grep PONG"
}
vrrp_script sql {
    script /usr/bin/mysqladmin -pSECRET ping
}
vrrp_script unused {
    scirpt /opt/check SECRET
}
vrrp_instance db {
    interface eth0
    virtual_router_id 3
    authentication { auth_type PASS auth_pass SECRET }
    auth_pas SECRET
    track_script {
        redis
        sql
    }
    notify_master "/usr/bin/redis-cli -a SECRET replicaof no one"
    notify_backup "PASSWORD=SECRET /opt/demote"
    notify_fault "/opt/conntrackd SECRET"
    notify "/usr/bin/sudo /opt/tell https://chat.example/SECRET" nobody
    virtual_ipaddress {
        10.5.0.9
    }
}
vrrp_instance floating {
    interface eth0
    virtual_router_id 4
    notify_master "/opt/take-address SECRET"
}
"#;

#[test]
fn passwords_stay_private() {
    for format in ["human", "json"] {
        let home = Home::new();
        std::fs::write(home.path("one.conf"), CONFIG).unwrap();
        let report = home.run(&format!(
            "rendezvip import keepalived one.conf --root-checks sql --format {format} --out vips 2>&1"
        ));
        assert!(!report.contains("SECRET"), "{report}");
        assert_eq!(
            home.run("cd vips; grep -rl SECRET . | sort | xargs stat -c '%a %n'"),
            "600 ./hosts/one.acquired\n\
             600 ./hosts/one.released\n\
             600 ./hosts/one.rendezvip-backup-db.env\n\
             600 ./hosts/one.rendezvip-check-sql.env\n\
             600 ./hosts/one.rendezvip-hooks-db.env\n\
             600 ./hosts/one.yaml\n"
        );
        assert_eq!(
            home.run("cd vips; git init -q; git add -A; git ls-files"),
            "cluster.yaml\nhosts/.gitignore\nhosts/.rendezvipignore\nnodes/one.yaml\npools/db.yaml\n"
        );
    }
}

/// `rendezvip status` reads the node configuration, and should not need root without a reason.
#[test]
fn files_without_commands_are_ordinary() {
    let home = Home::new();
    std::fs::write(home.path("one.conf"), &super::pair()[0]).unwrap();
    let report = home.run("rendezvip import keepalived one.conf --out vips");
    assert!(report.contains("chmod 644 /etc/rendezvip/node.yaml"), "{report}");
    assert_eq!(home.mode("vips/hosts/one.yaml"), 0o666);
    assert!(!home.path("vips/hosts/.gitignore").exists());
}
