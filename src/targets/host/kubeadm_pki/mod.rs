//! Reads and renews the certificates that kubeadm manages on a host.
//!
//! No CA is ever written or copied. kubeadm's exit code proves nothing: it exits with 0 after skipping a certificate
//! that it cannot sign. The files are therefore checked before and after it runs.

#[cfg(test)]
mod tests;

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::Value as Json;

use super::{
    process::{child::ChildLifetime, command},
    storage::files::{self, exists, io_failure, run_blocking},
};
use crate::clock::now;
use quorate_domain::{
    base::{id::RunId, text, time::Time, x509::Certificate},
    rules::action::{ErrorKind, Failure},
};

/// kubeadm's directory, which it does not let users change.
pub(crate) const KUBERNETES_DIR: &str = "/etc/kubernetes";
/// Where in that directory the files from before a renewal are kept.
const COPIES_DIR: &str = ".quorate";
/// How the name of each such copy begins.
const COPY_PREFIX: &str = "certificates-";
/// How long a copy is kept. Its private keys stay usable until their certificates expire.
const COPY_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// The certificates that `kubeadm certs renew all` rewrites, each with its CA. The paths are relative to
/// `/etc/kubernetes`.
const LEAF_FILES: [(&str, &str); 11] = [
    (ETCD_SERVER_FILE, "pki/etcd/ca.crt"),
    ("pki/etcd/peer.crt", "pki/etcd/ca.crt"),
    ("pki/etcd/healthcheck-client.crt", "pki/etcd/ca.crt"),
    ("pki/apiserver-etcd-client.crt", "pki/etcd/ca.crt"),
    ("pki/apiserver.crt", "pki/ca.crt"),
    ("pki/apiserver-kubelet-client.crt", "pki/ca.crt"),
    ("pki/front-proxy-client.crt", "pki/front-proxy-ca.crt"),
    ("admin.conf", "pki/ca.crt"),
    ("super-admin.conf", "pki/ca.crt"),
    ("controller-manager.conf", "pki/ca.crt"),
    ("scheduler.conf", "pki/ca.crt"),
];
/// The certificate that every member installed by kubeadm has.
const ETCD_SERVER_FILE: &str = "pki/etcd/server.crt";
/// kubeadm's time limit. It first asks the API server for its configuration, and that server may hang.
const KUBEADM_TIMEOUT: Duration = Duration::from_mins(4);

/// The parts of a certificate that a renewal checks.
#[derive(Debug)]
pub(super) struct CertificateFile {
    pub(super) path: PathBuf,
    pub(super) until: Time,
    issuer: Vec<u8>,
    subject: Vec<u8>,
    signature: Vec<u8>,
}

impl CertificateFile {
    /// Reads a PEM file, or the client certificate that is embedded in a kubeconfig.
    fn read(path: PathBuf) -> Result<Self, Failure> {
        let content = fs::read(&path).map_err(|error| io_failure("reading", &path, &error))?;
        let pem = if is_kubeconfig(&path) { embedded_certificate(&content) } else { Some(content) };
        let der = pem.and_then(|pem| CertificateDer::from_pem_slice(&pem).ok());
        let parsed = der.as_deref().and_then(Certificate::parse);
        let Some((parsed, (_, until))) =
            parsed.and_then(|certificate| Some((certificate, certificate.validity()?)))
        else {
            let message = format!("{} has no certificate that kubeadm can renew", path.display());
            return Err(Failure::new(ErrorKind::Invalid, message));
        };
        Ok(Self {
            path,
            until,
            issuer: parsed.issuer.to_vec(),
            subject: parsed.subject.to_vec(),
            signature: parsed.signature.to_vec(),
        })
    }
}

fn is_kubeconfig(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "conf")
}

/// The client certificate of a kubeconfig's current context, as PEM.
fn embedded_certificate(kubeconfig: &[u8]) -> Option<Vec<u8>> {
    fn named<'j>(list: &'j Json, name: &Json) -> Option<&'j Json> {
        list.as_array()?.iter().find(|entry| entry["name"] == *name)
    }
    let config: Json = serde_yaml::from_slice(kubeconfig).ok()?;
    let context = named(&config["contexts"], &config["current-context"])?;
    let user = named(&config["users"], &context["context"]["user"])?;
    STANDARD.decode(user["user"]["client-certificate-data"].as_str()?).ok()
}

/// The entries of `LEAF_FILES` that exist in `dir`.
fn present_leaves(dir: &Path) -> Result<Vec<(&'static str, &'static str)>, Failure> {
    let mut found = Vec::new();
    for (leaf, authority) in LEAF_FILES {
        if exists(&dir.join(leaf))? {
            found.push((leaf, authority));
        }
    }
    Ok(found)
}

/// Reads the certificates in `dir`. Fails unless kubeadm can renew all of them. The result is never empty.
pub(super) fn read_renewable(dir: &Path) -> Result<Vec<CertificateFile>, Failure> {
    if !exists(&dir.join(ETCD_SERVER_FILE))? {
        let message = format!(
            "{} does not exist, so kubeadm does not manage this member's certificates. Renew them with the tool that \
             issued them",
            dir.join(ETCD_SERVER_FILE).display()
        );
        return Err(Failure::new(ErrorKind::NotFound, message));
    }
    let read = |(leaf, authority): (&str, &str)| {
        let leaf = CertificateFile::read(dir.join(leaf))?;
        ensure_authority_can_sign(&CertificateFile::read(dir.join(authority))?, &leaf)?;
        Ok(leaf)
    };
    present_leaves(dir)?.into_iter().map(read).collect()
}

