//! `quorate check` on `etcd.backups.s3`.

use std::fs;

use crate::harness::run_quorate;

const CONFIG: &str = r#"clusters:
  - name: prod
    match: '{cluster="prod"}'
    hosts: {h1: {transport: local}}
    etcd:
      layout: hosts
      data_dir: /var/lib/etcd
      service: {systemd: etcd.service}
      members: [{name: m1, host: h1, client: "http://127.0.0.1:2379", peer: "http://127.0.0.1:2380"}]
      backups:
        s3: {endpoint: "http://127.0.0.1:9000", SETTINGS}
"#;

#[tokio::test]
async fn invalid_bucket_settings_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("quorate.yaml");
    fs::write(dir.path().join("empty"), "").unwrap();
    for (settings, error) in [
        ("bucket: b, credentials: ambient, prefix: /a/b/, encryption: {kms_key_id: alias/a}", None),
        ("bucket: b, credentials: ambient, keep: all", None),
        ("bucket: b, credentials: ambient, keep: al", Some("`al` is not a valid value")),
        ("bucket: b, credentials: ambient, keep: all, max_age: 30d", Some("no effect")),
        ("bucket: b, credentials: ambient, keep: {hourly: 24, weekly: 4}", None),
        ("bucket: b, credentials: ambient, keep: {}", Some("has no tier")),
        ("bucket: b, credentials: ambient, keep: {dayly: 7}", Some("`daily`")),
        (
            "bucket: b, credentials: ambient, age: {identity_file: absent, recipients: \
             [age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p]}",
            None,
        ),
        ("bucket: b, credentials: ambient, age: {recipients: []}", Some("no recipient")),
        (
            "bucket: b, credentials: ambient, age: {recipients: [age1x]}",
            Some("not an age recipient"),
        ),
        ("bucket: b", Some("`credentials`")),
        ("bucket: 's3://b', credentials: ambient", Some("not a valid name")),
        ("bucket: b, credentials: ambient, prefix: a/../b", Some("not a valid key prefix")),
        ("bucket: b, credentials: ambient, encryption: {kms_key_id: a b}", Some("not a KMS key")),
        (
            "bucket: b, credentials: {access_key_id_file: empty, secret_access_key_file: empty}",
            Some("the file is empty"),
        ),
    ] {
        fs::write(&file, CONFIG.replace("SETTINGS", settings)).unwrap();
        let checked = run_quorate(&["check", file.to_str().unwrap()], &[]).await;
        assert_eq!(checked.code == 0, error.is_none(), "{checked:?}");
        let output = checked.stdout + &checked.stderr;
        assert!(error.is_none_or(|error| output.contains(error)), "{output}");
    }
}
