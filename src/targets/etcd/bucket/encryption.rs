//! Chooses the encryption that uploads request, so that it is never weaker than the bucket's default.

use object_store::{
    ObjectStoreExt as _,
    aws::AwsAuthorizer,
    client::{HttpRequest, HttpRequestBody, HttpResponse},
    path::Path as Key,
};
use reqwest::Method;

use super::client::Bucket;
use quorate_domain::{
    inventory::s3::Encryption,
    rules::action::{ErrorKind, Failure},
};

/// The name of the object that shows how the bucket encrypts, if its setting cannot be read.
const TEST_OBJECT: &str = ".encryption-test";

/// The encryption that a bucket applies if an upload requests none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BucketEncryption {
    Absent,
    Aes256,
    Kms,
}

impl Bucket<'_> {
    /// Chooses the encryption of a backup. With `aes256`, this fails if the bucket's default cannot be found out: to
    /// request SSE-S3 could override a KMS key, and to request nothing could leave the backup unencrypted.
    pub(super) async fn choose_encryption(&mut self) -> Result<(), Failure> {
        if self.settings.encryption != Encryption::Aes256 {
            return Ok(());
        }
        let default = match self.default_encryption().await {
            Some(default) => default,
            None => self.encryption_of_test_object().await.map_err(|mut failure| {
                failure.message.push_str(
                    ". The bucket's default encryption is unknown. Allow `s3:GetEncryptionConfiguration`, or set \
                     `encryption: bucket_default`",
                );
                failure
            })?,
        };
        self.encrypt_at_least_as(default)
    }

    /// With `aes256`, requests SSE-S3 unless that would override the bucket's KMS key.
    pub(super) fn encrypt_at_least_as(&mut self, default: BucketEncryption) -> Result<(), Failure> {
        if self.settings.encryption == Encryption::Aes256 && default != BucketEncryption::Kms {
            self.request_sse_s3()?;
        }
        Ok(())
    }

    /// A warning if backups may be stored unencrypted.
    pub(super) fn encryption_warning(&self, default: Option<BucketEncryption>) -> Option<String> {
        let is_plain = self.settings.encryption == Encryption::BucketDefault
            && self.settings.age.is_none()
            && default == Some(BucketEncryption::Absent);
        is_plain.then(|| {
            "The bucket has no default encryption, so new backups may be stored unencrypted. Turn it on, or set \
             `encryption: aes256` if the server supports it."
                .to_owned()
        })
    }

    /// Sends `GetBucketEncryption`. `None` if it is denied or unsupported.
    pub(super) async fn default_encryption(&self) -> Option<BucketEncryption> {
        let response = self.send_signed(Method::GET, "?encryption=").await?;
        let body = response.into_body().bytes().await.ok()?;
        let body = str::from_utf8(&body).ok()?;
        [
            ("<SSEAlgorithm>aws:kms", BucketEncryption::Kms),
            ("<SSEAlgorithm>AES256", BucketEncryption::Aes256),
            ("<Code>ServerSideEncryptionConfigurationNotFound", BucketEncryption::Absent),
        ]
        .into_iter()
        .find_map(|(marker, encryption)| body.contains(marker).then_some(encryption))
    }

    /// Stores a small object without requesting encryption, and reads which one the bucket applied.
    async fn encryption_of_test_object(&self) -> Result<BucketEncryption, Failure> {
        let key = Key::from(format!("{}/{TEST_OBJECT}", self.folder));
        self.await_request("write to", self.store.put(&key, "quorate".into())).await?;
        let response = self.send_signed(Method::HEAD, &format!("/{key}")).await;
        self.await_request("delete from", self.store.delete(&key)).await.ok(); // The next test replaces it.
        let response = response.filter(|it| it.status().is_success()).ok_or_else(|| {
            Failure::new(ErrorKind::Unavailable, format!("cannot read {}/{TEST_OBJECT}", self.url))
        })?;
        Ok(match response.headers().get("x-amz-server-side-encryption") {
            None => BucketEncryption::Absent,
            Some(algorithm) if algorithm == "AES256" => BucketEncryption::Aes256,
            Some(_) => BucketEncryption::Kms,
        })
    }

    /// Sends a request whose answer `object_store` does not offer. `suffix` follows the bucket's URL.
    async fn send_signed(&self, method: Method, suffix: &str) -> Option<HttpResponse> {
        let url = format!("{}/{}{suffix}", self.endpoint, self.settings.bucket);
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.method_mut() = method;
        *request.uri_mut() = url.parse().ok()?;
        let credential = self.store.credentials().get_credential().await.ok()?;
        let signer = AwsAuthorizer::new(&credential, "s3", &self.settings.region);
        signer.try_authorize(&mut request, None).ok()?;
        self.http.execute(request).await.ok()
    }
}
