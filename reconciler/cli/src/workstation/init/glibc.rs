//! Finds the glibc version that a binary needs. The offsets are those of little-endian ELF64, as
//! elf(5) describes it.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// `e_ident` up to the class and the byte order.
const MAGIC: &[u8] = b"\x7fELF\x02\x01";

/// The size of the file header, and of each section header.
const HEADER_BYTES: usize = 64;

const E_SHOFF: usize = 40;
const E_SHNUM: usize = 60;
const SH_TYPE: usize = 4;
const SH_OFFSET: usize = 24;
const SH_SIZE: usize = 32;
const SH_LINK: usize = 40;

/// The type of the section with the needed versions. It links to the table of their names.
const SHT_GNU_VERNEED: u32 = 0x6fff_fffe;

/// A damaged header must not cause a huge allocation.
const MAX_BYTES: usize = 16 << 20;

/// The oldest glibc with which a binary starts, such as `2.34`. `None` for a static binary, and for
/// a file of another format.
pub fn needed_by(binary: &Path) -> Option<String> {
    let names = version_names(&File::open(binary).ok()?)?;
    let newest = String::from_utf8_lossy(&names).split('\0').filter_map(minor_version).max()?;
    Some(format!("2.{newest}"))
}

fn minor_version(name: &str) -> Option<u32> {
    name.strip_prefix("GLIBC_2.")?.split('.').next()?.parse().ok()
}

/// The string table with the names of the needed versions.
fn version_names(file: &File) -> Option<Vec<u8>> {
    let header = read(file, 0, HEADER_BYTES)?;
    if !header.starts_with(MAGIC) {
        return None;
    }
    let count = usize::from(u16::from_le_bytes(field(&header, E_SHNUM)?));
    let table = read(file, u64::from_le_bytes(field(&header, E_SHOFF)?), count * HEADER_BYTES)?;
    let sections: Vec<&[u8]> = table.chunks(HEADER_BYTES).collect();

    let needs =
        sections.iter().find(|it| field(it, SH_TYPE) == Some(SHT_GNU_VERNEED.to_le_bytes()))?;
    let names = sections.get(u32::from_le_bytes(field(needs, SH_LINK)?) as usize)?;
    let offset = u64::from_le_bytes(field(names, SH_OFFSET)?);
    let size = u64::from_le_bytes(field(names, SH_SIZE)?);
    read(file, offset, size.try_into().ok()?)
}

fn field<const N: usize>(header: &[u8], offset: usize) -> Option<[u8; N]> {
    header.get(offset..)?.first_chunk().copied()
}

fn read(file: &File, offset: u64, size: usize) -> Option<Vec<u8>> {
    if size > MAX_BYTES {
        return None;
    }
    let mut bytes = vec![0; size];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes)
}
