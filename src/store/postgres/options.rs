//! Settings of the Postgres backend, and their validation.

use std::{fmt, path::PathBuf, str::FromStr, time::Duration};

use tokio_postgres::{
    Config,
    config::{Host, SslMode, TargetSessionAttrs},
};

use super::{Error, error::describe_with_causes};

/// Where the database is and what it must guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub url: Url,
    /// Read for each new connection, so the password can be rotated without a restart.
    pub password_file: Option<PathBuf>,
    /// PEM certificates to trust instead of the system's: CAs, or the servers' own.
    pub ca_file: Option<PathBuf>,
    /// The SQL schema that holds this installation's tables.
    pub schema: String,
    pub durability: Durability,
    pub timing: LeaseTiming,
}

impl Options {
    /// The defaults: the schema `quorate` and a synchronous standby.
    pub fn new(url: Url) -> Self {
        let (password_file, ca_file, durability, timing) = Default::default();
        Self { url, password_file, ca_file, schema: "quorate".into(), durability, timing }
    }

    /// Checks everything that needs no I/O.
    pub fn validate(&self) -> Result<(), Error> {
        let Self { schema, timing, .. } = self;
        let is_plain = schema.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        if !is_plain || !(1..=63).contains(&schema.len()) || schema.starts_with("pg_") {
            return invalid_options_error(
                "`schema` must be 1 to 63 lowercase letters, digits or underscores, and must not start with pg_",
            );
        }
        if self.ca_file.is_some() && !self.url.uses_tls() {
            return invalid_options_error("`ca_file` is set, but the URL does not use TLS");
        }
        if self.ca_file.is_none() && self.url.uses_tls() && !self.url.verifies_name {
            return invalid_options_error(
                "sslmode=verify-ca needs `ca_file`, because public CAs sign for anyone",
            );
        }
        let times = [Duration::ZERO, timing.renew_every, timing.valid_for, timing.take_over_after];
        if !times.is_sorted_by(|a, b| a < b) {
            return invalid_options_error(
                "the lease's renewal interval, validity and takeover delay must increase in that order",
            );
        }
        Ok(())
    }
}

/// How the database protects commits against the loss of its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Durability {
    /// A standby flushes each commit before it is confirmed.
    #[default]
    Synchronous,
    /// There is one server and no failover.
    Single,
    /// The storage below the server is replicated.
    External,
}

impl Durability {
    pub const ALL: [Self; 3] = [Self::Synchronous, Self::Single, Self::External];

    /// The name in the configuration.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Lease intervals and timeouts. All replicas must use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTiming {
    pub renew_every: Duration,
    /// Counted from when the last successful renewal was sent.
    pub valid_for: Duration,
    /// How long a standby must see no renewal.
    pub take_over_after: Duration,
    /// How long runs wait after a takeover, so that the former holder's agents have stopped.
    pub run_delay: Duration,
    /// The timeout for connecting, and for a small statement.
    pub timeout: Duration,
}

impl Default for LeaseTiming {
    fn default() -> Self {
        Self {
            renew_every: Duration::from_secs(3),
            valid_for: Duration::from_secs(10),
            take_over_after: Duration::from_secs(15),
            run_delay: Duration::from_secs(20),
            timeout: Duration::from_secs(4),
        }
    }
}

/// A URL such as `postgres://quorate@db1,db2:5433/quorate`. It never contains a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    text: String,
    /// One configuration per host, because the driver would wait forever for a host that accepts and then hangs.
    pub(super) servers: Vec<Config>,
    /// False for `sslmode=verify-ca`.
    pub(super) verifies_name: bool,
}

impl Url {
    /// Each host name or socket directory, with its port.
    pub fn hosts(&self) -> Vec<(String, u16)> {
        self.servers.iter().map(host_and_port).collect()
    }

    /// Whether TCP connections use TLS. The certificate is then always verified.
    pub fn uses_tls(&self) -> bool {
        self.servers.iter().any(|server| server.get_ssl_mode() != SslMode::Disable)
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Url {
    type Err = Error;

    // Errors do not quote the URL, which may contain a password.
    fn from_str(text: &str) -> Result<Self, Error> {
        const URL_FORMAT_MESSAGE: &str =
            "the URL must have the form postgres://USER@HOST[:PORT][,HOST[:PORT]]/DATABASE";
        const PASSWORD_IN_URL_MESSAGE: &str =
            "the URL must not contain a password. Use `password_file`";
        if !text.starts_with("postgres://") && !text.starts_with("postgresql://") {
            return invalid_options_error(URL_FORMAT_MESSAGE);
        }
        let (base, query) = text.split_once('?').unwrap_or((text, ""));
        let mut mode = "verify-full";
        for pair in query.split_terminator('&') {
            match pair.split_once('=').unwrap_or_default() {
                ("sslmode", given @ ("disable" | "require" | "verify-ca" | "verify-full")) => {
                    mode = given;
                }
                ("sslmode", _) => {
                    return invalid_options_error(
                        "sslmode must be verify-full (the default), verify-ca or disable",
                    );
                }
                ("target_session_attrs", "read-write") => {}
                ("password", _) => return invalid_options_error(PASSWORD_IN_URL_MESSAGE),
                ("sslrootcert", _) => {
                    return invalid_options_error("use `ca_file` instead of sslrootcert");
                }
                _ => {
                    return invalid_options_error(
                        "the only supported URL parameters are sslmode and target_session_attrs=read-write",
                    );
                }
            }
        }
        let parsed: Config =
            base.parse().map_err(|error| Error::Invalid(describe_with_causes(&error)))?;
        if parsed.get_password().is_some() {
            return invalid_options_error(PASSWORD_IN_URL_MESSAGE);
        }
        let (Some(user), Some(database)) = (parsed.get_user(), parsed.get_dbname()) else {
            return invalid_options_error(URL_FORMAT_MESSAGE);
        };
        let hosts = parsed.get_hosts();
        if user.is_empty() || hosts.is_empty() || hosts.contains(&Host::Tcp(String::new())) {
            return invalid_options_error(URL_FORMAT_MESSAGE);
        }
        let ssl_mode = if mode == "disable" { SslMode::Disable } else { SslMode::Require };
        let servers = hosts.iter().zip(parsed.get_ports()).map(|(host, port)| {
            let mut server = Config::new();
            server.user(user).dbname(database).port(*port);
            server.target_session_attrs(TargetSessionAttrs::ReadWrite);
            server.keepalives_idle(Duration::from_secs(30));
            match host {
                Host::Tcp(name) => server.host(name).ssl_mode(ssl_mode),
                Host::Unix(path) => server.host_path(path).ssl_mode(SslMode::Disable),
            };
            server
        });
        Ok(Self {
            text: text.to_owned(),
            servers: servers.collect(),
            verifies_name: mode != "verify-ca",
        })
    }
}

pub(super) fn host_and_port(server: &Config) -> (String, u16) {
    let host = match &server.get_hosts()[0] {
        Host::Tcp(name) => name.clone(),
        Host::Unix(path) => path.display().to_string(),
    };
    (host, server.get_ports()[0])
}

fn invalid_options_error<T>(message: &str) -> Result<T, Error> {
    Err(Error::Invalid(message.to_owned()))
}
