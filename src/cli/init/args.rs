//! The arguments of `quorate init`. Those for etcd follow etcdctl.

use std::{
    env,
    fs::File,
    io::{self, Write as _},
    os::fd::AsRawFd as _,
    path::PathBuf,
    time::Duration,
};

use clap::Args;
use rustix::fs::{MemfdFlags, memfd_create};

use crate::cli::CliError;
use quorate_domain::{
    base::time::parse_duration,
    inventory::{Auth, Mode, Tls},
    rules::yaml::read::NamingConvention,
};
use quorate_targets::detect::EtcdConnectionSettings;

const ETCD_HEADING: &str = "etcd options";
const KUBERNETES_HEADING: &str = "Kubernetes options";
const SSH_HEADING: &str = "SSH options (any of these lets init log in to inspect the hosts)";

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The cluster's name. Defaults to the kubeconfig context, or `etcd`.
    #[arg(long, value_parser = parse_cluster_name)]
    pub(super) name: Option<String>,
    /// `observe` only reports. `propose` repairs after approval, and `auto` runs routine repairs unattended. etcd is backed
    /// up every hour in each mode.
    #[arg(long, default_value = "observe", value_parser = Mode::ALL.map(Mode::label))]
    pub(super) mode: String,
    /// The directory of the server's store. Defaults to `data` beside the configuration file.
    #[arg(long, value_name = "DIR", value_parser = absolute_path)]
    pub(super) store: Option<PathBuf>,
    /// The Prometheus server that monitors the cluster.
    #[arg(long, value_name = "URL")]
    pub(super) prometheus: Option<String>,
    /// The cluster's Alertmanager.
    #[arg(long, value_name = "URL")]
    pub(super) alertmanager: Option<String>,
    /// The timeout for inspecting a host. Kubernetes requests get at least 6s.
    #[arg(long, env = "ETCDCTL_COMMAND_TIMEOUT", default_value = "5s", value_name = "DURATION", value_parser = parse_duration)]
    pub(super) command_timeout: Duration,

    /// Client URLs, separated by commas. Without Kubernetes options, defaults to `$ETCDCTL_ENDPOINTS`.
    #[arg(long, value_name = "URLS", help_heading = ETCD_HEADING)]
    endpoints: Vec<String>,
    /// Use only etcd's API, even for members on this machine. This is the default for remote members without SSH options.
    #[arg(long, conflicts_with = "statefulset", help_heading = ETCD_HEADING)]
    pub(super) endpoints_only: bool,
    /// The CA certificate of etcd's servers.
    #[arg(long, env = "ETCDCTL_CACERT", value_name = "FILE", value_parser = readable_file_path, help_heading = ETCD_HEADING)]
    cacert: Option<PathBuf>,
    /// The client certificate.
    #[arg(long, env = "ETCDCTL_CERT", requires_all = ["key", "cacert"], value_name = "FILE", value_parser = readable_file_path, help_heading = ETCD_HEADING)]
    cert: Option<PathBuf>,
    /// The client certificate's private key.
    #[arg(long, env = "ETCDCTL_KEY", requires = "cert", value_name = "FILE", value_parser = readable_file_path, help_heading = ETCD_HEADING)]
    key: Option<PathBuf>,
    /// The etcd user, as `NAME` or `NAME:PASSWORD`.
    #[arg(long, env = "ETCDCTL_USER", hide_env_values = true, help_heading = ETCD_HEADING)]
    user: Option<String>,
    /// The user's password. It is never printed, so prefer --password-file.
    #[arg(long, env = "ETCDCTL_PASSWORD", hide_env_values = true, requires = "user", help_heading = ETCD_HEADING)]
    password: Option<String>,
    /// A file with the user's password, which the configuration will refer to.
    #[arg(long, requires = "user", value_name = "FILE", value_parser = readable_file_path, help_heading = ETCD_HEADING)]
    pub(super) password_file: Option<PathBuf>,
    /// The timeout of each request to etcd.
    #[arg(long, env = "ETCDCTL_DIAL_TIMEOUT", default_value = "2s", value_name = "DURATION", value_parser = parse_duration, help_heading = ETCD_HEADING)]
    dial_timeout: Duration,
    /// Accepted only to explain why it is not supported.
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "true")]
    insecure_skip_tls_verify: Option<bool>,

    /// The kubeconfig. With --context or --statefulset, defaults to `$KUBECONFIG`, then ~/.kube/config.
    #[arg(long, value_name = "FILE", value_parser = readable_file_path, help_heading = KUBERNETES_HEADING)]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig context. Defaults to the current one.
    #[arg(long, value_name = "NAME", help_heading = KUBERNETES_HEADING)]
    pub(super) context: Option<String>,
    #[arg(help = "Describe only this etcd StatefulSet")]
    #[arg(long, conflicts_with = "endpoints", value_name = "NAMESPACE/NAME", value_parser = parse_namespaced_name, help_heading = KUBERNETES_HEADING)]
    pub(super) statefulset: Option<(String, String)>,

    /// The SSH user. A user other than root runs the agent with `sudo -n`.
    #[arg(long, value_name = "USER", help_heading = SSH_HEADING)]
    pub(super) ssh_user: Option<String>,
    /// The SSH private key.
    #[arg(long, value_name = "FILE", value_parser = readable_file_path, help_heading = SSH_HEADING)]
    pub(super) ssh_key: Option<PathBuf>,
    /// The known hosts file. Hosts with unknown keys are refused.
    #[arg(long, value_name = "FILE", value_parser = readable_file_path, help_heading = SSH_HEADING)]
    pub(super) ssh_known_hosts: Option<PathBuf>,
    /// An SSH configuration file to use instead of your own.
    #[arg(long, value_name = "FILE", value_parser = readable_file_path, help_heading = SSH_HEADING)]
    pub(super) ssh_config: Option<PathBuf>,
}

