//! The raw results of probing API servers at `/readyz`.

use serde::{Deserialize, Serialize};

use crate::{base::id::HostName, etcd::probe::reading::Reading};

/// The maximum number of failing checks kept per response. A server has about forty checks.
const CHECKS_MAX: usize = 50;

/// A parsed response from `/readyz?verbose`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readiness {
    /// The names of the failing checks. Empty if the server is ready.
    pub failing: Vec<String>,
}

impl Readiness {
    /// Parses a response that is not an authentication failure. If the body names no failing check, as from a load
    /// balancer without backends, `status` (such as `503 Service Unavailable`) is reported instead.
    pub fn from_response(is_ok: bool, status: &str, body: &str) -> Self {
        if is_ok {
            return Self { failing: Vec::new() };
        }
        let lines = body.lines().filter_map(|line| line.strip_prefix("[-]"));
        let names = lines.map(|line| line.split(" failed").next().unwrap_or(line).to_owned());
        let mut failing: Vec<String> = names.take(CHECKS_MAX).collect();
        if failing.is_empty() {
            failing.push(format!("HTTP {status}"));
        }
        Self { failing }
    }
}

/// The probe results for one API server endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiServerProbe {
    /// The control plane host, if it was probed directly. `None` for the kubeconfig's address, which may lead to any
    /// API server.
    pub host: Option<HostName>,
    /// The endpoint's URL, for display.
    pub url: String,
    /// The result of `/readyz`.
    pub ready: Reading<Readiness>,
    /// The result of `/readyz` with the etcd checks excluded, requested only if `ready` is slow. A server whose etcd
    /// hangs takes four seconds to report the failure, while a server that hangs itself never responds.
    pub without_etcd: Option<Reading<Readiness>>,
}

/// The results of one probe of a cluster's API servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiServerEvidence {
    /// Every endpoint that was probed.
    pub servers: Vec<ApiServerProbe>,
    /// Why no endpoint could be probed, such as an unusable kubeconfig.
    pub probe_error: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_failing_readyz_checks() {
        let body = "[+]ping ok\n[-]etcd failed: reason withheld\n[-]poststarthook/rbac/bootstrap-roles failed: \
                    reason withheld\nreadyz check failed\n";
        for (is_ok, body, failing) in [
            (true, "[+]ping ok\nreadyz check passed\n", vec![]),
            (false, body, vec!["etcd", "poststarthook/rbac/bootstrap-roles"]),
            (false, "<html>no server is available</html>", vec!["HTTP 503"]),
        ] {
            assert_eq!(Readiness::from_response(is_ok, "503", body).failing, failing);
        }
    }
}
