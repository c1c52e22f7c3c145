//! `host.protection` reports whether quorate or its database runs on a host, which must then stay up.
//!
//! It runs in the server, because the host may be dead.

use std::{net::IpAddr, sync::OnceLock, time::Duration};

use futures::future::{join, join_all};
use tokio::time::timeout;

use crate::{
    dispatch::action::{Action, ActionContext, required_arg},
    host::{identity::own_boot_id, remote},
    net::dns,
};
use quorate_domain::{
    base::id::HostName,
    inventory::Cluster,
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, ErrorKind, Failure, Role},
        expr::{Type, Value},
    },
};

/// The timeout for reaching the host's agent, and for resolving names.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
const RUNS_SERVER: &str = "quorate runs on it";
const RUNS_DATABASE: &str = "quorate's database runs on it";

/// The names or addresses of the PostgreSQL store's servers.
static DATABASE_HOSTS: OnceLock<Vec<String>> = OnceLock::new();

/// Protects the machines of the PostgreSQL store from reboots and power-offs. Only the first call has an effect,
/// because changing the store needs a restart.
pub fn set_database_hosts(hosts: impl IntoIterator<Item = String>) {
    // A Unix socket is on this machine, which is protected anyway.
    drop(DATABASE_HOSTS.set(hosts.into_iter().filter(|host| !host.starts_with('/')).collect()));
}

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "host.protection",
        "Reports whether quorate or its database runs on a host. Such a host is never switched off or \
         rebooted. The host need not answer.",
    )
    .with_args(vec![required_arg("host", ArgType::Host, "The host.")])
    .with_output(Type::record([("reason", Type::Str), ("own_boot_id", Type::Str)]))
    .with_role(Role::ReadProtection);
    Action::new(spec, read_protection)
}

async fn read_protection(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let reason = find_reason(on.cluster, on.host()?).await?;
    let own_boot = own_boot_id().map_or_default(|id| id.to_string());
    let reason = reason.map(|reason| ("reason", Value::str(reason)));
    let fields = reason.into_iter().chain([("own_boot_id", Value::str(own_boot))]);
    Ok(CallSuccess::new(fields, false))
}

/// Why the host must stay up. Fails if DNS does not answer, because the host could then be any machine.
async fn find_reason(cluster: &Cluster, host: &HostName) -> Result<Option<&'static str>, Failure> {
    if remote::remote_transport(cluster, host).is_none() {
        return Ok(Some(RUNS_SERVER));
    }
    let address = cluster.hosts.get(host).and_then(|host| host.address.as_deref());
    let database = DATABASE_HOSTS.get().map_or_default(Vec::as_slice);
    let by_address = async {
        match address {
            Some(address) => reason_by_address(address, &remote::all_addresses(), database).await,
            None => None,
        }
    };
    let (by_address, _) = join(
        timeout(LOOKUP_TIMEOUT, by_address),
        timeout(LOOKUP_TIMEOUT, remote::connect(cluster, host)),
    )
    .await;
    // If the agent does not answer now, this is the machine of its last connection.
    let machine = remote::machine_identity(cluster, host);
    if machine.is_some_and(|machine| Some(machine.boot) == own_boot_id()) {
        return Ok(Some(RUNS_SERVER));
    }
    by_address.map_err(|_| {
        let message = format!(
            "cannot tell whether quorate or its database runs on {host}, because a DNS lookup timed out. Check the \
             resolver, or use IP addresses for the host and the database"
        );
        Failure::new(ErrorKind::Timeout, message)
    })
}

/// Compares a host's address with this machine's addresses and with the database's hosts.
async fn reason_by_address(
    address: &str,
    own: &[IpAddr],
    database: &[String],
) -> Option<&'static str> {
    if database.iter().any(|name| name.eq_ignore_ascii_case(address)) {
        return Some(RUNS_DATABASE);
    }
    let of_host = resolve(address).await;
    if of_host.iter().any(|ip| ip.is_loopback() || ip.is_unspecified() || own.contains(ip)) {
        return Some(RUNS_SERVER);
    }
    let lookups: Vec<_> = database.iter().map(String::as_str).map(resolve).collect();
    let of_database = join_all(lookups).await.concat();
    of_host.iter().any(|ip| of_database.contains(ip)).then_some(RUNS_DATABASE)
}

/// The IP addresses of a name. A name that does not resolve, such as an SSH alias, has none.
async fn resolve(name: &str) -> Vec<IpAddr> {
    let found = dns::resolve((name, 0)).await;
    found.into_iter().flatten().map(|socket| socket.ip().to_canonical()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn own_and_database_addresses_are_protected() {
        let own = [IpAddr::from([192, 0, 2, 1])];
        let database = ["192.0.2.2", "2001:db8::2"].map(str::to_owned);
        for (address, reason) in [
            ("127.0.0.2", Some(RUNS_SERVER)),
            ("::ffff:192.0.2.1", Some(RUNS_SERVER)),
            ("192.0.2.2", Some(RUNS_DATABASE)),
            ("[2001:db8:0::2]", Some(RUNS_DATABASE)),
            ("192.0.2.3", None),
        ] {
            assert_eq!(reason_by_address(address, &own, &database).await, reason, "{address}");
        }
    }
}
