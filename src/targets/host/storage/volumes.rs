//! Identifies the file system that holds a path.
//!
//! A path is assigned to the deepest mount that contains it, so this also works for a directory that is missing,
//! perhaps only because its disk is not mounted. Device numbers cannot serve as the identity, because they change at
//! each boot. `quorate_domain::etcd::probe::source_trust` decides what a missing file system means.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::Read as _,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
};

use rustix::io::Errno;

use super::files::io_failure;
use quorate_domain::{
    etcd::probe::source_history::{FileSystemId, Volume},
    rules::action::Failure,
};

/// The smallest device that can hold a member's data. etcd makes each WAL file this large.
const MIN_DEVICE_BYTES: u64 = 64 << 20;
/// How many bytes at the start of a device identify its file system.
const DEVICE_HEADER_BYTES: usize = 68 << 10;

/// The distinct volumes that hold these paths. The paths need not exist.
pub(crate) fn volumes_holding(paths: &[&Path]) -> Result<Vec<Volume>, Failure> {
    let mounts = read_mountinfo()?;
    let mut volumes = Vec::new();
    for path in paths {
        let volume = volume_of_path(path, &mounts)?;
        if !volumes.contains(&volume) {
            volumes.push(volume);
        }
    }
    Ok(volumes)
}

/// One line of `mountinfo`.
#[derive(Debug, PartialEq, Eq)]
struct MountInfoEntry {
    device: String,
    /// Which part of the file system is mounted.
    root: String,
    point: PathBuf,
    kind: String,
    source: PathBuf,
}

fn read_mountinfo() -> Result<Vec<MountInfoEntry>, Failure> {
    let path = Path::new("/proc/self/mountinfo");
    let text = fs::read(path).map_err(|error| io_failure("reading", path, &error))?;
    Ok(text.split(|byte| *byte == b'\n').filter_map(parse_mountinfo_line).collect())
}

fn parse_mountinfo_line(line: &[u8]) -> Option<MountInfoEntry> {
    let mut words = line.split(|byte| *byte == b' ');
    let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
    let device = text(words.nth(2)?);
    let root = decode_octal_escapes(words.next()?).to_string_lossy().into_owned();
    let point = decode_octal_escapes(words.next()?).into();
    // A variable number of optional fields ends with a dash.
    words.find(|word| *word == b"-")?;
    let kind = text(words.next()?);
    Some(MountInfoEntry {
        device,
        root,
        point,
        kind,
        source: decode_octal_escapes(words.next()?).into(),
    })
}

/// Decodes the octal escapes that `mountinfo` uses for spaces and similar characters.
fn decode_octal_escapes(word: &[u8]) -> OsString {
    let (mut out, mut rest) = (Vec::new(), word);
    while let Some((byte, after)) = rest.split_first() {
        let digits = after.first_chunk::<3>().filter(|_| *byte == b'\\');
        let code =
            digits.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        out.push(code.unwrap_or(*byte));
        rest = if code.is_some() { &after[3..] } else { after };
    }
    OsString::from_vec(out)
}

fn volume_of_path(path: &Path, mounts: &[MountInfoEntry]) -> Result<Volume, Failure> {
    let (there, path) = resolve_existing_ancestor(path);
    let above = mounts.iter().filter(|mount| path.starts_with(&mount.point));
    // Of two mounts at the same point, the later one hides the earlier.
    let mount = above.max_by_key(|mount| mount.point.components().count());
    let Some(mount) = mount else {
        let lost = std::io::Error::other("no mount point contains this path");
        return Err(io_failure("finding the file system of", &path, &lost));
    };
    let stat = rustix::fs::statvfs(&there);
    let stat = stat.map_err(|error| io_failure("stat of", &there, &error.into()))?;
    let part = if mount.root == "/" { String::new() } else { format!("[{}]", mount.root) };
    Ok(Volume {
        mount: format!("{}{part}", mount.point.display()),
        file_system: identify_file_system(mount, stat.f_fsid),
    })
}

/// The deepest existing ancestor of a path, and the whole path, both with symlinks resolved as far as they exist.
fn resolve_existing_ancestor(path: &Path) -> (PathBuf, PathBuf) {
    for there in path.ancestors() {
        if let (Ok(real), Ok(rest)) = (there.canonicalize(), path.strip_prefix(there)) {
            let whole = if rest.as_os_str().is_empty() { real.clone() } else { real.join(rest) };
            return (real, whole);
        }
    }
    (PathBuf::from("/"), path.to_owned())
}

