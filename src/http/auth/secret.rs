//! Reads secrets from files, and refuses files that are not regular.
//!
//! Only a secret's digest is kept, so comparisons take constant time and the secret cannot be logged. During a
//! rotation, a file can hold two secrets on separate lines.

use std::{
    fmt,
    fs::{self, OpenOptions},
    io::{self, Read},
    os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use ring::hmac;
use rustix::fs::OFlags;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use quorate_domain::base::{secret, text};

/// The maximum size of a secret file. Tokens have a few dozen bytes, and JWTs a few thousand.
const SECRET_BYTES_MAX: u64 = 64 << 10;

/// The permission bit that lets everybody read.
const WORLD_READABLE_BIT: u32 = 0o004;

/// A secret in a file; the file is read again when it changes.
pub struct Secret {
    path: PathBuf,
    kept: Mutex<CachedSecrets>,
}

struct CachedSecrets {
    stamp: Option<SecretFileVersion>,
    /// The file's secrets. Empty while the file is missing or unusable.
    lines: Vec<HashedSecret>,
}

/// One secret, kept only as its digest and its HMAC key.
struct HashedSecret {
    digest: [u8; 32],
    key: hmac::Key,
}

/// Identifies a version of a file by ctime, size and inode, so that a retargeted symlink counts as a change. The mtime
/// is not used, because `cp -p` preserves it.
pub(crate) type SecretFileVersion = (i64, i64, u64, u64);

/// The error for an unusable secret file.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error("the secret in {path} cannot be read", path = path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The file is empty. An empty secret would admit a client that sends none.
    #[error("the secret in {path} is empty", path = path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// The file has more than the two lines that a rotation needs. It is probably the wrong file, and each line would
    /// be accepted as a secret.
    #[error(
        "{path} has more than two lines; expected one secret, or the old and the new secret during a rotation",
        path = path.display()
    )]
    Many {
        /// The file.
        path: PathBuf,
    },
}

impl Secret {
    /// Reads a secret file. Whitespace around each line is ignored.
    pub fn open(path: &Path) -> Result<Self, SecretError> {
        let (stamp, lines) = (file_version(path), read_secrets(path)?);
        if is_world_readable(path) {
            let file = path.display();
            tracing::warn!(%file, "secret file is world-readable; restrict it with `chmod o-r`");
        }
        Ok(Self { path: path.into(), kept: Mutex::new(CachedSecrets { stamp, lines }) })
    }

    /// The SHA-256 of each secret in the file.
    pub(super) fn digests(&self) -> Vec<[u8; 32]> {
        self.current_secrets().lines.iter().map(|line| line.digest).collect()
    }

    /// Whether the two files have a secret in common.
    pub fn shares_secret_with(&self, other: &Self) -> bool {
        let own = self.digests();
        other.digests().iter().any(|digest| own.contains(digest))
    }

    /// Whether `given` matches a secret in the file. The comparison takes constant time.
    pub fn matches(&self, given: &str) -> bool {
        let given = digest(given.as_bytes());
        self.current_secrets()
            .lines
            .iter()
            .fold(false, |is, line| is | bool::from(given.ct_eq(&line.digest)))
    }

    /// Whether `signature` is the HMAC-SHA256 of the concatenated `parts` under one of the file's secrets.
    pub(super) fn verify_signature(&self, parts: &[&[u8]], signature: &[u8]) -> bool {
        let keys: Vec<hmac::Key> =
            self.current_secrets().lines.iter().map(|line| line.key.clone()).collect();
        keys.iter().any(|key| {
            let mut signed = hmac::Context::with_key(key);
            for part in parts {
                signed.update(part);
            }
            signed.sign().as_ref().ct_eq(signature).into()
        })
    }

    /// The current secrets, read again if the file has changed. Emptying or removing the file revokes them.
    fn current_secrets(&self) -> MutexGuard<'_, CachedSecrets> {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let stamp = file_version(&self.path);
        // Retry a failed read even if the file is unchanged. The cause may have been a lack of file descriptors, or the
        // wrong owner.
        if stamp != kept.stamp || kept.lines.is_empty() {
            let read = read_secrets(&self.path);
            if let Some(error) = read.as_ref().err().filter(|_| stamp != kept.stamp) {
                tracing::warn!(
                    error = quorate_engine::format_error_chain(error),
                    "cannot load a secret file; requests that use this secret are refused"
                );
            }
            *kept = CachedSecrets { stamp, lines: read.unwrap_or_default() };
        }
        kept
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Whether every user of this machine can read a file.
pub fn is_world_readable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|meta| meta.mode() & WORLD_READABLE_BIT != 0)
}

pub(crate) fn file_version(path: &Path) -> Option<SecretFileVersion> {
    let meta = fs::metadata(path).ok()?;
    Some((meta.ctime(), meta.ctime_nsec(), meta.len(), meta.ino()))
}

