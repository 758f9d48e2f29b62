//! The files that `init --here` and `--join` install or refuse, in a root directory of their own.
//!
//! systemd cannot run without root, so each installation ends at `systemctl start`.
//! `tests/rollout/two_hosts.py` continues from there on real hosts.

use std::fs;

use serde_json::{Value, json};

use crate::home::{Home, text};
use crate::{executable, needs};

const HERE: &str = "rendezvip init --here --from /srv/vips";
const JOIN: &str = "rendezvip init --join rendezvip.join";
const INSTALLED: &str = "the files are installed";
const UNIT: &str = "rendezvip-hooks-web.service";

const SYSTEMCTL: &str = r#"#!/bin/sh
case $1 in
show) test -e /etc/systemd/system/rendezvip.service && echo loaded || echo not-found ;;
start) echo the files are installed >&2; exit 1 ;;
esac
"#;

/// The namespace has one user ID, which the daemon's user shares.
const CREATE: &str = "
    umask 022
    mkdir -p host/etc/systemd/system host/run/systemd/system host/srv host/opt/hooks host/tools
    cd host
    mkdir local proc dev
    touch tools/rendezvip etc/systemd/system/rendezvip.service opt/hooks/up opt/bash
    chmod 755 opt/hooks/up opt/bash
    printf '%s::/:\n' root:x:0:0 rendezvip:x:0:0 app:x:7:7 >etc/passwd
    echo 'passwd: files' >etc/nsswitch.conf";

const ENTER: &str = r#"
    umask 022
    ip link set lo up
    ip address add 10.99.0.10/32 dev lo
    for directory in /usr /bin /lib* /proc /dev; do
        mkdir -p host$directory
        mount --rbind $directory host$directory
    done
    mount --bind host/local host/usr/local
    mount --bind "$BINARY" host/tools/rendezvip
    exec chroot host env -i PATH=/tools:/usr/bin:/bin sh -ec "cd /srv; $SCRIPT""#;

/// A host with the address of the node `one`, and with the package's service.
struct Host(Home);

impl Host {
    fn new() -> Option<Self> {
        needs::program("iproute2", "ip")?;
        let home = Home::new();
        if !home.shell("unshare -rmn true").output().unwrap().status.success() {
            needs::skip(needs::NO_NAMESPACES);
            return None;
        }
        home.run(CREATE);
        executable::write(home.path("host/tools/systemctl"), SYSTEMCTL);
        let host = Self(home);
        host.import("/opt/hooks/up");
        Some(host)
    }

    /// Imports a keepalived.conf with this `notify_master` to /srv/vips.
    fn import(&self, command: &str) {
        let config = format!(
            "vrrp_instance web {{\n interface eth0\n virtual_router_id 3\n notify_master \
             \"{command}\"\n notify_backup \"/opt/conntrackd 5%\"\n \
             virtual_ipaddress {{\n 10.99.0.100/24\n }}\n}}\n"
        );
        fs::write(self.0.path("one.conf"), config).unwrap();
        self.0.run(
            "rm -rf host/srv/vips
             rendezvip import keepalived one.conf --nodes one=10.99.0.10 --out host/srv/vips",
        );
    }