/// Identifies a mount's file system. For ext, any user can read `fsid`, which is the XOR of the UUID's two halves. For
/// other types, the UUID is read from the device. If that fails, the identity is valid only until the next boot.
fn identify_file_system(mount: &MountInfoEntry, fsid: u64) -> FileSystemId {
    if mount.kind.starts_with("ext") {
        return FileSystemId::Persistent(ext_file_system_id(fsid));
    }
    let device = Some(&mount.source).filter(|source| source.starts_with("/dev"));
    if let Some(DeviceContent::FileSystem(name)) =
        device.and_then(|device| read_device_content(device))
    {
        return FileSystemId::Persistent(name);
    }
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let (kind, source) = (&mount.kind, mount.source.display());
    FileSystemId::Transient(format!("{kind} {source} {fsid:x}, boot {}", boot.trim()))
}

fn ext_file_system_id(folded: u64) -> String {
    format!("ext:{folded:016x}")
}

/// The persistent IDs of the file systems on this host's devices, mounted or not. `None` if a device is unreadable or
/// has unknown content, which may hide a file system.
pub(crate) fn attached_file_system_ids() -> Option<Vec<String>> {
    let (devices, mounts) = (fs::read_to_string("/proc/partitions").ok()?, read_mountinfo().ok()?);
    let mut found = Vec::new();
    for line in devices.lines().skip(2) {
        let mut words = line.split_whitespace();
        let number = format!("{}:{}", words.next()?, words.next()?);
        let (blocks, name) = (words.next()?.parse::<u64>().ok()?, words.next()?);
        if blocks << 10 < MIN_DEVICE_BYTES {
            continue;
        }
        match read_device_content(&Path::new("/dev").join(name.replace('!', "/"))) {
            Some(DeviceContent::FileSystem(name)) => found.push(name),
            Some(DeviceContent::Nothing) => {}
            Some(DeviceContent::Other) if has_partitions(name) => {}
            Some(DeviceContent::Other) => return None,
            None => found.push(file_system_id_via_mount(&number, &mounts)?),
        }
    }
    Some(found)
}

/// The persistent ID of the file system on an unreadable device, found through its mount point.
fn file_system_id_via_mount(number: &str, mounts: &[MountInfoEntry]) -> Option<String> {
    let mount = mounts.iter().find(|mount| mount.device == number)?;
    let stat = rustix::fs::statvfs(&mount.point).ok()?;
    match identify_file_system(mount, stat.f_fsid) {
        FileSystemId::Persistent(name) => Some(name),
        FileSystemId::Transient(_) => None,
    }
}

/// Whether a device has partitions, which are listed separately.
fn has_partitions(device: &str) -> bool {
    let parts = fs::read_dir(Path::new("/sys/class/block").join(device));
    parts.is_ok_and(|parts| parts.flatten().any(|part| part.path().join("partition").exists()))
}

/// What a device holds.
#[derive(Debug, PartialEq, Eq)]
enum DeviceContent {
    /// A file system that can hold a member's data, with its persistent ID.
    FileSystem(String),
    /// Nothing, or content that cannot hold a member's data, such as swap.
    Nothing,
    /// Unrecognized content, which may hide a file system.
    Other,
}

fn read_device_content(device: &Path) -> Option<DeviceContent> {
    let file = match File::open(device) {
        Ok(file) => file,
        // An optical drive is listed with a size even when it is empty.
        Err(error) if error.raw_os_error() == Some(Errno::NOMEDIUM.raw_os_error()) => {
            return Some(DeviceContent::Nothing);
        }
        Err(_) => return None,
    };
    let mut head = Vec::new();
    file.take(DEVICE_HEADER_BYTES as u64).read_to_end(&mut head).ok()?;
    head.resize(DEVICE_HEADER_BYTES, 0);
    Some(classify_device_header(&head))
}

