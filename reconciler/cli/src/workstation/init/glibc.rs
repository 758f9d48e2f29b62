//! Finds the glibc version that a binary needs.

use std::fs::File;
use std::path::Path;

use object::elf::FileHeader64;
use object::read::elf::FileHeader as _;
use object::{Endianness, ReadCache};

/// The oldest glibc with which a binary starts, such as `2.34`. `None` for a static binary, and for
/// a file of another format.
pub(super) fn needed_by(binary: &Path) -> Option<String> {
    let data = &ReadCache::new(File::open(binary).ok()?);
    let header = FileHeader64::<Endianness>::parse(data).ok()?;
    let endian = header.endian().ok()?;
    let sections = header.sections(endian, data).ok()?;
    let (libraries, names) = sections.gnu_verneed(endian, data).ok()??;
    let names = sections.strings(endian, data, names).ok()?;
    let versions = libraries.map_while(Result::ok).flat_map(|(_, it)| it.map_while(Result::ok));
    let newest = versions.filter_map(|it| minor_version(it.name(endian, names).ok()?)).max()?;
    Some(format!("2.{newest}"))
}

fn minor_version(name: &[u8]) -> Option<u32> {
    str::from_utf8(name).ok()?.strip_prefix("GLIBC_2.")?.split('.').next()?.parse().ok()
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use super::*;

    #[test]
    fn only_a_dynamic_binary_needs_glibc() {
        assert!(needed_by(Path::new("/bin/sh")).is_some_and(|version| version.starts_with("2.")));
        assert_eq!(needed_by(Path::new("/etc/passwd")), None);
    }
}
