//! The local token, which commands and step output need when no tokens are configured.
//!
//! On loopback, every local user can read the status. Commands can destroy data and steps can read any file, so both need
//! a token that only the server's user and root can read. The server creates it beside its journal at the first start.
//!
//! A refusal tells the CLI the token's path. Any user can listen on the port while quorate is down, so the CLI first
//! demands proof that the server knows the token. The proof covers the CLI's nonce and the server's port, so it cannot
//! be relayed from another server.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use axum::http::HeaderMap;
use rustix::rand::{GetRandomFlags, getrandom};
use sha2::{Digest, Sha256};

use super::secret::{Secret, SecretError, read_regular};
use crate::error::Refusal;

/// The name of the token file in the store directory.
pub const FILE: &str = "local.token";

/// The header that carries the CLI's nonce for the server's proof.
pub const NONCE: &str = "quorate-nonce";

/// The prefix of every token. It keeps the CLI from sending an unrelated file that a server names as the token.
const TOKEN_PREFIX: &str = "quorate_";

/// The maximum length of a nonce: 16 bytes as hex, with a margin.
const NONCE_MAX: usize = 64;

/// The token that this server generated for local commands.
#[derive(Debug)]
pub struct LocalToken {
    path: PathBuf,
    pub(super) secret: Secret,
    port: u16,
}

impl LocalToken {
    /// Reads the token from the store directory, and creates it if it is missing. `port` is the server's listening
    /// port.
    pub fn open(folder: &Path, port: u16) -> Result<Self, SecretError> {
        let path = folder.join(FILE);
        let path = std::path::absolute(&path).unwrap_or(path);
        let failed = |source| SecretError::Unreadable { path: path.clone(), source };
        if !path.exists() {
            create_token_file(&path).map_err(failed)?;
            tracing::info!(file = %path.display(), "created the local API token");
        }
        read(&path).map_err(failed)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600)).map_err(failed)?;
        Ok(Self { secret: Secret::open(&path)?, path, port })
    }

    /// The path of the token file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether `given` matches the token.
    pub fn matches(&self, given: &str) -> bool {
        self.secret.matches(given)
    }

    /// The refusal for a command sent without the local token. It names the token file. If the request has a nonce, it
    /// also includes a hash that proves to the CLI that this server knows the token.
    pub(crate) fn missing_token_refusal(&self, headers: &HeaderMap) -> Refusal {
        let nonce = headers.get(NONCE).and_then(|nonce| nonce.to_str().ok());
        let nonce = nonce.filter(|nonce| nonce.len() <= NONCE_MAX);
        let known = nonce.zip(self.secret.digests().pop());
        let proof = known.map(|(nonce, digest)| proof(&digest, nonce, self.port));
        Refusal::Locked { path: self.path.display().to_string(), proof }
    }
}

fn create_token_file(path: &Path) -> io::Result<()> {
    write_private_file(path, &format!("{TOKEN_PREFIX}{}\n", random_hex::<32>()?))
}

/// Writes a file that only its owner can read. It is written under another name and renamed, so that a crash cannot
/// leave a partial file.
pub(crate) fn write_private_file(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o600).open(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, path)
}

/// Reads a token file. Fails if the content is not in the format of a local token.
pub fn read(path: &Path) -> io::Result<String> {
    let text = read_regular(path, 256)?;
    let token = text.trim_end();
    let hex = token.strip_prefix(TOKEN_PREFIX).unwrap_or_default();
    if hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(token.to_owned());
    }
    let what =
        "not a token created by quorate; delete the file and restart quorate to create a new token";
    Err(io::Error::new(io::ErrorKind::InvalidData, what))
}

/// The proof that the server knows the token. `digest` is the token's SHA-256.
pub fn proof(digest: &[u8; 32], nonce: &str, port: u16) -> String {
    let mut hash = Sha256::new();
    hash.update(b"quorate local token\n");
    hash.update(digest);
    hash.update(format!("{port}\n{nonce}"));
    hex::encode(hash.finalize())
}

/// The proof that the CLI expects for this nonce from a server that knows `token`.
pub fn expected_proof(token: &str, nonce: &str, port: u16) -> String {
    proof(&Sha256::digest(token).into(), nonce, port)
}

/// Cryptographically random bytes, as hex.
pub fn random_hex<const BYTES: usize>() -> io::Result<String> {
    let mut bytes = [0; BYTES];
    let mut filled = 0;
    while filled < BYTES {
        filled += getrandom(&mut bytes[filled..], GetRandomFlags::empty())?;
    }
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_file_is_stable_and_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let first = LocalToken::open(dir.path(), 1).unwrap();
        let token = read(&path).unwrap();
        assert!(first.matches(&token) && !first.matches(""));
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&path), 0o600);
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        assert!(LocalToken::open(dir.path(), 1).unwrap().matches(&token), "it stays");
        assert_eq!(mode(&path), 0o600);
        fs::write(&path, "changeme\n").unwrap();
        assert!(LocalToken::open(dir.path(), 1).is_err());
    }

    #[test]
    fn proof_binds_nonce_and_port() {
        let dir = tempfile::tempdir().unwrap();
        let token = LocalToken::open(dir.path(), 9912).unwrap();
        let text = read(token.path()).unwrap();
        let headers = HeaderMap::from_iter([(NONCE.parse().unwrap(), "abc".parse().unwrap())]);
        let Refusal::Locked { proof: Some(proof), path } = token.missing_token_refusal(&headers)
        else {
            panic!()
        };
        assert_eq!(path, token.path().display().to_string());
        assert_eq!(proof, expected_proof(&text, "abc", 9912));
        assert_ne!(proof, expected_proof(&text, "abc", 9913));
        assert_ne!(proof, expected_proof(&text, "abd", 9912));
        let plain = token.missing_token_refusal(&HeaderMap::new());
        assert!(matches!(plain, Refusal::Locked { proof: None, .. }));
    }
}