fn classify_device_header(head: &[u8]) -> DeviceContent {
    let has = |at: usize, magic: &[u8]| head[at..].starts_with(magic);
    let uuid = |at: usize| hex::encode(&head[at..at + 16]);
    let named = |kind: &str, uuid: String| DeviceContent::FileSystem(format!("{kind}:{uuid}"));
    if has(0x438, &[0x53, 0xef]) {
        let half = |at: usize| head[at..].first_chunk().map_or(0, |half| u64::from_le_bytes(*half));
        return DeviceContent::FileSystem(ext_file_system_id(half(0x468) ^ half(0x470)));
    }
    if has(0, b"XFSB") {
        return named("xfs", uuid(32));
    }
    if has(0x1_0040, b"_BHRfS_M") {
        return named("btrfs", uuid(0x1_0020));
    }
    let is_swap = has(4086, b"SWAPSPACE2");
    let is_read_only = has(0, b"hsqs") || has(0x8001, b"CD001");
    let is_for_firmware = has(0x52, b"FAT32") || has(0x36, b"FAT1");
    if is_swap || is_read_only || is_for_firmware || head.iter().all(|byte| *byte == 0) {
        return DeviceContent::Nothing;
    }
    DeviceContent::Other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mountinfo_line_is_parsed() {
        let line =
            br"36 35 8:17 /sub /var/lib/etcd\0401 rw,noatime shared:1 master:2 - ext4 /dev/sdb1 rw";
        let read = parse_mountinfo_line(line).unwrap();
        assert_eq!((read.root.as_str(), read.kind.as_str()), ("/sub", "ext4"));
        assert_eq!(read.point, Path::new("/var/lib/etcd 1"));
        assert_eq!((read.device.as_str(), read.source.as_path()), ("8:17", Path::new("/dev/sdb1")));
        assert_eq!(parse_mountinfo_line(b""), None);
        assert_eq!(decode_octal_escapes(br"a\1"), "a\\1");
    }

    /// Covers requirement E7 (tests/README.md).
    #[test]
    fn missing_path_uses_ancestor_volume() {
        let dir = tempfile::tempdir().unwrap();
        let (home, gone) = (dir.path().join("a"), dir.path().join("a/member/wal"));
        let before = volumes_holding(&[&home, &gone]).unwrap();
        fs::create_dir_all(&gone).unwrap();
        assert_eq!(volumes_holding(&[&home, &gone]).unwrap(), before);
        assert_eq!(before.len(), 1, "{before:?}");
        // `/proc` is a different file system.
        let two = volumes_holding(&[&home, Path::new("/proc/nothing")]).unwrap();
        assert_eq!((two.len(), two[1].mount.as_str()), (2, "/proc"));
        assert!(matches!(two[1].file_system, FileSystemId::Transient(_)));
        // Symlinks are followed, even if the rest of the path does not exist.
        std::os::unix::fs::symlink("/proc/self", dir.path().join("link")).unwrap();
        assert_eq!(volumes_holding(&[&dir.path().join("link/member")]).unwrap()[0].mount, "/proc");
    }

    #[test]
    fn device_is_identified_by_superblock() {
        let head = |parts: &[(usize, &[u8])]| {
            let mut head = vec![0; DEVICE_HEADER_BYTES];
            for (at, bytes) in parts {
                head[*at..*at + bytes.len()].copy_from_slice(bytes);
            }
            classify_device_header(&head)
        };
        let uuid: Vec<u8> = (1..=16).collect();
        let named = |name: &str| DeviceContent::FileSystem(name.into());
        assert_eq!(head(&[(0x438, &[0x53, 0xef]), (0x468, &uuid)]), named("ext:1808080808080808"));
        let plain = "0102030405060708090a0b0c0d0e0f10";
        assert_eq!(head(&[(0, b"XFSB"), (32, &uuid)]), named(&format!("xfs:{plain}")));
        let btrfs = head(&[(0x1_0040, b"_BHRfS_M"), (0x1_0020, &uuid)]);
        assert_eq!(btrfs, named(&format!("btrfs:{plain}")));
        assert_eq!(head(&[]), DeviceContent::Nothing);
        assert_eq!(head(&[(4086, b"SWAPSPACE2")]), DeviceContent::Nothing);
        assert_eq!(
            head(&[(0, b"LUKS\xba\xbe")]),
            DeviceContent::Other,
            "a file system may be in it"
        );
    }
}
