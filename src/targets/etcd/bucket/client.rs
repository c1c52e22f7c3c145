//! Connects to a cluster's bucket.

use std::{path::Path, sync::Arc, time::Duration};

use object_store::{
    ClientOptions, MultipartUpload, ObjectStoreExt as _, RetryConfig, StaticCredentialProvider,
    aws::{AmazonS3, AmazonS3Builder, AwsCredential, AwsCredentialProvider, Checksum},
    client::{HttpClient, HttpConnector},
    path::Path as Key,
};
use reqwest::{Method, Url};

use super::errors;
use crate::net::{
    http::{self, TrustedCas},
    tls_files,
};
use quorate_domain::{
    base::{id::RunId, secret::SecretFormat, text},
    inventory::{
        Cluster, Tls,
        s3::{Credentials, Encryption, S3},
    },
    rules::action::{ErrorKind, Failure},
};

/// The time limit of one request with its retries, and of a pause in a download.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(2);
const RETRIES: usize = 4;

/// One cluster's folder in its bucket.
pub(super) struct Bucket<'c> {
    pub(super) store: AmazonS3,
    pub(super) settings: &'c S3,
    pub(super) folder: Key,
    /// The folder as an `s3://` URL.
    pub(super) url: String,
    /// The server's URL, without a trailing slash.
    pub(super) endpoint: String,
    /// The client behind `store`, for requests that `store` does not offer.
    pub(super) http: HttpClient,
    /// What `store` was built from.
    builder: AmazonS3Builder,
    requests_sse_s3: bool,
}

/// What follows the run's ID in the name of a snapshot.
pub(super) const fn snapshot_extension(is_encrypted: bool) -> &'static str {
    if is_encrypted { "db.zst.age" } else { "db" }
}

fn cluster_folder_key(cluster: &Cluster, settings: &S3) -> Key {
    Key::from(format!("{}/{}", settings.prefix, cluster.name))
}

/// The `s3://` URL of a cluster's backups, if it has a bucket.
pub(crate) fn folder_url(cluster: &Cluster) -> Option<String> {
    let settings = cluster.etcd.backups.s3.as_deref()?;
    Some(format!("s3://{}/{}", settings.bucket, cluster_folder_key(cluster, settings)))
}

impl<'c> Bucket<'c> {
    /// Reads the credential files. Sends no request.
    pub(super) async fn for_cluster(cluster: &'c Cluster) -> Result<Self, Failure> {
        let configured = cluster.etcd.backups.s3.as_deref().zip(folder_url(cluster));
        let (settings, url) = configured.ok_or_else(|| {
            invalid_config_failure(format!("{} has no bucket. Set `etcd.backups.s3`", cluster.name))
        })?;
        let endpoint = settings.endpoint.clone().unwrap_or_else(|| amazon_endpoint(settings));
        let endpoint = endpoint.trim_end_matches('/').to_owned();
        let connector =
            BucketHttpConnector::for_endpoint(&endpoint, settings.ca_file.as_deref()).await?;
        let http = HttpClient::new(connector.0.clone());
        // Always set a credential provider. Without one, object_store would query the instance metadata service.
        let builder = configure(AmazonS3Builder::new(), settings)
            .with_credentials(credentials(settings).await?)
            .with_http_connector(connector)
            .with_endpoint(&endpoint)
            .with_checksum_algorithm(Checksum::SHA256)
            .with_disable_bulk_delete(true);
        let builder = match &settings.encryption {
            // Whether to request SSE-S3 depends on the bucket. See `choose_encryption`.
            Encryption::BucketDefault | Encryption::Aes256 => builder,
            Encryption::Kms(id) => builder.with_sse_kms_encryption(id),
        };
        let store = build_store(builder.clone(), &url)?;
        Ok(Self {
            store,
            settings,
            folder: cluster_folder_key(cluster, settings),
            url,
            endpoint,
            http,
            builder,
            requests_sse_s3: false,
        })
    }

    /// Makes later uploads request SSE-S3.
    pub(super) fn request_sse_s3(&mut self) -> Result<(), Failure> {
        let key = "aws_server_side_encryption".parse().expect("a documented key");
        self.store = build_store(self.builder.clone().with_config(key, "AES256"), &self.url)?;
        self.requests_sse_s3 = true;
        Ok(())
    }

    pub(super) fn snapshot_key(&self, run: RunId, is_encrypted: bool) -> Key {
        Key::from(format!("{}/{run}.{}", self.folder, snapshot_extension(is_encrypted)))
    }

    pub(super) fn manifest_key(&self, run: RunId) -> Key {
        Key::from(format!("{}/{run}.json", self.folder))
    }

    pub(super) fn snapshot_url(&self, run: RunId, is_encrypted: bool) -> String {
        format!("{}/{run}.{}", self.url, snapshot_extension(is_encrypted))
    }

