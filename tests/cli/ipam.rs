//! `rendezvip export` and `rendezvip import netbox`: names and addresses for other systems, and
//! from them.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::sections::copy;
use crate::{needs, rendezvip, run, top};

/// An export of two sites, whose pools have names.
#[test]
fn export_names_each_vip() {
    let folder = TempDir::new().expect("a scratch directory");
    copy(&top().join("examples/two-sites"), folder.path());
    let dir = folder.path().to_str().expect("a path of UTF-8");
    let texts = "\n  description: \"=1+1 # ; $INCLUDE /etc/passwd\"\n  names: {10.1.0.100: [shop.example.com, www.example.com], 10.1.0.101: shop.example.com}\n";
    let pool = folder.path().join("berlin/pools/web.yaml");
    let text = fs::read_to_string(&pool).expect("a pool");
    fs::write(&pool, text.trim_end().to_owned() + texts).expect("a file");
    let export = |arguments: &[&str]| {
        run(&[&["export", arguments[0], dir], &arguments[1..]].concat()).replace(dir, "DIR")
    };
    for into in ["hosts", "zone", "json"] {
        insta::assert_snapshot!(format!("export-{into}"), export(&[into]));
    }
    insta::assert_snapshot!("export-reverse", export(&["zone", "--zone", "0.1.10.in-addr.arpa."]));
    assert!(export(&["json", "--cluster", "paris"]).lines().all(|line| !line.contains("berlin")));
    assert!(export(&["json", "--cluster", "rome"]).contains("RV0646"));
    let empty = export(&["zone", "--zone", "exmaple.com"]);
    assert!(
        empty.starts_with("exit: 1") && empty.contains("the records are in example.com"),
        "{empty}"
    );
    // A server may read the output, so it has no error in it.
    fs::write(&pool, text.replace("addresses", "adresses")).expect("a file");
    let wrong = export(&["hosts"]);
    assert!(
        wrong.starts_with("exit: 1\n----- stdout -----\n----- stderr -----\n")
            && wrong.contains("RV0120"),
        "{wrong}"
    );
}

/// Imports a file of `tests/cli/cases/netbox/`, and returns the report and the manifest.
fn import(out: &Path, arguments: &[&str]) -> String {
    let cases = "tests/cli/cases/netbox/";
    let path =
        |one: &&str| if one.contains('.') { format!("{cases}{one}") } else { (*one).to_owned() };
    let mut all = vec!["import".to_owned(), "netbox".to_owned()];
    all.extend(arguments.iter().map(path));
    all.extend(["--out".to_owned(), out.display().to_string()]);
    let shown = run(&all.iter().map(String::as_str).collect::<Vec<_>>());
    let shown = shown.replace(&out.display().to_string(), "OUT").replace(cases, "");
    format!("{shown}----- manifest -----\n{}", fs::read_to_string(out).unwrap_or_default())
}

#[test]
fn netbox_becomes_pools() {
    let folder = TempDir::new().expect("a scratch directory");
    let out = folder.path().join("netbox.yaml");
    let from_json = import(&out, &["addresses.json"]);
    insta::assert_snapshot!("netbox-json", from_json);
    let written = fs::read(&out).expect("the manifest");
    // NetBox lists addresses in another order, and the CSV has the same.
    let pages = import(&out, &["page-2.json", "page-1.json"]);
    assert!(
        pages.starts_with("exit: 0") && fs::read(&out).expect("the manifest") == written,
        "{pages}"
    );
    let from_csv = import(&out, &["addresses.csv"]);
    assert!(
        from_csv.starts_with("exit: 0") && fs::read(&out).expect("the manifest") == written,
        "{from_csv}"
    );
    insta::assert_snapshot!(
        "netbox-roles",
        import(&out, &["addresses.json", "--role", "vip,carp", "--format", "json"])
    );
}

/// The next import overwrites the file, so the kind of a pool has to come from a flag.
#[test]
fn netbox_flag_chooses_the_kind() {
    let folder = TempDir::new().expect("a scratch directory");
    let out = folder.path().join("netbox.yaml");
    let with = |flag| import(&out, &["addresses.json", flag]);
    let all = with("--active-active");
    assert_eq!(all.matches("activeActive: true").count(), all.matches("kind: VipPool").count());
    assert_eq!(with("--active-active=shop").matches("activeActive: true").count(), 1);
    assert!(with("--active-active=wbe").contains("wbe, which is no imported pool"));
}

/// Whatever is missing in the file leaves the cluster, so a doubtful export changes nothing.
#[test]
fn doubtful_export_of_netbox_is_refused() {
    let folder = TempDir::new().expect("a scratch directory");
    let out = folder.path().join("netbox.yaml");
    for (arguments, code, message) in [
        (&["page-1.json"][..], "RV0650", "have 2 of 9 addresses"),
        (&["page-2.json", "page-2.json"], "RV0650", "have 7 of 9 addresses"),
        (&["two-vrfs.csv"], "RV0650", "10.99.0.100 is in the VRFs Global and `red`"),
        (&["brief.json"], "RV0650", "without `address` or `role`"),
        (&["without-role.csv"], "RV0650", "no column `Role`"),
        (&["addresses.json", "--role", "glbp"], "RV0653", "role `vip`: "),
        (&["missing.json"], "RV0650", "cannot read"),
    ] {
        let refused = import(&out, arguments);
        assert!(
            refused.starts_with("exit: 1") && refused.contains(code) && refused.contains(message),
            "{refused}"
        );
        assert!(!out.exists(), "{arguments:?}");
    }
    fs::write(&out, "# mine\n").expect("a file");
    let refused = import(&out, &["addresses.json"]);
    assert!(refused.contains("RV0652") && refused.ends_with("# mine\n"), "{refused}");
}

