//! Renewals of real certificate files. A shell command stands in for kubeadm, which the lab tests run.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use serde_json::json;
use tempfile::TempDir;

use super::*;

const RUN: RunId = RunId(uuid::Uuid::from_u128(7));
const PAST: i32 = 2020;
const FUTURE: i32 = 2200;
const PEER_FILE: &str = "pki/etcd/peer.crt";

fn write(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

/// Writes two etcd certificates and `admin.conf`. They expire in `leaf_year`, and their CA in `ca_year`.
fn write_pki(ca_name: &str, ca_year: i32, leaf_year: i32) -> TempDir {
    let dir = TempDir::new().unwrap();
    let params = |name: &str, year| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(year, 1, 1);
        params
    };
    let mut authority = params(ca_name, ca_year);
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let write_pair = |file: &str, certificate: &str, key: &KeyPair| {
        write(&dir.path().join(file), certificate);
        write(&dir.path().join(file).with_extension("key"), &key.serialize_pem());
    };
    let issue = |key: &KeyPair| params("leaf", leaf_year).signed_by(key, &issuer).unwrap().pem();
    for file in ["pki/ca.crt", "pki/etcd/ca.crt"] {
        write_pair(file, &issuer.pem(), issuer.key());
    }
    for file in [ETCD_SERVER_FILE, PEER_FILE] {
        let key = KeyPair::generate().unwrap();
        write_pair(file, &issue(&key), &key);
    }
    let embedded = STANDARD.encode(issue(&KeyPair::generate().unwrap()));
    let kubeconfig = json!({
        "current-context": "c", "contexts": [{"name": "c", "context": {"user": "u"}}],
        "users": [{"name": "u", "user": {"client-certificate-data": embedded}}],
    });
    write(&dir.path().join("admin.conf"), &kubeconfig.to_string());
    dir
}

/// A command that overwrites these files in `dir` with those in `new`, and exits with `code`.
fn fake_kubeadm(dir: &TempDir, new: &TempDir, files: &[&str], code: u8) -> Vec<String> {
    let (from, to, files) = (new.path().display(), dir.path().display(), files.join(" "));
    let script = format!("for f in {files}; do cp {from}/$f {to}/$f; done; exit {code}");
    vec!["/bin/sh".into(), "-c".into(), script]
}

fn read(dir: &Path, file: &str) -> String {
    fs::read_to_string(dir.join(file)).unwrap()
}

#[tokio::test]
async fn repeated_renewal_keeps_first_copy() {
    let dir = write_pki("ca", FUTURE, PAST);
    let original = read(dir.path(), PEER_FILE);
    for _ in 0..2 {
        let new = write_pki("ca", FUTURE, FUTURE);
        let kubeadm = fake_kubeadm(&dir, &new, &[ETCD_SERVER_FILE, PEER_FILE, "admin.conf"], 0);
        let kept = renew(dir.path(), &kubeadm, RUN).await.unwrap();
        assert_eq!(read(dir.path(), PEER_FILE), read(new.path(), PEER_FILE));
        assert_eq!(read(&kept, PEER_FILE), original);
        assert!(kept.join("pki/etcd/peer.key").exists() && kept.join("admin.conf").exists());
        assert!(!kept.join("pki/etcd/ca.key").exists());
    }
}

#[tokio::test]
async fn copy_expires_unless_it_may_be_needed() {
    let (dir, new) = (write_pki("ca", FUTURE, FUTURE), write_pki("ca", FUTURE, FUTURE));
    let kubeadm = fake_kubeadm(&dir, &new, &[ETCD_SERVER_FILE, PEER_FILE, "admin.conf"], 0);
    let kept = renew(dir.path(), &kubeadm, RUN).await.unwrap();
    let other = dir.path().join(".quorate/etcd.yaml");
    write(&other, "kind: Pod");
    let remove_after = |days: u64| {
        remove_expired_copies(dir.path(), SystemTime::now() + Duration::from_hours(24 * days))
    };
    assert!(remove_after(6).unwrap().is_empty());

    write(&dir.path().join(PEER_FILE), "damaged");
    assert!(remove_after(8).is_err() && kept.exists());

    write(&dir.path().join(PEER_FILE), &read(new.path(), PEER_FILE));
    assert_eq!(remove_after(8).unwrap().len(), 1);
    assert!(!kept.exists() && other.exists());
}

#[tokio::test]
async fn failed_renewal_restores_only_valid_files() {
    // With code 0, the failure is that the other certificates were skipped.
    for (leaf_year, code) in [(FUTURE, 0), (FUTURE, 1), (PAST, 0), (PAST, 1)] {
        let (dir, new) = (write_pki("ca", FUTURE, leaf_year), write_pki("ca", FUTURE, FUTURE));
        let expected = read(if leaf_year == PAST { new.path() } else { dir.path() }, PEER_FILE);
        let kubeadm = fake_kubeadm(&dir, &new, &[PEER_FILE], code);
        let failure = renew(dir.path(), &kubeadm, RUN).await.unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Tool, "{failure}");
        assert_eq!(read(dir.path(), PEER_FILE), expected, "{failure}");
    }
}

#[tokio::test]
async fn unusable_authority_is_refused() {
    let new = write_pki("ca", FUTURE, FUTURE);
    let keyless = write_pki("ca", FUTURE, FUTURE);
    fs::remove_file(keyless.path().join("pki/ca.key")).unwrap();
    let foreign = write_pki("ca", FUTURE, FUTURE);
    let other = write_pki("corporate", FUTURE, FUTURE);
    write(&foreign.path().join(PEER_FILE), &read(other.path(), PEER_FILE));
    for (dir, cause) in [
        (write_pki("ca", PAST, PAST), "expired at 2020"),
        (keyless, "ca.key does not exist"),
        (foreign, "peer.crt was issued by an external CA"),
    ] {
        let before = read(dir.path(), PEER_FILE);
        let kubeadm = fake_kubeadm(&dir, &new, &[PEER_FILE], 0);
        let failure = renew(dir.path(), &kubeadm, RUN).await.unwrap_err();
        assert_eq!(failure.kind, ErrorKind::RefusedByGuard, "{failure}");
        assert!(failure.message.contains(cause), "{failure}");
        assert_eq!(read(dir.path(), PEER_FILE), before);
    }
}

#[test]
fn other_installer_is_refused() {
    let dir = TempDir::new().unwrap();
    assert_eq!(read_renewable(dir.path()).unwrap_err().kind, ErrorKind::NotFound);
}
