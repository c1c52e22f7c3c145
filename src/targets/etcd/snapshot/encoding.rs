//! Compresses and encrypts a snapshot as a stream, and reverses what quorate or another tool has done to one.

use std::{
    io::{self, BufRead, BufReader, Read, Seek, Write},
    path::Path,
};

use age::{DecryptError, Decryptor, Encryptor, IdentityFile, x25519};

use crate::net::tls_files;
use quorate_domain::inventory::{Cluster, s3::AgeKeys};

/// The size of the buffers between the stages of a stream.
pub(crate) const BUFFER_BYTES: usize = 1 << 20;
/// The fastest regular level, because the server may share a control plane node and compresses every hour.
const ZSTD_LEVEL: i32 = 1;
const AGE_MAGIC: &[u8] = b"age-encryption.org/";
const IDENTITY_SETTING: &str = "`etcd.backups.s3.age.identity_file`";

#[expect(deprecated, reason = "Debian's age has no other kind of key")]
type Recipient = x25519::Recipient;

/// Whether backups can be encrypted to this public key.
pub fn is_age_recipient(text: &str) -> bool {
    text.parse::<Recipient>().is_ok()
}

/// Does what `zstd | age` does.
pub(crate) fn encrypt(keys: &AgeKeys, from: impl Read, to: impl Write) -> io::Result<()> {
    let recipients: Result<Vec<Recipient>, _> =
        keys.recipients.iter().map(|text| text.parse()).collect();
    let recipients = recipients.map_err(io::Error::other)?;
    let encryptor = Encryptor::with_recipients(recipients.iter().map(|one| one as _));
    let mut sealed = encryptor.map_err(io::Error::other)?.wrap_output(to)?;
    let from = BufReader::with_capacity(BUFFER_BYTES, from);
    zstd::stream::copy_encode(from, &mut sealed, ZSTD_LEVEL)?;
    sealed.finish()?.flush()
}

/// The private keys that open encrypted backups. There is no `Debug`.
pub(crate) struct PrivateKeys {
    /// The contents of the identity file.
    text: Vec<u8>,
    /// Its path, for messages.
    path: String,
}

/// Why a stream could not be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    /// The private key is missing or wrong. The stream may be intact.
    #[error("{0}")]
    Locked(String),
    #[error(transparent)]
    Damaged(#[from] io::Error),
}

impl PrivateKeys {
    /// Reads the cluster's identity file.
    pub(crate) async fn read(cluster: &Cluster) -> Result<Self, DecodeError> {
        let keys = cluster.etcd.backups.s3.as_ref().and_then(|s3| s3.age.as_ref());
        let path: Option<&Path> = keys.and_then(|keys| keys.identity_file.as_deref());
        let path = path.ok_or_else(|| {
            DecodeError::Locked(format!(
                "it is encrypted. Set {IDENTITY_SETTING} to the file with its private key"
            ))
        })?;
        let text = tls_files::read_credential_file(path).await.map_err(|error| {
            DecodeError::Locked(format!(
                "it is encrypted, and {IDENTITY_SETTING} is unreadable: {error}. Put the private key there"
            ))
        })?;
        Ok(Self { text, path: path.display().to_string() })
    }

    /// Does what `age -d | zstd -d` does.
    pub(crate) fn decrypt(&self, from: impl BufRead, to: impl Write) -> Result<(), DecodeError> {
        let locked = |why: &str| {
            DecodeError::Locked(format!(
                "it is encrypted, and {} {why}. Check {IDENTITY_SETTING}",
                self.path
            ))
        };
        // The parser's error is left out, so that no part of a key is quoted.
        let file = IdentityFile::from_buffer(self.text.as_slice()).ok();
        let identities = file.and_then(|file| file.into_identities().ok());
        let identities = identities.ok_or_else(|| locked("is not a file of age-keygen"))?;
        let opened = Decryptor::new_buffered(from)
            .and_then(|sealed| sealed.decrypt(identities.iter().map(|one| one.as_ref() as _)));
        match opened {
            Ok(plain) => Ok(zstd::stream::copy_decode(plain, to)?),
            Err(DecryptError::NoMatchingKeys) => Err(locked("has no key that opens it")),
            Err(error) => Err(io::Error::other(error).into()),
        }
    }
}

/// Writes out the snapshot in a file, whose first bytes say how it is encoded:
///
/// | Encoding | Written by |
/// |---|---|
/// | None | `etcdctl snapshot save` |
/// | zip | k3s and RKE2 |
/// | gzip, zlib or LZW | Gardener's etcd-backup-restore |
/// | zstd, with or without age | quorate |
pub(crate) fn decode_file(
    file: impl Read + Seek,
    keys: Result<PrivateKeys, DecodeError>,
    mut to: impl Write,
) -> Result<(), DecodeError> {
    let mut from = BufReader::with_capacity(BUFFER_BYTES, file);
    match from.fill_buf()? {
        head if head.starts_with(AGE_MAGIC) => keys?.decrypt(from, to)?,
        [0x28, 0xb5, 0x2f, 0xfd, ..] => zstd::stream::copy_decode(from, to)?,
        [0x1f, 0x8b, ..] => _ = io::copy(&mut flate2::bufread::MultiGzDecoder::new(from), &mut to)?,
        [0x78, ..] => _ = io::copy(&mut flate2::bufread::ZlibDecoder::new(from), &mut to)?,
        [b'P', b'K', ..] => {
            let mut archive = zip::ZipArchive::new(from).map_err(io::Error::other)?;
            if archive.len() != 1 {
                return Err(io::Error::other("the archive must hold exactly one file").into());
            }
            io::copy(&mut archive.by_index(0).map_err(io::Error::other)?, &mut to)?;
        }
        // Go's LZW has no header, but begins with a clear code. A database begins with its page number, 0.
        [0, 1, ..] => {
            weezl::decode::Decoder::new(weezl::BitOrder::Lsb, 8)
                .into_stream(to)
                .decode_all(from)
                .status?;
        }
        _ => _ = io::copy(&mut from, &mut to)?,
    }
    Ok(())
}
