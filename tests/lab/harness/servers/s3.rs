//! An S3 server (`weed` or `minio`) on loopback, with one bucket and one access key.

use std::{fs, os::unix::fs::PermissionsExt as _, process::Command};

use regex::Regex;
use serde_json::{Value, json};

use crate::harness::{Certs, Daemon, GENEROUS_TIMEOUT, LabTools, TestDir, eventually, free_ports};

const SERVICES: [&str; 4] = ["s3", "master", "volume", "filer"];

#[derive(Debug)]
pub(crate) struct LabS3Server {
    pub(crate) daemon: Daemon,
    port: u16,
    certs: Certs,
    dir: TestDir,
}

impl LabS3Server {
    pub(crate) const KEY_ID: &str = "lab-access-key-id";
    pub(crate) const SECRET: &str = "lab-secret-access-key";

    /// Starts the server, and waits until its bucket accepts writes.
    #[track_caller]
    pub(crate) fn start() -> Self {
        let (dir, port) = (TestDir::new("s3"), free_ports(9));
        let key = json!({"accessKey": Self::KEY_ID, "secretKey": Self::SECRET});
        let provider = json!({"type": "local", "enableOnDemandCreate": true});
        let kms = json!({"default_provider": "lab", "providers": {"lab": provider}});
        let users = json!({"identities": [{"name": "lab", "credentials": [key], "actions": ["Admin"]}], "kms": kms});
        fs::write(dir.join("users.json"), users.to_string()).unwrap();
        let flags = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
            -master.volumeSizeLimitMB=1024 -volume.max=100 -filer.localSocket=filer.sock -s3 -s3.config=users.json \
            -s3.localSocket=s3.sock -s3.port.iceberg=0";
        let mut argv = vec![LabTools::path("WEED").display().to_string(), "-logtostderr".into()];
        argv.extend(flags.split(' ').map(str::to_owned));
        for (service, port) in SERVICES.into_iter().zip(port..) {
            argv.extend([
                format!("-{service}.port={port}"),
                format!("-{service}.port.grpc={}", port + 4),
            ]);
        }
        let certs = Certs::write(&dir.join("certs"), &[[127, 0, 0, 1].into()], None);
        argv.extend([
            format!("-s3.port.https={}", port + 8),
            format!("-s3.cert.file={}", certs.file("server", "crt").display()),
            format!("-s3.key.file={}", certs.file("server", "key").display()),
        ]);
        let mut daemon = Daemon::new(argv, dir.path(), &dir.join("log"));
        daemon.set_env("WEED_S3_SSE_KEY", "lab-encryption-key");
        Self { daemon, port, certs, dir }.with_bucket()
    }

    /// Starts `MinIO` with its defaults, or with a KMS. It has no HTTPS port.
    #[track_caller]
    pub(crate) fn start_minio(has_kms: bool) -> Self {
        let (dir, port) = (TestDir::new("minio"), free_ports(9));
        let command = format!(
            "{} server --address=127.0.0.1:{port} --certs-dir=none data",
            LabTools::path("MINIO").display()
        );
        let argv = command.split(' ').map(str::to_owned).collect();
        let mut daemon = Daemon::new(argv, dir.path(), &dir.join("log"));
        daemon.set_env("MINIO_UPDATE", "off");
        daemon.set_env("MINIO_BROWSER", "off");
        daemon.set_env("MINIO_ROOT_USER", Self::KEY_ID);
        daemon.set_env("MINIO_ROOT_PASSWORD", Self::SECRET);
        if has_kms {
            daemon.set_env("MINIO_KMS_SECRET_KEY", &format!("lab:{}=", "A".repeat(43)));
        }
        let certs = Certs::write(&dir.join("certs"), &[[127, 0, 0, 1].into()], None);
        Self { daemon, port, certs, dir }.with_bucket()
    }

