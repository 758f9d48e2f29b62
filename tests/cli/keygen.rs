//! `rendezvip keygen`.

use rendezvip_wire::key::KeyRing;

use crate::{rendezvip, run};

fn printed() -> String {
    let output = rendezvip().arg("keygen").output().expect("the binary runs");
    assert!(output.status.success() && output.stderr.is_empty());
    String::from_utf8(output.stdout).expect("a key is text")
}

#[test]
fn each_key_is_new_and_valid() {
    let (one, other) = (printed(), printed());
    assert_ne!(one, other);
    for text in [&one, &other] {
        assert_eq!(text.lines().count(), 1);
        assert_eq!(KeyRing::parse(text).expect("a key file").ids().count(), 1);
    }
    assert!(KeyRing::parse(&(one + &other)).is_ok(), "one key file with both");
}

#[test]
fn full_disk_is_an_error() {
    let full = std::fs::File::options().write(true).open("/dev/full").expect("Linux has it");
    let output = rendezvip().arg("keygen").stdout(full).output().expect("the binary runs");
    assert_eq!(output.status.code(), Some(1));
    let error = String::from_utf8(output.stderr).expect("an error is text");
    let manual = include_str!("../../docs/errors.md");
    let (_, section) = manual.split_once("## RV0707").expect("the code is in the manual");
    assert!(section.contains(&error), "{error}");
}

#[test]
fn help_explains_rotation() {
    assert!(run(&["keygen", "--help"]).contains("rotate without a gap"));
    assert!(run(&["keygen", "extra"]).starts_with("exit: 64"));
}