fn ensure_authority_can_sign(
    authority: &CertificateFile,
    leaf: &CertificateFile,
) -> Result<(), Failure> {
    let (name, key) = (authority.path.display(), authority.path.with_extension("key"));
    let message = if authority.until <= now() {
        format!(
            "the CA {name} expired at {}, so a renewed certificate would be rejected too. quorate never renews a CA. \
             Rotate it manually",
            text::time(authority.until)
        )
    } else if !exists(&key)? {
        format!(
            "the CA {name} is external, because {} does not exist. Have that CA issue new certificates",
            key.display()
        )
    } else if leaf.issuer != authority.subject {
        format!(
            "{} was issued by an external CA, not by {name}, and kubeadm would overwrite it. Renew the certificates \
             manually",
            leaf.path.display()
        )
    } else {
        return Ok(());
    };
    Err(Failure::new(ErrorKind::RefusedByGuard, message))
}

/// The directory in which a run keeps the files from before its renewal.
pub(super) fn old_files_dir(dir: &Path, run: RunId) -> PathBuf {
    dir.join(COPIES_DIR).join(format!("{COPY_PREFIX}{run}"))
}

/// Removes the copies that have outlived [`COPY_LIFETIME`] at `now`, and returns their paths. They stay while a current
/// certificate is unreadable, because a copy may then be needed to put it back.
pub(crate) fn remove_expired_copies(dir: &Path, now: SystemTime) -> Result<Vec<PathBuf>, Failure> {
    let copies = dir.join(COPIES_DIR);
    if !copies.is_dir() {
        return Ok(Vec::new());
    }
    let is_expired = |path: &PathBuf| {
        let written = fs::symlink_metadata(path).and_then(|meta| meta.modified());
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(COPY_PREFIX))
            && written.is_ok_and(|at| at + COPY_LIFETIME <= now)
    };
    let expired: Vec<_> =
        files::sorted_dir_entries(&copies)?.into_iter().filter(is_expired).collect();
    for copy in &expired {
        for (leaf, _) in present_leaves(copy)? {
            CertificateFile::read(dir.join(leaf))?;
        }
        files::remove_created_path(copy)?;
    }
    Ok(expired)
}

/// Copies the certificates of `from` and their keys to `to`. Existing files are overwritten in place, so that they keep
/// their owner and remain visible in containers that mount them.
fn copy_leaves(from: &Path, to: &Path) -> Result<(), Failure> {
    for (leaf, _) in present_leaves(from)? {
        let leaf = PathBuf::from(leaf);
        let key = (!is_kubeconfig(&leaf)).then(|| leaf.with_extension("key"));
        for file in key.into_iter().chain([leaf]) {
            let (source, target) = (from.join(&file), to.join(&file));
            files::make_dir(target.parent().unwrap_or(to))?;
            fs::copy(&source, &target)
                .and_then(|_| fs::File::open(&target)?.sync_all())
                .map_err(|error| io_failure("copying", &source, &error))?;
        }
    }
    Ok(())
}

/// Copies the current files to `kept`, unless an earlier attempt has, because the files may have changed since.
fn keep_old_files(dir: &Path, kept: &Path) -> Result<(), Failure> {
    if exists(kept)? {
        return Ok(());
    }
    let partial = kept.with_extension("partial");
    copy_leaves(dir, &partial)?;
    files::rename(&partial, kept)
}

/// Puts the old files back, unless one of them has expired. Returns whether it did.
fn restore_unless_expired(dir: &Path, kept: &Path) -> Result<bool, Failure> {
    for (leaf, _) in present_leaves(kept)? {
        if CertificateFile::read(kept.join(leaf))?.until <= now() {
            return Ok(false);
        }
    }
    copy_leaves(kept, dir).map(|()| true)
}

/// Fails unless each of the `old` certificates has been replaced with a valid one.
fn ensure_renewed(old: &[CertificateFile]) -> Result<(), Failure> {
    for before in old {
        let after = CertificateFile::read(before.path.clone())?;
        if after.signature == before.signature || after.until <= now() {
            let message = format!("kubeadm did not renew {}", before.path.display());
            return Err(Failure::new(ErrorKind::Tool, message));
        }
    }
    Ok(())
}

/// Keeps a copy of the certificates in `dir`, and renews them with the command `kubeadm`. Returns the copy's directory.
/// If the renewal fails, the old files are put back, unless one of them has expired.
pub(super) async fn renew(dir: &Path, kubeadm: &[String], run: RunId) -> Result<PathBuf, Failure> {
    let kept = old_files_dir(dir, run);
    let (home, copy) = (dir.to_owned(), kept.clone());
    let old = run_blocking(move |_| {
        let old = read_renewable(&home)?;
        keep_old_files(&home, &copy).map(|()| old)
    });
    let old = old.await?;
    // kubeadm writes a key and its certificate separately, so let it finish even if quorate exits.
    let ran = command::run(kubeadm, ChildLifetime::Command, KUBEADM_TIMEOUT).await;
    let ran = ran.and_then(|finished| finished.require_success(kubeadm));
    let home = dir.to_owned();
    run_blocking(move |_| {
        let Err(failure) = ran.and_then(|_| ensure_renewed(&old)) else { return Ok(kept) };
        let state = match restore_unless_expired(&home, &kept) {
            Ok(true) => "The old files were put back".to_owned(),
            Ok(false) => "The old files have expired, so they were not put back".to_owned(),
            Err(error) => format!("The old files could not be put back: {error}"),
        };
        let cause = text::sentence(&failure.message);
        let message = format!("{cause} {state}. Their copy is in {}", kept.display());
        Err(Failure::new(ErrorKind::Tool, message))
    })
    .await
}
