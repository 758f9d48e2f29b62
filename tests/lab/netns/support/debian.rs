//! Packages of Debian releases, which `tests/support/unpack` puts beside the programs of this host.
//!
//! [`program`] runs one of them with its own libraries. [`move_in`] turns a host of the lab into a
//! Debian with all of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::{chdir, pivot_root};
use rendezvip_lab::namespace::Host;

use crate::needs;

/// The folder into which packages of a release were unpacked. None once the reason to skip a test
/// is printed.
pub(crate) fn unpacked(release: &str, packages: &str) -> Option<PathBuf> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("debian").join(release);
    if folder.join("unpacked").exists() {
        return Some(folder);
    }
    needs::skip(format_args!(
        "needs `tests/support/unpack {release} target/debian/{release} {packages}`"
    ));
    None
}

/// A program of that release, with its own libraries.
pub(crate) fn program(folder: &Path, path: &str) -> Command {
    let first = |paths: [&str; 2]| {
        paths.map(|path| folder.join(path)).into_iter().find(|path| path.exists())
    };
    let loader =
        first(["usr/lib64/ld-linux-x86-64.so.2", "lib64/ld-linux-x86-64.so.2"]).expect("a loader");
    let libraries =
        ["usr/lib/x86_64-linux-gnu", "lib/x86_64-linux-gnu"].map(|path| folder.join(path));
    let mut command = Command::new(loader);
    command.arg("--library-path").arg(libraries.map(|path| path.display().to_string()).join(":"));
    command.arg(folder.join(path));
    command
}

/// Users that the packages create when they are installed. None has rights of its own here.
const USERS: [&str; 4] = ["postgres", "postfix", "postdrop", "unbound"];

/// Gives a host of the lab the files of these packages as its root directory. It can change them;
/// `disk` holds its changes.
///
/// The kernel refuses user namespaces below `chroot`, so the host's root moves.
pub(crate) fn move_in(host: &Host, packages: &Path, disk: &Path) {
    let [changes, work, root] = ["changes", "work", "root"].map(|name| disk.join(name));
    for folder in [&changes, &work, &root] {
        fs::create_dir_all(folder).unwrap();
    }
    let [etc, former] = ["etc", "former"].map(|name| changes.join(name));
    fs::create_dir(&etc).unwrap();
    fs::create_dir(&former).unwrap();
    for (file, line) in [("passwd", "::/:/bin/sh\n"), ("group", ":\n")] {
        let own = |(id, name): (u32, &&str)| match file {
            "passwd" => format!("{name}:x:{id}:{id}{line}"),
            _ => format!("{name}:x:{id}{line}"),
        };
        let debian =
            fs::read_to_string(packages.join(format!("usr/share/base-passwd/{file}.master")))
                .unwrap();
        fs::write(etc.join(file), debian + &(101..).zip(&USERS).map(own).collect::<String>())
            .unwrap();
    }
    fs::write(etc.join("hosts"), "127.0.0.1 localhost\n").unwrap();
    fs::write(etc.join("hostname"), host.name()).unwrap();
    let [packages, changes, work] =
        [packages, changes.as_path(), work.as_path()].map(|path| path.display().to_string());
    let layers = format!("lowerdir={packages},upperdir={changes},workdir={work}");
    let moved = host.run(move || -> nix::Result<()> {
        let none: Option<&str> = None;
        mount(Some("overlay"), &root, Some("overlay"), MsFlags::empty(), Some(layers.as_str()))?;
        for kernel in ["dev", "proc", "sys", "run"] {
            let [outside, inside] = [Path::new("/"), root.as_path()].map(|top| top.join(kernel));
            mount(Some(&outside), &inside, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)?;
        }
        chdir(&root)?;
        pivot_root(".", "former")?;
        chdir("/")?;
        umount2("/former", MntFlags::MNT_DETACH)
    });
    moved.unwrap_or_else(|error| panic!("{} cannot become a Debian: {error}", host.name()));
    host.run(|| fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")).unwrap();
}
