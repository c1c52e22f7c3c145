//! What API servers say of themselves at `/readyz`. Nothing here judges.

use serde::{Deserialize, Serialize};

use crate::{base::id::HostName, etcd::probe::reading::Reading};

/// Checks that are kept of one answer: a server has some forty.
const CHECKS_MAX: usize = 50;

/// What `/readyz?verbose` said.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readiness {
    /// The checks that fail; it is ready where there are none.
    pub failing: Vec<String>,
}

impl Readiness {
    /// From an answer that is no refusal. `status` is its line for people, as `503 Service Unavailable`:
    /// a balancer without any server behind it says nothing more.
    pub fn of(is_ok: bool, status: &str, body: &str) -> Self {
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

/// One way to an API server, and what was said there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// The control plane that was asked by itself; none where the kubeconfig's way was taken, behind which
    /// any of them may answer.
    pub host: Option<HostName>,
    /// Where, for people.
    pub url: String,
    /// What it says.
    pub ready: Reading<Readiness>,
    /// What it says where its etcd is left out; asked only where the first was no plain yes. A server whose
    /// etcd hangs takes four seconds for its no, and one that hangs itself never says any.
    pub without_etcd: Option<Reading<Readiness>>,
}

/// One look at the API servers of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// Every way that was tried.
    pub servers: Vec<Server>,
    /// Why none could be tried: a kubeconfig that cannot be used.
    pub unasked: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checks_that_fail_are_read_from_an_answer() {
        let body = "[+]ping ok\n[-]etcd failed: reason withheld\n[-]poststarthook/rbac/bootstrap-roles failed: \
                    reason withheld\nreadyz check failed\n";
        for (is_ok, body, failing) in [
            (true, "[+]ping ok\nreadyz check passed\n", vec![]),
            (false, body, vec!["etcd", "poststarthook/rbac/bootstrap-roles"]),
            (false, "<html>no server is available</html>", vec!["HTTP 503"]),
        ] {
            assert_eq!(Readiness::of(is_ok, "503", body).failing, failing);
        }
    }
}