fn read_secrets(path: &Path) -> Result<Vec<HashedSecret>, SecretError> {
    let unreadable = |source| SecretError::Unreadable { path: path.into(), source };
    let contents = read_regular_bytes(path, SECRET_BYTES_MAX).map_err(unreadable)?;
    let secrets = secret::tokens(&contents).map_err(|error| unreadable(io::Error::other(error)))?;
    let secrets = secrets.into_iter().map(str::as_bytes);
    let line = |secret| HashedSecret {
        digest: digest(secret),
        key: hmac::Key::new(hmac::HMAC_SHA256, secret),
    };
    let lines: Vec<HashedSecret> = secrets.take(3).map(line).collect();
    match lines.len() {
        0 => Err(SecretError::Empty { path: path.into() }),
        1 | 2 => Ok(lines),
        _ => Err(SecretError::Many { path: path.into() }),
    }
}

fn digest(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// Like [`read_regular_bytes`], for UTF-8 text.
pub fn read_regular(path: &Path, bytes_max: u64) -> io::Result<String> {
    String::from_utf8(read_regular_bytes(path, bytes_max)?)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8"))
}

/// Reads a regular file of at most `bytes_max`. Other file types are refused without blocking: opening a FIFO would
/// hang, and reading a device may have side effects.
pub fn read_regular_bytes(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let refuse = |what: String| io::Error::new(io::ErrorKind::InvalidInput, what);
    let check = |meta: &fs::Metadata| match special_file_type(meta) {
        Some(what) => Err(refuse(format!("the path is {what}, not a regular file"))),
        None if meta.len() > bytes_max => {
            let (size, limit) = (text::bytes(meta.len()), text::bytes(bytes_max));
            Err(refuse(format!("the file is too large ({size}, limit {limit})")))
        }
        None => Ok(()),
    };
    check(&fs::metadata(path)?)?;
    let mut options = OpenOptions::new();
    // The path may have been replaced since the check, so open it without blocking and check again.
    let nonblock = i32::try_from(OFlags::NONBLOCK.bits()).unwrap_or_default();
    let file = options.read(true).custom_flags(nonblock).open(path)?;
    check(&file.metadata()?)?;
    let mut bytes = Vec::new();
    // The file may have grown since its size was checked.
    file.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let what = format!("the file is too large (limit {})", text::bytes(bytes_max));
        return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
    }
    Ok(bytes)
}

/// Names the file's type, or returns `None` for a regular file.
fn special_file_type(meta: &fs::Metadata) -> Option<&'static str> {
    let kind = meta.file_type();
    match () {
        () if kind.is_file() => None,
        () if kind.is_dir() => Some("a directory"),
        () if kind.is_fifo() => Some("a FIFO"),
        () if kind.is_socket() => Some("a socket"),
        () => Some("a device"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_follows_file_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        assert!(matches!(Secret::open(&path), Err(SecretError::Unreadable { .. })));
        fs::write(&path, "\n").unwrap();
        assert!(matches!(Secret::open(&path), Err(SecretError::Empty { .. })));
        fs::write(&path, "first\n").unwrap();
        let secret = Secret::open(&path).unwrap();
        assert!(secret.matches("first") && !secret.matches("first\n") && !secret.matches(""));
        fs::write(&path, "the second").unwrap();
        assert!(secret.matches("the second") && !secret.matches("first"));
        assert!(!format!("{secret:?}").contains("second"));
        fs::write(&path, "the second\r\n\nthird\n").unwrap();
        assert!(secret.matches("the second") && secret.matches("third") && !secret.matches(""));
        for shut in ["", "the second\nthird\nfourth"] {
            fs::write(&path, shut).unwrap();
            assert!(!secret.matches("the second") && !secret.matches(""));
        }
        fs::write(&path, "third").unwrap();
        assert!(secret.matches("third"));
        fs::remove_file(&path).unwrap();
        assert!(!secret.matches("third"));
    }

    #[test]
    fn special_files_are_refused_immediately() {
        let dir = tempfile::tempdir().unwrap();
        let fifo = dir.path().join("fifo");
        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mkfifoat(rustix::fs::CWD, &fifo, mode).unwrap();
        let socket = dir.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        for (path, what) in [
            (fifo.as_path(), "a FIFO"),
            (&socket, "a socket"),
            (Path::new("/dev/zero"), "a device"),
            (dir.path(), "a directory"),
        ] {
            let error = read_regular(path, 10).unwrap_err();
            assert_eq!(error.to_string(), format!("the path is {what}, not a regular file"));
            assert!(matches!(Secret::open(path), Err(SecretError::Unreadable { .. })));
        }
        let file = dir.path().join("file");
        fs::write(&file, "0123456789").unwrap();
        assert_eq!(read_regular(&file, 10).unwrap(), "0123456789");
        assert!(read_regular(&file, 9).is_err());
    }
}
