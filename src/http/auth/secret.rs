//! Reads secrets from files, and refuses files that are not regular.
//!
//! Only a secret's digest is kept, so comparisons take constant time and the secret cannot be logged. During a
//! rotation, a file can hold two secrets on separate lines.

use std::{
    fmt,
    fs::{self, File, OpenOptions},
    io::{self, Read},
    os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use ring::hmac;
use rustix::fs::OFlags;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use quorate_domain::base::text;

/// Largest file of a secret: tokens have some dozen bytes, the longest (JWTs) some thousand.
const SECRET_BYTES_MAX: u64 = 64 << 10;

/// The permission bit that lets everybody read.
const OTHERS_READ: u32 = 0o004;

/// A secret in a file; the file is read again when it changes.
pub struct Secret {
    path: PathBuf,
    kept: Mutex<Kept>,
}

struct Kept {
    stamp: Option<Stamp>,
    /// None while the file is empty or gone.
    lines: Vec<Line>,
}

/// What stands for one secret.
struct Line {
    digest: [u8; 32],
    key: hmac::Key,
}

/// What tells one version of a file from the next, also when a link to it is moved. Its time of change, for that of
/// modification is whatever `cp -p` says.
pub(crate) type Stamp = (i64, i64, u64, u64);

/// A secret that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error("the secret in {path} cannot be read", path = path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The file is empty: it would let in who sends nothing.
    #[error("the secret in {path} is empty", path = path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// The file has more lines than a rotation needs: it is some other file, and each line of it would let in.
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
    /// Reads the file; blanks around a line are no part of its secret.
    pub fn open(path: &Path) -> Result<Self, SecretError> {
        let (stamp, lines) = (stamp(path), read(path)?);
        if is_open_to_all(path) {
            let file = path.display();
            tracing::warn!(%file, "secret file is world-readable; restrict it with `chmod o-r`");
        }
        Ok(Self { path: path.into(), kept: Mutex::new(Kept { stamp, lines }) })
    }

    /// The SHA-256 of each.
    pub(super) fn digests(&self) -> Vec<[u8; 32]> {
        self.now().lines.iter().map(|line| line.digest).collect()
    }

    /// Whether the same secret opens both.
    pub fn is_shared_with(&self, other: &Self) -> bool {
        let own = self.digests();
        other.digests().iter().any(|digest| own.contains(digest))
    }

    /// Whether this is the secret.
    pub fn is(&self, given: &str) -> bool {
        let given = digest(given.as_bytes());
        self.now().lines.iter().fold(false, |is, line| is | bool::from(given.ct_eq(&line.digest)))
    }

    /// Whether this is the HMAC-SHA256 of these parts by the secret.
    pub(super) fn has_signed(&self, parts: &[&[u8]], signature: &[u8]) -> bool {
        let keys: Vec<hmac::Key> = self.now().lines.iter().map(|line| line.key.clone()).collect();
        keys.iter().any(|key| {
            let mut signed = hmac::Context::with_key(key);
            for part in parts {
                signed.update(part);
            }
            signed.sign().as_ref().ct_eq(signature).into()
        })
    }

    /// As the file has it now: who empties or removes that means to shut somebody out.
    fn now(&self) -> MutexGuard<'_, Kept> {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let stamp = stamp(&self.path);
        // what could not be read may be readable now: no file was left to open, or it had another owner
        if stamp != kept.stamp || kept.lines.is_empty() {
            let read = read(&self.path);
            if let Some(error) = read.as_ref().err().filter(|_| stamp != kept.stamp) {
                tracing::warn!(
                    error = quorate_engine::chain(error),
                    "cannot load a secret file; requests that use this secret are refused"
                );
            }
            *kept = Kept { stamp, lines: read.unwrap_or_default() };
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
pub fn is_open_to_all(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|meta| meta.mode() & OTHERS_READ != 0)
}

pub(crate) fn stamp(path: &Path) -> Option<Stamp> {
    let meta = fs::metadata(path).ok()?;
    Some((meta.ctime(), meta.ctime_nsec(), meta.len(), meta.ino()))
}

fn read(path: &Path) -> Result<Vec<Line>, SecretError> {
    let text = read_regular(path, SECRET_BYTES_MAX);
    let text = text.map_err(|source| SecretError::Unreadable { path: path.into(), source })?;
    let secrets = text.lines().map(str::trim).filter(|line| is_secret(line)).map(str::as_bytes);
    let line =
        |secret| Line { digest: digest(secret), key: hmac::Key::new(hmac::HMAC_SHA256, secret) };
    let lines: Vec<Line> = secrets.take(3).map(line).collect();
    match lines.len() {
        0 => Err(SecretError::Empty { path: path.into() }),
        1 | 2 => Ok(lines),
        _ => Err(SecretError::Many { path: path.into() }),
    }
}

/// A password may begin with `#`; a remark has a blank behind it.
pub fn is_secret(line: &str) -> bool {
    !matches!(line.split_whitespace().next(), None | Some("#"))
}

fn digest(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// The text of a regular file of at most `bytes_max`. Anything else is refused and never waited for:
/// opening a FIFO would hang, and reading a device may have effects.
pub fn read_regular(path: &Path, bytes_max: u64) -> io::Result<String> {
    let refuse = |what: String| io::Error::new(io::ErrorKind::InvalidInput, what);
    let check = |meta: &fs::Metadata| match irregular(meta) {
        Some(what) => Err(refuse(format!("the path is {what}, not a regular file"))),
        None if meta.len() > bytes_max => {
            let (size, limit) = (text::bytes(meta.len()), text::bytes(bytes_max));
            Err(refuse(format!("the file is too large ({size}, limit {limit})")))
        }
        None => Ok(()),
    };
    check(&fs::metadata(path)?)?;
    let mut options = OpenOptions::new();
    // between the look and the opening it may have become something else
    let nonblock = i32::try_from(OFlags::NONBLOCK.bits()).unwrap_or_default();
    let file = options.read(true).custom_flags(nonblock).open(path)?;
    check(&file.metadata()?)?;
    text(file, bytes_max)
}

fn text(file: File, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    // it may have grown
    file.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let what = format!("the file is too large (limit {})", text::bytes(bytes_max));
        return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
    }
    String::from_utf8(bytes)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8"))
}

/// What it is, where it is no regular file.
fn irregular(meta: &fs::Metadata) -> Option<&'static str> {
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
    fn a_secret_follows_its_file_and_an_empty_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        assert!(matches!(Secret::open(&path), Err(SecretError::Unreadable { .. })));
        fs::write(&path, "\n").unwrap();
        assert!(matches!(Secret::open(&path), Err(SecretError::Empty { .. })));
        fs::write(&path, "first\n").unwrap();
        let secret = Secret::open(&path).unwrap();
        assert!(secret.is("first") && !secret.is("first\n") && !secret.is(""));
        fs::write(&path, "the second").unwrap();
        assert!(secret.is("the second") && !secret.is("first"));
        assert!(!format!("{secret:?}").contains("second"));
        fs::write(&path, "the second\r\n\nthird\n").unwrap();
        assert!(secret.is("the second") && secret.is("third") && !secret.is(""));
        for shut in ["", "the second\nthird\nfourth"] {
            fs::write(&path, shut).unwrap();
            assert!(!secret.is("the second") && !secret.is(""));
        }
        fs::write(&path, "third").unwrap();
        assert!(secret.is("third"));
        fs::remove_file(&path).unwrap();
        assert!(!secret.is("third"));
    }

    #[test]
    fn what_is_no_regular_file_is_refused_at_once() {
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
