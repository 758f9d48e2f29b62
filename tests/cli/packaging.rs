//! Files of the Debian package, read by the programs that they are for.

use std::process::Command;

use crate::needs;
use crate::top;

/// needrestart reads its settings as Perl. It must not restart a node, its checks or its hooks.
#[test]
fn needrestart_spares_all_our_units() {
    let Some(perl) = needs::program("perl-base", "perl") else { return };
    let script = r#"
        our %nrconf;
        defined(do $ARGV[0]) or die "needrestart refuses the file: $@ $!";
        for my $unit (qw(rendezvip.service rendezvip-check-db.service rendezvip-hooks-db.service ssh.service)) {
            my @rules = grep { $unit =~ $_ } keys %{$nrconf{override_rc}};
            print "$unit: ", (@rules ? $nrconf{override_rc}{$rules[0]} : "restart"), "\n";
        }"#;
    let output = Command::new(perl)
        .args(["-e", script])
        .arg(top().join("packaging/needrestart.conf"))
        .output();
    let output = output.expect("perl runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "rendezvip.service: 0\nrendezvip-check-db.service: 0\nrendezvip-hooks-db.service: 0\n\
         ssh.service: restart\n"
    );
}

/// The cases say which alerts fire when nodes, VIPs and commits fail.
#[test]
#[ignore = "long: promtool evaluates hours of metrics"]
fn alerts_fire_for_their_faults_only() {
    let Some(promtool) = needs::program("prometheus", "promtool") else { return };
    let output = Command::new(promtool)
        .args(["test", "rules", "tests/cli/cases/alerts.yml"])
        .current_dir(top())
        .output();
    let output = output.expect("promtool runs");
    let said = [&output.stdout, &output.stderr]
        .map(|text| String::from_utf8_lossy(text).into_owned())
        .concat();
    assert!(output.status.success() && said.contains("SUCCESS"), "{said}");
}

/// A collection must contain its files, so the role has copies.
#[test]
fn role_and_package_install_the_same_files() {
    for name in ["rendezvip.service", "needrestart.conf"] {
        let read = |folder: &str| std::fs::read_to_string(top().join(folder).join(name)).unwrap();
        assert_eq!(read("ansible/roles/node/files"), read("packaging"), "{name}");
    }
}
