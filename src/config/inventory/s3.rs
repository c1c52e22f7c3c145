//! Reads `etcd.backups.s3`.

use std::{path::PathBuf, time::Duration};

use super::{
    etcd::BACKUP_AGE_RANGE,
    keep::{self, BACKUP_COUNT_RANGE, Keep, TierKeys},
};
use crate::config::values::forms::{FILE, NAME, PATH, URL};
use quorate_domain::{
    base::id::is_name,
    inventory::{
        Backups,
        s3::{AgeKeys, Credentials, Encryption, S3},
    },
    rules::{
        codes,
        keys::{Keys as _, keys},
        yaml::{
            Node,
            read::{DiagnosticSink, read_keyword, text},
        },
    },
};
use quorate_targets::etcd::snapshot::encoding::is_age_recipient;

const AMBIENT: &[&str] = &["ambient"];
const KEEP_ALL: &[&str] = &["all"];
const ENCRYPTIONS: &[&str] = &["aes256", "bucket_default"];

keys! {
    pub(super) struct S3Keys {
        /// The bucket, which must exist.
        bucket: Option<String> = required(NAME);
        /// The key prefix. Backups are stored under `PREFIX/CLUSTER/`.
        prefix: Option<String> = optional(parsed(TEXT, read_key_prefix));
        /// The bucket's region.
        region: String = or(NAME, "us-east-1");
        /// The URL of an S3-compatible server. Defaults to Amazon S3.
        endpoint: Option<String> = optional(URL);
        /// The CA certificate of `endpoint`. Defaults to the system's CAs.
        ca_file: Option<PathBuf> = optional(FILE);
        /// An access key in two files, or `ambient` to use the `AWS_*` variables, a workload identity or the instance
        /// metadata service.
        credentials: Option<Credentials> =
            required(parsed(Either(AMBIENT, AccessKeyKeys::schema), read_credentials));
        /// The server-side encryption to request. `bucket_default` requests none, so the bucket's default applies.
        /// `aes256` requests SSE-S3, unless that default is a KMS key. With `age`, the default is `bucket_default`.
        encryption: Encryption = or(parsed(Either(ENCRYPTIONS, KmsKeys::schema), read_encryption), "aes256");
        /// Compresses each backup with zstd and encrypts it with age before the upload. If omitted, objects are plain
        /// snapshots.
        age: Option<AgeSettingKeys> = optional(nested());
        /// The number of backups to keep in the bucket, tiers, or `all` to delete none. Defaults to `backups.keep`.
        keep: Option<Keep> =
            optional(parsed(Either(BACKUP_COUNT_RANGE, Either(KEEP_ALL, TierKeys::schema)), read_keep));
        /// Older backups are deleted from the bucket, except for the newest one. Defaults to `backups.max_age`.
        max_age: Option<Duration> = optional(BACKUP_AGE_RANGE);
    }

    struct AccessKeyKeys {
        /// A file that contains the access key ID.
        access_key_id_file: Option<PathBuf> = required(FILE);
        /// A file that contains the secret access key.
        secret_access_key_file: Option<PathBuf> = required(FILE);
    }

    pub(super) struct AgeSettingKeys {
        /// The public keys, as `age-keygen` prints them. The private key of any one opens a backup.
        recipients: Option<Vec<String>> = required(AtLeastOne(
            List(parsed(TEXT, read_recipient)),
            "there is no recipient",
            "add the public key that `age-keygen` prints",
        ));
        /// The file with a private key. It needs to exist only during a restore.
        identity_file: Option<PathBuf> = optional(PATH);
    }

    struct KmsKeys {
        /// The ID, alias or ARN of the key for SSE-KMS.
        kms_key_id: Option<String> = required(parsed(TEXT, read_kms_key_id));
    }
}

/// `local` supplies the default retention.
pub(super) fn read(node: &Node, local: &Backups, sink: &mut DiagnosticSink<'_>) -> Option<S3> {
    let keys = S3Keys::read(node, sink)?;
    let keep = keys.keep.unwrap_or(Keep { count: local.keep, tiers: local.tiers });
    let keeps_all = keep.count == S3::KEEP_ALL;
    // After an error there are no recipients, so an upload would fail instead of being plain.
    let age = keys.age.map(|it| AgeKeys {
        recipients: it.recipients.unwrap_or_default(),
        identity_file: it.identity_file,
    });
    let is_age_alone = age.is_some() && node.get("encryption").is_none();
    if let Some(max_age) = node.get("max_age").filter(|_| keeps_all) {
        let message = "`max_age` has no effect with `keep: all`";
        let help = "remove `max_age`, or set `keep` to a number";
        sink.add_help(&codes::UNKNOWN_KEY, &max_age.span, message, help);
    }
    Some(S3 {
        bucket: keys.bucket?,
        prefix: keys.prefix.unwrap_or_default(),
        region: keys.region,
        endpoint: keys.endpoint,
        ca_file: keys.ca_file,
        credentials: keys.credentials?,
        encryption: if is_age_alone { Encryption::BucketDefault } else { keys.encryption },
        age,
        keep: keep.count,
        tiers: keep.tiers,
        max_age: keys.max_age.or(local.max_age).filter(|_| !keeps_all),
    })
}

fn read_keep(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Keep> {
    if node.as_str().is_some() {
        return read_keyword(node, KEEP_ALL, sink)
            .map(|_| Keep { count: S3::KEEP_ALL, tiers: None });
    }
    keep::read(node, sink)
}

fn read_recipient(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let recipient = text(node, sink)?;
    if !is_age_recipient(recipient) {
        let help =
            "use an X25519 public key, which begins with `age1`; `age-keygen -y FILE` prints it";
        sink.add_help(&codes::BAD_NAME, &node.span, "this is not an age recipient", help);
        return None;
    }
    Some(recipient.to_owned())
}

fn read_key_prefix(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let got = text(node, sink)?.trim_matches('/');
    if !got.is_empty() && !got.split('/').all(is_name) {
        let message = format!("{got:?} is not a valid key prefix");
        let help = "join names of letters, digits, `.`, `_` and `-` with `/`, such as backups/etcd";
        sink.add_help(&codes::BAD_PATH, &node.span, message, help);
        return None;
    }
    Some(got.to_owned())
}

fn read_credentials(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Credentials> {
    if node.as_str().is_some() {
        return read_keyword(node, AMBIENT, sink).map(|_| Credentials::Ambient);
    }
    let keys = AccessKeyKeys::read(node, sink)?;
    Some(Credentials::Files {
        access_key_id: keys.access_key_id_file?,
        secret_access_key: keys.secret_access_key_file?,
    })
}

fn read_encryption(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Encryption> {
    if node.as_str().is_some() {
        let is_aes = read_keyword(node, ENCRYPTIONS, sink)? == "aes256";
        return Some(if is_aes { Encryption::Aes256 } else { Encryption::BucketDefault });
    }
    KmsKeys::read(node, sink)?.kms_key_id.map(Encryption::Kms)
}

fn read_kms_key_id(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let id = text(node, sink)?;
    if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
        sink.add(&codes::BAD_NAME, &node.span, format!("{id:?} is not a KMS key ID, alias or ARN"));
        return None;
    }
    Some(id.to_owned())
}