impl InitArgs {
    pub(super) fn has_ssh(&self) -> bool {
        let files = [&self.ssh_key, &self.ssh_known_hosts, &self.ssh_config];
        self.ssh_user.is_some() || files.into_iter().any(Option::is_some)
    }

    fn has_kubernetes(&self) -> bool {
        self.kubeconfig.is_some() || self.context.is_some() || self.statefulset.is_some()
    }

    pub(super) fn kubeconfig(&self) -> Result<Option<PathBuf>, CliError> {
        if self.kubeconfig.is_some() || !self.has_kubernetes() {
            return Ok(self.kubeconfig.clone());
        }
        let home = || format!("{}/.kube/config", env::var("HOME").unwrap_or_default());
        let file = env::var("KUBECONFIG").ok().filter(|it| !it.is_empty()).unwrap_or_else(home);
        readable_file_path(&file).map(Some).map_err(|error| {
            CliError::Usage(format!(
                "Cannot read {file}: {error}. Pass one file with --kubeconfig."
            ))
        })
    }

    pub(super) fn tls(&self) -> Option<Tls> {
        let (cert_file, key_file) = (self.cert.clone(), self.key.clone());
        Some(Tls { ca_file: self.cacert.clone()?, cert_file, key_file })
    }

    /// The user and any inline password. As in etcdctl, the name may contain a colon if `--password` is set.
    pub(super) fn etcd_credentials(&self) -> Option<(&str, Option<&str>)> {
        let user = self.user.as_deref().filter(|user| !user.is_empty())?;
        Some(match (self.password.as_deref().filter(|it| !it.is_empty()), user.split_once(':')) {
            (None, Some((name, password))) => (name, Some(password)),
            (password, _) => (user, password),
        })
    }

