//! A certificate that the server issues and renews itself, for installations without a CA of their own.
//!
//! Its CA is created once and does not expire, so clients that trust `ca.crt` keep working after a renewal.

use std::{
    fs::DirBuilder,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use super::tls::{Files, TlsError, read_pem, tls_error_for};
use crate::auth::local_token::write_private_file;
use quorate_domain::base::{time::Time, x509::Certificate};

/// The CA's certificate, which clients trust.
const CA_FILE: &str = "ca.crt";
const CA_KEY_FILE: &str = "ca.key";
/// The server's certificate and key. They share a file, so that both are replaced at once.
const SERVER_FILE: &str = "server.pem";

const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const LIFETIME: Duration = Duration::from_hours(365 * 24);
/// The remaining validity at which the certificate is renewed.
const RENEW_BEFORE: Duration = Duration::from_hours(120 * 24);
/// How far the certificate is backdated, for clients whose clock is behind.
const CLOCK_TOLERANCE: Duration = Duration::from_hours(24);

/// The `tls.self_signed` section of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelfSigned {
    /// The directory with the CA and the certificate.
    pub dir: PathBuf,
    /// The DNS names and IP addresses that the certificate lists besides those of loopback.
    pub names: Vec<String>,
}

impl SelfSigned {
    /// The files that the listener reads.
    pub fn files(&self) -> Files {
        let file = self.dir.join(SERVER_FILE);
        Files { cert: file.clone(), key: file, client_ca: None }
    }

    /// Issues a certificate, unless the present one has the right names and is far from its expiry.
    pub fn issue_if_due(&self, now: Time) -> Result<(), TlsError> {
        let names: Vec<String> =
            LOOPBACK_NAMES.map(String::from).into_iter().chain(self.names.clone()).collect();
        // PEM readers skip this line.
        let heading = format!("Issued for {}\n", names.join(", "));
        let (file, ca_file) = (self.dir.join(SERVER_FILE), self.dir.join(CA_FILE));
        if ca_file.is_file() && is_current(&file, &heading, now) {
            return Ok(());
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        created.map_err(tls_error_for(&self.dir))?;
        let authority = self.open_authority()?;
        write_private_file(&ca_file, &authority.pem()).map_err(tls_error_for(&ca_file))?;
        let pem = issue(names, &authority, now).map_err(tls_error_for(&file))?;
        write_private_file(&file, &(heading + &pem)).map_err(tls_error_for(&file))?;
        tracing::info!(ca_file = %ca_file.display(), "issued the listener's certificate");
        Ok(())
    }

    /// Reads the CA's key, or creates it. The CA's certificate is derived from that key alone.
    fn open_authority(&self) -> Result<CertifiedIssuer<'static, KeyPair>, TlsError> {
        let file = self.dir.join(CA_KEY_FILE);
        if !file.try_exists().map_err(tls_error_for(&file))? {
            let key = KeyPair::generate().map_err(tls_error_for(&file))?;
            write_private_file(&file, &key.serialize_pem()).map_err(tls_error_for(&file))?;
        }
        let key = KeyPair::from_pem(&read_pem(&file)?).map_err(|_| {
            tls_error_for(&file)("no private key found. Delete the file to create a new CA")
        })?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "quorate CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        CertifiedIssuer::self_signed(params, key).map_err(tls_error_for(&file))
    }
}

fn is_current(file: &Path, heading: &str, now: Time) -> bool {
    let text = read_pem(file).ok().filter(|text| text.starts_with(heading));
    let der = text.and_then(|text| CertificateDer::from_pem_slice(text.as_bytes()).ok());
    let validity = der.and_then(|der| Certificate::parse(&der)?.validity());
    validity.is_some_and(|(from, until)| from <= now && now.after(RENEW_BEFORE) < until)
}

/// A new certificate and its key, as PEM.
fn issue(
    names: Vec<String>,
    authority: &CertifiedIssuer<'_, KeyPair>,
    now: Time,
) -> Result<String, rcgen::Error> {
    let now = date_time_ymd(1970, 1, 1) + now.since(Time(0));
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, "quorate");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    (params.not_before, params.not_after) = (now - CLOCK_TOLERANCE, now + LIFETIME);
    let key = KeyPair::generate()?;
    Ok(params.signed_by(&key, authority)?.pem() + &key.serialize_pem())
}