    /// Starts the multipart upload of a run's snapshot.
    pub(super) async fn start_upload(
        &self,
        run: RunId,
    ) -> Result<Box<dyn MultipartUpload>, Failure> {
        let key = self.snapshot_key(run, self.settings.age.is_some());
        self.await_request("write to", self.store.put_multipart(&key)).await.map_err(|mut failure| {
            // A server without SSE-S3 answers 400 or 501, and a policy that requires SSE-KMS answers 403.
            let is_refusal = matches!(failure.kind, ErrorKind::Invalid | ErrorKind::Denied);
            if is_refusal && self.requests_sse_s3 {
                failure.message.push_str(
                    ". Uploads request SSE-S3, which MinIO refuses unless it has a KMS. Encrypt them with `age` instead, or \
                     set `encryption: bucket_default` to request no encryption",
                );
            } else if failure.kind == ErrorKind::Denied {
                failure.message.push_str(". A KMS key needs `kms:GenerateDataKey` and `kms:Decrypt`");
            }
            failure
        })
    }

    /// Awaits a request within the time limit. `verb` names the operation in the error message.
    pub(super) async fn await_request<T>(
        &self,
        verb: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Failure> {
        with_request_timeout(format!("{verb} {}", self.url), request).await
    }

    /// Like [`Self::await_request`], but the error names the object that is read.
    pub(super) async fn await_object_read<T>(
        &self,
        key: &Key,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Failure> {
        with_request_timeout(format!("read s3://{}/{key}", self.settings.bucket), request).await
    }
}

fn build_store(builder: AmazonS3Builder, url: &str) -> Result<AmazonS3, Failure> {
    builder.build().map_err(|error| invalid_config_failure(format!("{url}: {error}")))
}

async fn with_request_timeout<T>(
    operation: String,
    request: impl Future<Output = object_store::Result<T>>,
) -> Result<T, Failure> {
    let (kind, cause) = match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) => errors::describe(&error),
        Err(_) => {
            (ErrorKind::Timeout, format!("no response in {}", text::duration(REQUEST_TIMEOUT)))
        }
    };
    Err(Failure::new(kind, format!("cannot {operation}: {cause}")))
}

fn amazon_endpoint(settings: &S3) -> String {
    format!("https://s3.{}.amazonaws.com", settings.region)
}

fn configure(builder: AmazonS3Builder, settings: &S3) -> AmazonS3Builder {
    let retry = RetryConfig { max_retries: RETRIES, ..RetryConfig::default() };
    builder.with_bucket_name(&settings.bucket).with_region(&settings.region).with_retry(retry)
}

async fn credentials(settings: &S3) -> Result<AwsCredentialProvider, Failure> {
    match &settings.credentials {
        Credentials::Files { access_key_id, secret_access_key } => {
            let key_id = read_key(access_key_id).await?;
            let secret_key = read_key(secret_access_key).await?;
            let key = AwsCredential { key_id, secret_key, token: None };
            Ok(Arc::new(StaticCredentialProvider::new(key)))
        }
        // Build a temporary client from the `AWS_*` environment variables and keep only its credentials, so that those
        // variables cannot redirect the backups.
        Credentials::Ambient => {
            let connector =
                BucketHttpConnector::for_endpoint(&amazon_endpoint(settings), None).await?;
            let builder = configure(AmazonS3Builder::from_env(), settings);
            let store = builder.with_http_connector(connector).build();
            let store = store.map_err(|error| {
                invalid_config_failure(format!("invalid AWS variables: {error}"))
            })?;
            Ok(store.credentials().clone())
        }
    }
}

async fn read_key(path: &Path) -> Result<String, Failure> {
    let key = tls_files::read_secret(path, SecretFormat::Tokens)
        .await
        .map_err(|error| invalid_config_failure(error.to_string()))?;
    if !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid_config_failure(format!(
            "{} must contain one key and nothing else",
            path.display()
        )));
    }
    Ok(key)
}

fn invalid_config_failure(message: String) -> Failure {
    Failure::new(ErrorKind::Invalid, message)
}

/// Supplies quorate's own HTTP client, which caches CAs and follows no redirects.
#[derive(Debug)]
struct BucketHttpConnector(reqwest::Client);

impl BucketHttpConnector {
    async fn for_endpoint(endpoint: &str, ca_file: Option<&Path>) -> Result<Self, Failure> {
        let url = Url::parse(endpoint)
            .map_err(|error| invalid_config_failure(format!("{endpoint}: {error}")))?;
        let tls = ca_file.map(|ca| Tls { ca_file: ca.to_owned(), cert_file: None, key_file: None });
        let client = match &tls {
            Some(tls) => http::client(TrustedCas::Files(tls), REQUEST_TIMEOUT).await,
            None => http::external_service_client(&url, REQUEST_TIMEOUT).await,
        };
        let client = client.map_err(|error| error.to_failure("setting up TLS for the bucket"))?;
        Ok(Self(client.request(Method::GET, url).build_split().0))
    }
}

impl HttpConnector for BucketHttpConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}