    /// Runs a script as the host's root. Its output must contain `expected`.
    #[track_caller]
    fn expect(&self, script: &str, expected: &str) -> String {
        let mut shell = self.0.shell(r#"unshare -rmn sh -ec "$ENTER" 2>&1"#);
        shell.env("ENTER", ENTER).env("SCRIPT", script).env("PATH", needs::search_path());
        let output = shell.env("BINARY", env!("CARGO_BIN_EXE_rendezvip")).output().unwrap();
        let output = text(&output.stdout);
        assert!(output.contains(expected), "`{script}` did not print `{expected}`:\n{output}");
        output
    }

    #[track_caller]
    fn refuses(&self, script: &str, reason: &str) -> String {
        let output = self.expect(script, reason);
        assert!(!self.0.path("host/etc/rendezvip").exists(), "{output}");
        output
    }

    fn uninstall(&self) {
        self.0.run("rm -rf host/etc/rendezvip host/etc/systemd/system/*-web.service");
    }

    /// Leaves only a join file on the host, and returns its content.
    fn join_file(&self, init: &str) -> Value {
        self.expect(init, INSTALLED);
        self.uninstall();
        serde_json::from_str(&self.0.read("host/srv/rendezvip.join")).unwrap()
    }

    fn join_file_without_hooks(&self) {
        self.join_file("rendezvip init --here --nodes one=10.99.0.10 --vips 10.99.0.100");
    }

    fn set_unit(&self, file: &Value, name: &str, text: &str) {
        let mut file = file.clone();
        file["hosts"]["one"]["units"] = json!({ name: text });
        fs::write(self.0.path("host/srv/rendezvip.join"), file.to_string()).unwrap();
    }
}

#[test]
fn root_runs_no_writable_script() {
    let Some(host) = Host::new() else { return };
    host.0.run(
        "cd host/opt; mkdir open; touch data 'a b'; umask 022
         cp hooks/up open/up; cp hooks/up shared; chmod g+w shared
         ln -s ../open/up hooks/link; ln -s /opt/hooks open/back; ln -s loop loop
         echo '#!/opt/open/python' >hooks/script",
    );
    for (command, cause) in [
        ("/opt/shared", "write to /opt/shared\n  = help: run `chown root /opt/shared`"),
        ("/opt/open/up", "/opt/open\n  = help: copy it with `sudo install /opt/open/up /usr/"),
        ("/opt/open/missing", "write to /opt/open\n"),
        ("/opt/hooks/link", "write to /opt/open\n"),
        ("/opt/open/back/up", "write to /opt/open\n"),
        ("/opt/hooks/script", "runs /opt/open/python as root"),
        ("/opt/hooks/up 5 /opt/shared", "write to /opt/shared\n"),
        ("/opt/bash -e '/opt/a b'", "write to /opt/a b\n"),
        ("/opt/bash -c '/opt/hooks/up; /opt/open/missing now'", "write to /opt/open\n"),
        ("/opt/loop", "a loop of links"),
    ] {
        host.import(command);
        host.refuses(HERE, cause);
    }
    // In the namespace of an ordinary user, the machine's files belong to nobody.
    let is_given = std::os::unix::fs::chown(host.0.path("host/opt/bash"), Some(7), None).is_ok();
    host.import(if is_given { "/opt/bash" } else { "/usr/bin/env" });
    host.refuses(HERE, "belongs to user");

    host.import("/opt/hooks/up /opt/data");
    host.expect(HERE, INSTALLED);
    host.expect("chmod o+w /opt/hooks; rendezvip doctor --for 1s", "write to /opt/hooks");
    host.uninstall();
    host.refuses(JOIN, "write to /opt/hooks\n");
}

/// `systemctl show` prints a unit to every user.
#[test]
fn installed_passwords_stay_private() {
    const READERS: &str = "cd host; grep -rl SECRET etc | xargs -r stat -c '%a %n'";
    const FILE: &str = "etc/rendezvip/rendezvip-hooks-web.env";
    let Some(host) = Host::new() else { return };
    host.import("/opt/hooks/up SECRET");
    host.join_file(HERE);
    let question = host.refuses(JOIN, "as root: /opt/hooks/up SECRET\n");
    let accepting = format!("{JOIN} {}", question.rsplit('`').nth(1).unwrap());
    host.expect(&accepting, INSTALLED);
    assert_eq!(host.0.run(READERS), format!("400 {FILE}\n"));
    host.expect(JOIN, INSTALLED);

    let doctor = format!("mv /{FILE} /opt/; rendezvip doctor --for 1s || mv /opt/*.env /{FILE}");
    host.expect(&doctor, &format!("{UNIT} cannot start without /{FILE}"));
    host.expect("rendezvip purge --all --yes", "purged");
    assert_eq!(host.0.run(READERS), "");
}

#[test]
fn scripts_do_not_gain_root_unasked() {
    let Some(host) = Host::new() else { return };
    host.0.run("echo keepalived_script:x:8:8::/: >>host/etc/passwd; chmod 777 host/opt/hooks");
    host.refuses(HERE, "keepalived's default here is keepalived_script");
    let edit = |script: &str| format!("sed -i '{script}' vips/hosts/one.{UNIT}; {HERE}");
    host.refuses(&edit("/^Type=/a User=root"), "write to /opt/hooks");
    host.expect(&edit("s/User=root/User=app/"), INSTALLED);
}

#[test]
fn join_file_stays_out_of_git() {
    const ADD: &str = "git init -q; git add .; git grep --cached -l rvkey1 || echo no key";
    let Some(host) = Host::new() else { return };
    host.0.run("printf '*.log' >host/srv/.gitignore");
    host.join_file_without_hooks();
    host.expect(ADD, "no key");
    assert_eq!(host.0.read("host/srv/.gitignore"), "*.log\n/rendezvip.join*\n");

    host.expect("cp rendezvip.join 'vips/[1]'; rendezvip init --join 'vips/[1]'", INSTALLED);
    host.expect(ADD, "no key");
    host.uninstall();
    host.refuses(&format!("git add -f rendezvip.join; {JOIN}"), "git tracks /srv/rendezvip.join");
    host.refuses(&format!("rm rendezvip.join; {HERE}"), "git tracks /srv/rendezvip.join");
}

#[test]
fn join_installs_only_accepted_hooks() {
    let Some(host) = Host::new() else { return };
    let file = host.join_file(HERE);
    let unit = file["hosts"]["one"]["units"][UNIT].as_str().unwrap();
    for (name, text) in [
        ("ssh.service", unit.to_owned()),
        ("rendezvip-hooks-db.service", unit.replace("web", "db")),
        (UNIT, unit.replace("Type=", "ExecStartPre=/opt/other\nType=")),
        (UNIT, format!("{unit}WantedBy=multi-user.target\n")),
        // systemd ignores the line in this section, and would run the script as root.
        (UNIT, format!("{unit}User=app\n")),
    ] {
        host.set_unit(&file, name, &text);
        host.refuses(JOIN, "is no unit that `rendezvip import` writes");
    }

    host.set_unit(&file, UNIT, unit);
    let question = host.refuses(JOIN, "as root: /opt/hooks/up\n");
    let accepting = format!("{JOIN} {}", question.rsplit('`').nth(1).unwrap());
    host.set_unit(&file, UNIT, &unit.replace("hooks/up", "other"));
    host.refuses(&accepting, "other hooks for this host");
    host.set_unit(&file, UNIT, unit);
    host.expect(&accepting, INSTALLED);
    assert_eq!(host.0.read(&format!("host/etc/systemd/system/{UNIT}")), unit);
    host.expect(JOIN, INSTALLED);
}

/// A limit on the size of files kills the process with SIGXFSZ in the middle of a write.
#[test]
fn second_join_repairs_a_killed_one() {
    const LIST: &str = "cd host; find etc local -type f -printf '%p %m %s\n' | sort";
    let Some(host) = Host::new() else { return };
    host.join_file_without_hooks();
    host.expect(&format!("rm /etc/systemd/system/*; {JOIN}"), INSTALLED);
    let complete = host.0.run(LIST);
    // The limits hit the key, the binary, a script, and one of the units.
    for (blocks, missing) in [(0, ""), (64, "local/*"), (1, "local/libexec"), (2, "")] {
        host.0.run(&format!("cd host; rm -r etc/rendezvip etc/systemd/system/* {missing}"));
        host.expect(&format!("ulimit -c 0; ulimit -f {blocks}; {JOIN} || kill -l $?"), "XFSZ");
        host.expect(JOIN, INSTALLED);
        assert_eq!(host.0.run(LIST), complete);
    }
}

#[test]
fn join_file_survives_an_editor() {
    let Some(host) = Host::new() else { return };
    host.join_file_without_hooks();
    let edit = r"(printf '\357\273\277'; cat rendezvip.join) >edited";
    let output = host.expect(&format!("{edit}; rendezvip init --join edited"), INSTALLED);
    assert!(output.contains("open to other users (mode 0644)"), "{output}");
    assert!(!host.expect(JOIN, INSTALLED).contains("open to other users"));
    host.expect("truncate -s 48M edited; rendezvip init --join edited", "larger than 8 MiB");
}

#[test]
fn purge_deletes_files_only_if_asked() {
    let Some(host) = Host::new() else { return };
    host.expect("rendezvip doctor --for 10ms", "this host is not a node yet");
    host.expect(HERE, INSTALLED);
    host.expect(HERE, "start over with `rendezvip purge --all && rm rendezvip.join`");
    host.0.run(
        "cd host; mkdir -p var/lib/rendezvip; ln -s /opt/hooks var/lib/rendezvip/mirror.git
         touch etc/rendezvip/manifests/mine.yaml",
    );
    let files = || host.0.run("cd host; find etc/*/ opt/hooks -type f | sort");
    let installed = files();
    host.expect("rendezvip purge --yes", "purged");
    host.expect("rendezvip purge --all", "  /etc/rendezvip/gossip.key\n");
    assert_eq!(files(), installed);

    host.expect("rendezvip purge --all --yes", "Kept the other files in /etc/rendezvip");
    assert_eq!(
        files(),
        "etc/rendezvip/manifests/mine.yaml\netc/systemd/system/rendezvip.service\nopt/hooks/up\n"
    );
    host.expect(&format!("rm rendezvip.join; {HERE}"), INSTALLED);
}

#[test]
fn purge_names_custom_units() {
    let Some(host) = Host::new() else { return };
    host.expect(&format!("rm /etc/systemd/system/*; {HERE}"), INSTALLED);
    host.0.run(
        "cd host/etc/systemd/system; echo '# edited' >>rendezvip-hooks-web.service
         mkdir rendezvip.service.d nginx.service.d ssh.service.d rendezvip-pool@web.target.wants
         touch rendezvip.service.d/paths.conf ssh.service.d/port.conf app@.service other.service
         echo PartOf=rendezvip-pool@web.target >nginx.service.d/vip.conf
         ln -s ../app@.service rendezvip-pool@web.target.wants/app@one.service",
    );
    host.expect(
        "rendezvip purge --all --yes",
        "that need rendezvip:
  /etc/systemd/system/app@.service
  /etc/systemd/system/nginx.service.d/vip.conf
  /etc/systemd/system/rendezvip-hooks-web.service
  /etc/systemd/system/rendezvip-pool@web.target.wants/app@one.service
  /etc/systemd/system/rendezvip.service.d/paths.conf
To uninstall",
    );
}

#[test]
fn join_names_missing_custom_files() {
    let Some(host) = Host::new() else { return };
    let mut file =
        host.join_file("rendezvip init --here --nodes one=10.99.0.10 --vips 10.99.0.100");
    file["leftOut"] = json!(["/opt/hooks/up", "/opt/token"]);
    fs::write(host.0.path("host/srv/rendezvip.join"), file.to_string()).unwrap();
    host.expect(JOIN, "your service needs:\n  /opt/token\nWrote");
}

/// The text of a unit stands in for the earlier binary that contains it.
#[test]
fn update_replaces_only_unedited_units() {
    const UPDATE: &str = "rendezvip init --here --update";
    const PATH: &str = "host/etc/systemd/system/rendezvip-pools.path";
    let Some(host) = Host::new() else { return };
    host.expect(UPDATE, "no service that `init` installed");
    host.expect(&format!("rm /etc/systemd/system/*; {HERE}"), INSTALLED);
    let earlier = host.0.read(PATH) + "# earlier\n";
    fs::write(host.0.path(PATH), &earlier).unwrap();
    fs::write(host.0.path("host/local/bin/rendezvip"), "other units").unwrap();
    host.expect(UPDATE, "rendezvip-pools.path was edited");
    fs::write(host.0.path("host/local/bin/rendezvip"), &earlier).unwrap();
    host.expect(&format!("{UPDATE}; /usr/local/bin/rendezvip --help"), "Usage");
    assert_ne!(fs::read_to_string(host.0.path(PATH)).ok(), Some(earlier));
}
