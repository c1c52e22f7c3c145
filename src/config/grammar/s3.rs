//! The keys of `etcd.backups.s3`.

use super::values::{FILE, NAME, URL};
use crate::config::inventory::{etcd, s3};
use quorate_domain::rules::form::{ValueSchema, optional_key, required_key};

#[rustfmt::skip]
pub(super) fn form() -> ValueSchema {
    let files = ValueSchema::Keys(vec![
        required_key("access_key_id_file", FILE, "A file that contains the access key ID."),
        required_key("secret_access_key_file", FILE, "A file that contains the secret access key."),
    ]);
    let kms = ValueSchema::Keys(vec![required_key("kms_key_id", ValueSchema::TEXT, "The ID, alias or ARN of the key for SSE-KMS.")]);
    ValueSchema::Keys(vec![
        required_key("bucket", NAME, "The bucket, which must exist."),
        optional_key("prefix", ValueSchema::TEXT, "The key prefix. Backups are stored under `PREFIX/CLUSTER/`."),
        optional_key("region", NAME, "The bucket's region.").with_default(s3::DEFAULT_REGION),
        optional_key("endpoint", URL, "The URL of an S3-compatible server. Defaults to Amazon S3."),
        optional_key("ca_file", FILE, "The CA certificate of `endpoint`. Defaults to the system's CAs."),
        required_key("credentials", ValueSchema::Either(vec![ValueSchema::one_of_strings(s3::CREDENTIAL_KEYWORDS), files]), "An access key in two files, or `ambient` to use the `AWS_*` variables, a workload identity or the instance metadata service."),
        optional_key("encryption", ValueSchema::Either(vec![ValueSchema::one_of_strings(s3::ENCRYPTIONS), kms]), "The server-side encryption to request. `bucket_default` requests none, so the bucket's default applies. `aes256` requests SSE-S3, unless that default is a KMS key.").with_default("aes256"),
        optional_key("keep", ValueSchema::Either(vec![ValueSchema::unsigned_int(etcd::BACKUP_COUNT_RANGE), ValueSchema::one_of_strings(s3::KEEP_ALL_KEYWORD)]), "The number of backups to keep in the bucket, or `all` to delete none. Defaults to `backups.keep`."),
        optional_key("max_age", ValueSchema::Duration(etcd::BACKUP_AGE_RANGE), "Older backups are deleted from the bucket, except for the newest one. Defaults to `backups.max_age`."),
    ])
}
