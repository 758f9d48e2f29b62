//! Stops the build with one clear sentence on other operating systems than Linux.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!("cargo::error=rendezvip runs only on Linux: build it in a Linux VM or container");
    }
}
