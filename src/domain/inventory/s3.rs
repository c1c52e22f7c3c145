//! The S3-compatible bucket that stores a cluster's backups.

use std::{path::PathBuf, time::Duration};

/// The settings under `etcd.backups.s3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3 {
    /// The bucket's name.
    pub bucket: String,
    /// The key prefix, without leading or trailing slashes. The cluster's name follows it.
    pub prefix: String,
    /// The region that requests are signed for.
    pub region: String,
    /// The server's URL. `None` selects Amazon S3.
    pub endpoint: Option<String>,
    /// A private CA for the endpoint.
    pub ca_file: Option<PathBuf>,
    /// The source of the access key.
    pub credentials: Credentials,
    /// The server-side encryption that uploads request.
    pub encryption: Encryption,
    /// The keys with which backups are encrypted before the upload, if they are.
    pub age: Option<AgeKeys>,
    /// The number of backups to keep. `usize::MAX` turns the retention off.
    pub keep: usize,
    /// The tiers that replace `keep`.
    pub tiers: Option<crate::etcd::retention::KeepTiers>,
    /// Older backups are deleted, except for the newest one.
    pub max_age: Option<Duration>,
}

impl S3 {
    /// The value of `keep` that turns the retention off.
    pub const KEEP_ALL: usize = usize::MAX;
}

/// The keys of age encryption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgeKeys {
    /// The public keys.
    pub recipients: Vec<String>,
    /// The file with a private key. It is read only for a restore.
    pub identity_file: Option<PathBuf>,
}

/// The source of an access key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// Two files, which are read for each transfer.
    Files {
        /// Contains the access key ID.
        access_key_id: PathBuf,
        /// Contains the secret access key.
        secret_access_key: PathBuf,
    },
    /// The `AWS_*` variables, a workload identity or the instance metadata service.
    Ambient,
}

/// A kind of server-side encryption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// No request, so the bucket's default applies.
    BucketDefault,
    /// SSE-S3, unless the bucket's default is SSE-KMS.
    Aes256,
    /// SSE-KMS with this key ID.
    Kms(String),
}
