//! The certificate that the server issues itself, and tokens in plain HTTP. The lab tests clients beyond loopback.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use quorate::{
    config, domain::base::time::Time, http::server::self_signed::SelfSigned, sim::FakeTarget,
};
use reqwest::Method;

use crate::harness::{TestApp, cluster_entry_yaml, run_quorate, send};

const CONFIG: &str = "
store: {embedded: {path: data}}
tls: {self_signed: {dir: tls, names: [quorate.test]}}
clusters: [c1.yaml]
";

fn days_ago(days: u64) -> Time {
    Time(jiff::Timestamp::now().as_millisecond()).before(Duration::from_hours(24 * days))
}

fn self_signed(dir: &Path) -> SelfSigned {
    SelfSigned { dir: dir.into(), names: vec!["quorate.test".into()] }
}

#[tokio::test]
async fn certificate_is_renewed_under_the_same_ca() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("quorate.yaml"), CONFIG).unwrap();
    fs::write(folder.path().join("c1.yaml"), cluster_entry_yaml("c1")).unwrap();
    let (own, saved) = (self_signed(&folder.path().join("tls")), folder.path().join("saved.crt"));
    own.issue_if_due(days_ago(400)).unwrap();
    fs::copy(own.dir.join("ca.crt"), &saved).unwrap();
    let target = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1");
    let app = TestApp::start_from_folder(folder, days_ago(0), target).await;
    let url = app.url.replace("http:", "https:");
    let over_tls = ["clusters", "--server", &url, "--ca-file", saved.to_str().unwrap()];
    let listed = run_quorate(&over_tls, &[]).await;
    assert_eq!(listed.code, 0, "the expired certificate is renewed at startup: {listed:?}");
    assert_eq!(app.cli(&["clusters"]).await.code, 0, "loopback needs no TLS");

    let read = || fs::read(own.files().cert).unwrap();
    let issued = read();
    assert_eq!(app.reload().await.code, 200);
    assert_eq!(read(), issued, "browsers would warn again");
    for file in ["ca.key", "server.pem"] {
        assert_eq!(fs::metadata(own.dir.join(file)).unwrap().permissions().mode() & 0o777, 0o600);
    }

    own.issue_if_due(days_ago(400)).unwrap();
    let renewed = async { while run_quorate(&over_tls, &[]).await.code != 0 {} };
    tokio::time::timeout(Duration::from_mins(1), renewed).await.expect("a running server renews");
    app.stop().await;
}

#[test]
fn certificate_is_issued_only_when_due() {
    let folder = tempfile::tempdir().unwrap();
    let mut own = self_signed(folder.path());
    let issues = |own: &SelfSigned, days| {
        let before = fs::read(own.files().cert).ok();
        own.issue_if_due(days_ago(days)).unwrap();
        fs::read(own.files().cert).ok() != before
    };
    assert_eq!([250, 10, 0].map(|days| issues(&own, days)), [true, false, true]);
    own.names.push("192.0.2.1".into());
    assert!(issues(&own, 0));

    fs::write(own.dir.join("ca.key"), "damaged").unwrap();
    let error = own.issue_if_due(days_ago(400)).unwrap_err().to_string();
    assert!(error.contains("ca.key") && error.contains("Delete the file"), "{error}");
}

#[test]
fn bad_settings_are_refused() {
    for (tls, expected) in [
        ("{self_signed: {names: [a]}}", "`dir`"),
        ("{self_signed: {dir: a, names: ['a:9912']}}", "neither a DNS name"),
        ("{self_signed: {dir: a}, cert_file: a}", "cert_file"),
    ] {
        let loaded = config::load("quorate.yaml", &format!("tls: {tls}"), Path::new("/nowhere"));
        let is_named = loaded.found.iter().any(|one| one.message.contains(expected));
        assert!(loaded.config.is_none() && is_named, "{loaded:?}");
    }
}

#[tokio::test]
async fn login_form_is_shown_only_where_it_can_succeed() {
    let external = Some("http://allowed.test".to_owned());
    let app = TestApp::start_with_config(|config| config.external_url = external).await;
    for (host, header, has_form) in [
        ("localhost:9912", None, true),
        ("allowed.test", None, true),
        ("node.test:9912", None, false),
        ("node.test", Some(("x-forwarded-proto", "http")), false),
        ("node.test", Some(("x-forwarded-proto", "https")), true),
        ("node.test", Some(("sec-fetch-mode", "navigate")), true),
    ] {
        let mut request = app.request(Method::GET, "/ui/login").header("host", host);
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        let page = send(request).await.text;
        assert_eq!(page.contains("name=\"token\""), has_form, "{host} {header:?}");
        assert_eq!(page.contains("not encrypted"), !has_form, "{host} {header:?}");
    }
    app.stop().await;
}