    #[track_caller]
    fn with_bucket(mut self) -> Self {
        for (name, text) in [("id", Self::KEY_ID), ("secret", Self::SECRET)] {
            fs::write(self.dir.join(name), format!("{text}\n")).unwrap();
            fs::set_permissions(self.dir.join(name), fs::Permissions::from_mode(0o600)).unwrap();
        }
        self.daemon.start();
        eventually(GENEROUS_TIMEOUT, "the bucket is created", || {
            self.curl("", &["-XPUT"]).is_some()
        });
        eventually(GENEROUS_TIMEOUT, "the bucket accepts writes", || {
            self.curl("/ready", &["-XPUT", "-dready"]).is_some()
        });
        self
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The value of `etcd.backups.s3`.
    pub(crate) fn settings(&self) -> Value {
        let credentials = json!({"access_key_id_file": self.dir.join("id"), "secret_access_key_file": self.dir.join("secret")});
        json!({"endpoint": self.url(), "bucket": "backups", "prefix": "etcd", "credentials": credentials})
    }

    /// The settings for the HTTPS port.
    pub(crate) fn tls_settings(&self) -> Value {
        let mut settings = self.settings();
        settings["endpoint"] = json!(format!("https://127.0.0.1:{}", self.port + 8));
        settings["ca_file"] = json!(self.certs.ca());
        settings
    }

    /// The keys under the prefix, sorted.
    pub(crate) fn keys(&self) -> Vec<String> {
        let listing = String::from_utf8(self.curl("", &[]).unwrap()).unwrap();
        let key = Regex::new("<Key>(etcd/[^<]*[^/])</Key>").unwrap();
        key.captures_iter(&listing).map(|found| found[1].to_owned()).collect()
    }

    /// An object's response headers, in lowercase.
    pub(crate) fn headers(&self, key: &str) -> String {
        String::from_utf8(self.curl(&format!("/{key}"), &["--head"]).unwrap())
            .unwrap()
            .to_lowercase()
    }

    pub(crate) fn get(&self, key: &str) -> Vec<u8> {
        self.curl(&format!("/{key}"), &[]).unwrap()
    }

    pub(crate) fn put(&self, key: &str, content: &[u8]) {
        let file = self.dir.join("upload");
        fs::write(&file, content).unwrap();
        self.curl(&format!("/{key}"), &["--upload-file", file.to_str().unwrap()]).unwrap();
    }

    /// Replaces the bucket's policy with one that denies these actions on a key, which may be `*`.
    pub(crate) fn deny(&self, actions: &[&str], key: &str) {
        let objects = [format!("arn:aws:s3:::backups/{key}")];
        let rule =
            json!({"Effect": "Deny", "Principal": "*", "Action": actions, "Resource": objects});
        self.put_bucket_setting(
            "policy",
            &json!({"Version": "2012-10-17", "Statement": [rule]}).to_string(),
        );
    }

    /// Makes SSE-KMS the bucket's default.
    pub(crate) fn encrypt_with_kms(&self) {
        self.put_bucket_setting(
            "encryption",
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
             <SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>alias/etcd</KMSMasterKeyID>\
             </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
        );
    }

    fn put_bucket_setting(&self, setting: &str, body: &str) {
        let args = ["-XPUT", "-H", "content-type: text/plain", "-d", body];
        self.curl(&format!("?{setting}="), &args).unwrap();
    }

    /// A signed request from a client that is independent of quorate's.
    fn curl(&self, path: &str, args: &[&str]) -> Option<Vec<u8>> {
        let output = Command::new("curl")
            .args(["--silent", "--fail", "--max-time", "60", "--noproxy", "*"])
            .args([
                "--aws-sigv4",
                "aws:amz:us-east-1:s3",
                "-H",
                "x-amz-content-sha256: UNSIGNED-PAYLOAD",
            ])
            .args(["--user", &format!("{}:{}", Self::KEY_ID, Self::SECRET)])
            .args(args)
            .arg(format!("{}/backups{path}", self.url()))
            .output()
            .unwrap();
        output.status.success().then_some(output.stdout)
    }
}

/// Removes the server's gRPC sockets, which it always creates in `/tmp` instead of the test's directory.
impl Drop for LabS3Server {
    fn drop(&mut self) {
        for (service, port) in SERVICES.into_iter().zip(self.port + 4..) {
            fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{port}.sock")).ok();
        }
    }
}