/// Imports files with these contents.
fn import_bytes(files: &[&[u8]]) -> String {
    let folder = TempDir::new().expect("a scratch directory");
    let out = folder.path().join("netbox.yaml");
    let mut command = rendezvip();
    command.current_dir(&folder).args(["import", "netbox", "--out", "netbox.yaml"]);
    for (number, bytes) in files.iter().enumerate() {
        fs::write(folder.path().join(number.to_string()), bytes).expect("a file");
        command.arg(number.to_string());
    }
    let output = command.output().expect("the binary runs");
    assert_eq!(output.status.success(), out.exists(), "{output:?}");
    fs::read_to_string(out).unwrap_or_else(|_| String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn csv_of_spreadsheets_is_imported() {
    let csv = "IP Address,Status,Role,DNS Name\n10.99.0.100/24,Active,VIP,a.example\n10.99.0.101/24,Active,VIP,b.example\n";
    let manifest = import_bytes(&[csv.as_bytes()]);
    assert!(manifest.contains("10.99.0.101: [b.example]"), "{manifest}");
    let tabs = csv.replace(',', "\t");
    for saved in [
        tabs.clone().into_bytes(),
        format!("\u{feff}{tabs}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        format!("sep=;\r\n{}", csv.replace(',', ";")).into_bytes(),
        format!("Address,,,\n\"VIPs; all, 2026\",,,\n\n{csv}").into_bytes(),
        csv.replace('\n', "\r").into_bytes(),
    ] {
        assert_eq!(import_bytes(&[&saved]), manifest, "{}", String::from_utf8_lossy(&saved));
    }
    let unclosed = import_bytes(&[csv.replace("a.example", "\"a.example").as_bytes()]);
    assert!(unclosed.contains("0:2: a quote is never closed"), "{unclosed}");
    assert!(import_bytes(&[csv.as_bytes(), b""]).contains("1 is empty"));
}

/// With `?start=`, NetBox counts nothing and names no previous page.
#[test]
fn one_page_by_cursor_is_refused() {
    let page = |id: u8, next: &str| {
        let address = format!(
            r#"{{"id": {id}, "address": "10.99.0.{id}/24", "role": "vip", "status": "active"}}"#
        );
        format!(r#"{{"count": null, "next": {next}, "previous": null, "results": [{address}]}}"#)
            .into_bytes()
    };
    let (first, last) = (
        page(100, r#""https://netbox.example/api/ipam/ip-addresses/?start=101""#),
        page(101, "null"),
    );
    assert!(import_bytes(&[&first]).contains("has a `next` page"));
    assert!(import_bytes(&[&last]).contains("may be the last of several pages"));
    assert!(import_bytes(&[&last, &first]).contains("- 10.99.0.100\n    - 10.99.0.101\n"));
}

/// The zone of the manual, with an export in place of its `$INCLUDE`. The server works in another
/// directory, as on Debian.
#[test]
fn zone_of_the_manual_loads() {
    let Some(checkconf) = needs::program("bind9-utils", "named-checkconf") else { return };
    let (folder, elsewhere) =
        (TempDir::new().expect("a scratch directory"), TempDir::new().expect("another one"));
    let dir = folder.path().to_str().expect("a path of UTF-8");
    copy(&top().join("examples/minimal-lab"), folder.path());
    let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: db}\n\
                spec: {addresses: [10.99.0.110], description: \"a (b; \\\"c\", names: {10.99.0.110: db.example.com}}\n";
    fs::write(folder.path().join("db.yaml"), pool).expect("a file");
    let export = rendezvip()
        .args(["export", "zone", dir, "--zone", "example.com"])
        .output()
        .expect("the binary runs");
    assert!(export.status.success(), "{export:?}");
    fs::write(folder.path().join("vips.zone"), export.stdout).expect("a file");
    let page = fs::read_to_string(top().join("docs/ipam.md")).expect("the page");
    let zone =
        page.split("```dns\n").nth(1).and_then(|rest| rest.split("```").next()).expect("a zone");
    fs::write(folder.path().join("zone"), zone.replace("/etc/bind", dir)).expect("a file");
    let conf = format!(
        "options {{ directory {:?}; }};\nzone \"example.com\" {{ type primary; file \"{dir}/zone\"; }};\n",
        elsewhere.path()
    );
    fs::write(folder.path().join("named.conf"), conf).expect("a file");
    let checked = Command::new(checkconf)
        .arg("-z")
        .arg(folder.path().join("named.conf"))
        .output()
        .expect("it runs");
    assert!(checked.status.success(), "{checked:?}");
}
