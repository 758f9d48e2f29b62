#!/usr/bin/env python3
"""Changes two tiny crates in many ways, and compares the check's findings with those expected.

It also fails if a new rustdoc writes JSON that the check misreads.
"""

import os
import tempfile
from pathlib import Path

from check import check
from rustdoc import cargo

# Each case is a module of the crate `top`: its source in the release, its source now, and a part of the finding.
BREAKS = {
    "removed": ("pub fn f() {}", "", "fn top::removed::f: is gone"),
    "private": ("pub struct S; impl S { pub fn f() {} }", "pub struct S; impl S { pub(crate) fn f() {} }", "lost `fn f()`"),
    "argument": ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "`fn(u8)` is now `fn(u16)`"),
    "namesake": ("pub fn f(_: std::io::Error) {}", "pub fn f(_: std::fmt::Error) {}", "is now `fn(fmt::Error)`"),
    "receiver": ("pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(_: &Self) {} }", "is now `fn f(&Self)`"),
    "bound": ("pub fn f<T>(_: T) {}", "pub fn f<T: Copy>(_: T) {}", "where T: Copy"),
    "impl_bound": ("pub struct S<T>(T); impl<T> S<T> { pub fn f() {} }", "pub struct S<T>(T); impl<T: Copy> S<T> { pub fn f() {} }", "T: Copy"),
    "lifetime": ("pub fn f(_: &str) {}", "pub fn f(_: &'static str) {}", "is now `fn(&'static str)`"),
    "constness": ("pub const fn f() {}", "pub fn f() {}", "lost `const fn`"),
    "safety": ("pub fn f() {}", "pub unsafe fn f() {}", "is now `fn() unsafe`"),
    "constant": ("pub const C: u8 = 0;", "pub const C: i8 = 0;", "is now `const: i8`"),
    "alias": ("pub type A = u8;", "pub type A = i8;", "is now `type = i8`"),
    "field_type": ("pub struct S { pub a: u8 }", "pub struct S { pub a: i8 }", "is now `field a: i8`"),
    "field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, #[doc(hidden)] pub b: u8 }", "gained `field b: u8`"),
    "private_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }", "lost `exhaustive"),
    "variant": ("pub enum E { A }", "pub enum E { A, #[doc(hidden)] B }", "gained `variant B`"),
    "variant_field": ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }", "is now `variant A { a: u8, b: u8 }`"),
    "opened": ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }", "lost `exhaustive`"),
    "derive": ("#[derive(Clone)] pub struct S;", "pub struct S;", "lost `impl Clone`"),
    "send": ("pub struct S(u8);", "pub struct S(std::sync::MutexGuard<'static, u8>);", "lost `impl Send`"),
    "sync": ("pub struct S(u8);", "pub struct S(std::sync::mpsc::Receiver<u8>);", "lost `impl Sync`"),
    "conversion": ("pub struct S; impl From<S> for u8 { fn from(_: S) -> u8 { 0 } }", "pub struct S;", "for u8`"),
    "required": ("pub trait T {}", "pub trait T { #[doc(hidden)] fn f(&self); }", "gained `requires f`"),
    "default": ("pub trait T { fn f(&self) {} }", "pub trait T { fn f(&self); }", "gained `requires f`"),
    "supertrait": ("pub trait T {}", "pub trait T: Send {}", "is now `trait: Send`"),
    "pathless": ("mod m { pub struct P(pub u8); } pub fn f(_: m::P) {}", "mod m { pub struct P(pub i8); } pub fn f(_: m::P) {}", "_::P"),
    "reexport": ("pub use low::Shared;", "", "struct top::reexport::Shared: is gone"),
    "new_item": ("", "pub fn f() {}", "new and public: fn top::new_item::f"),
    "new_method": ("pub struct S;", "pub struct S; impl S { pub fn f() {} }", "new and public: struct top::new_method::S: fn f"),
}
HARMLESS = {
    "to_crate": ("pub struct Moved; pub fn f(_: Moved) {}", "pub use low::Moved; pub fn f(_: Moved) {}"),
    "to_module": ("pub struct S; pub fn f(_: S) {}", "mod m { pub struct R; } pub use m::R as S; pub fn f(_: S) {}"),
    "glob": ("pub fn f() {}", "pub mod m { pub fn f() {} } pub use m::*;"),
    "spelling": ("pub struct S; impl S { pub fn f<T: Copy>(a: T) -> S { S } }",
                 "#[derive(Clone)] pub struct S; impl S { #[deprecated] pub const fn f<T>(b: T) -> Self where T: Copy { S } }"),
    "hidden": ("pub struct S;", "pub struct S; impl S { #[doc(hidden)] pub fn f() {} } #[doc(hidden)] pub mod m { pub fn f() {} }"),
    "was_hidden": ("#[doc(hidden)] pub fn f() {}", ""),
    "open": ("#[non_exhaustive] pub enum E { A } pub struct S(u8);", "#[non_exhaustive] pub enum E { A, #[doc(hidden)] B } pub struct S(u8, u8);"),
    "provided": ("pub trait T { fn f(&self); }", "pub trait T { fn f(&self) {} #[doc(hidden)] fn g(&self) {} }"),
    "listed": ("", "pub fn f() {}"),
}


def write_sources(root: Path, low: str, modules: dict[str, str]) -> None:
    (root / "low.rs").write_text(f"pub struct Shared; {low}")
    (root / "lib.rs").write_text("#![allow(warnings)]\n" + "".join(f"pub mod {name} {{ {source} }}\n" for name, source in modules.items()))


def write_manifests(root: Path) -> None:
    (root / "low").mkdir()
    package = '[package]\nname = "{}"\nversion = "0.1.0"\nedition = "2024"\n[lib]\npath = "{}"\n'
    (root / "Cargo.toml").write_text(package.format("top", "lib.rs") + '[dependencies]\nlow.path = "low"\n[workspace]\n')
    (root / "low/Cargo.toml").write_text(package.format("low", "../low.rs"))
    cargo(root, "generate-lockfile", "--quiet", "--offline")


def main(root: Path) -> None:
    os.environ["CARGO_TARGET_DIR"] = str(root / "target")
    write_manifests(root)
    write_sources(root, "", {name: case[0] for name, case in (BREAKS | HARMLESS).items()})
    assert check(root, root), "the check passes without a release"
    assert check(root, root, record=True) == []
    assert check(root, root) == []

    write_sources(root, "pub struct Moved;", {name: case[1] for name, case in (BREAKS | HARMLESS).items()})
    (root / "added.txt").write_text("fn top::listed::f\n")
    release = (root / "released.txt").read_text()
    problems = check(root, root, record=True)
    assert (root / "released.txt").read_text() == release, "a break was recorded"
    for name, (_, _, expected) in BREAKS.items():
        found = [problem for problem in problems if f" top::{name}::" in problem or (name == "pathless" and " _::" in problem)]
        assert any(expected in problem for problem in found), f"{name}: expected {expected}, found {found}"
        problems = [problem for problem in problems if problem not in found]
    assert not problems, f"harmless changes are refused: {problems}"
    print(f"the check refuses {len(BREAKS)} changes, and accepts {len(HARMLESS)}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(Path(directory))