    /// The connection to etcd. An inline password is readable for as long as the returned in-memory file is open.
    pub(super) fn etcd_connection(
        &self,
    ) -> Result<(EtcdConnectionSettings, Option<File>), CliError> {
        if self.insecure_skip_tls_verify == Some(true) {
            let text = "quorate always verifies etcd's certificate. Pass its CA with --cacert.";
            return Err(CliError::Usage(text.into()));
        }
        let mut memory = None;
        let password_file = match (self.etcd_credentials(), &self.password_file) {
            (Some((_, Some(password))), None) => {
                let file =
                    in_memory_file(password).map_err(|error| CliError::No(error.to_string()))?;
                Some(format!("/proc/self/fd/{}", memory.insert(file).as_raw_fd()).into())
            }
            (Some(_), None) => {
                return Err(CliError::Usage("--user needs --password-file or --password.".into()));
            }
            (_, file) => file.clone(),
        };
        let auth = self.etcd_credentials().zip(password_file);
        let auth =
            auth.map(|((name, _), file)| Auth { username: name.into(), password_file: file });
        let (urls, timeout) = (self.endpoint_urls()?, self.dial_timeout);
        Ok((EtcdConnectionSettings { urls, tls: self.tls(), auth, timeout }, memory))
    }

    fn endpoint_urls(&self) -> Result<Vec<String>, CliError> {
        // Take endpoints from the environment only without a kubeconfig. The variable may be left over from work on
        // another cluster.
        let list = if self.endpoints.is_empty() && !self.has_kubernetes() {
            env::var("ETCDCTL_ENDPOINTS").unwrap_or_default()
        } else {
            self.endpoints.join(",")
        };
        let given: Vec<&str> = list.split([',', ' ']).filter(|one| !one.is_empty()).collect();
        if given.is_empty() && self.endpoints_only {
            return Err(CliError::Usage("--endpoints-only needs --endpoints URLS.".into()));
        }
        if given.is_empty() && !self.has_kubernetes() {
            let text = "Specify the cluster with --endpoints URLS or --kubeconfig FILE.";
            return Err(CliError::Usage(text.into()));
        }
        let scheme = if self.cacert.is_some() { "https" } else { "http" };
        let parsed = given.into_iter().map(|endpoint| {
            endpoint_url(endpoint, scheme).ok_or_else(|| {
                CliError::Usage(if endpoint.contains('@') {
                    "An endpoint cannot contain credentials. Pass them with --user.".into()
                } else {
                    format!("{endpoint:?} is not an etcd endpoint. Use a URL such as https://10.0.0.1:2379.")
                })
            })
        });
        parsed.collect()
    }
}

/// Adds the default scheme and etcd's default port where they are missing.
fn endpoint_url(endpoint: &str, default_scheme: &str) -> Option<String> {
    let (scheme, rest) = endpoint.split_once("://").unwrap_or((default_scheme, endpoint));
    let scheme = scheme.to_ascii_lowercase();
    // With a scheme that has no default port, the parser keeps an explicit 80 or 443.
    let url = reqwest::Url::parse(&format!("etcd://{}", rest.trim_end_matches('/'))).ok()?;
    let (host, port) = (url.host_str()?, url.port().unwrap_or(2379));
    let is_bare = url.path().is_empty() && !rest.contains(['@', '?', '#']);
    (is_bare && matches!(&*scheme, "http" | "https")).then(|| format!("{scheme}://{host}:{port}"))
}

fn in_memory_file(text: &str) -> io::Result<File> {
    let mut file = File::from(memfd_create("password", MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    Ok(file)
}

/// The output can be saved anywhere, so its paths are absolute.
fn absolute_path(path: &str) -> io::Result<PathBuf> {
    std::path::absolute(path)
}

fn readable_file_path(path: &str) -> io::Result<PathBuf> {
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    File::open(path)?;
    absolute_path(path)
}

fn parse_cluster_name(name: &str) -> Result<String, &'static str> {
    let rule = "use up to 63 characters from a-z, 0-9 and `-`, starting with a letter";
    NamingConvention::Kebab.fits(name).then(|| name.to_owned()).ok_or(rule)
}

fn parse_namespaced_name(text: &str) -> Result<(String, String), &'static str> {
    let (namespace, name) = text.split_once('/').ok_or("expected NAMESPACE/NAME")?;
    Ok((namespace.to_owned(), name.to_owned()))
}
