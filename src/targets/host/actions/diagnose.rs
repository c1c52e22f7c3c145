//! `host.service.diagnose` reports why a host service is failing, and whether a restart would help.

use crate::{
    dispatch::action::{Action, ActionContext, required_arg},
    host::{
        node::{
            self,
            look::{HostProbeRequest, probe_service},
        },
        remote::HostRequest as _,
        service::STATUS_TIMEOUT,
    },
};
use quorate_domain::{
    host::trouble::{self, ServiceFailureCause},
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, Failure},
        expr::{Type, Value},
    },
};

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "host.service.diagnose",
        "Diagnoses why a host service is not working: a full disk, an expired certificate, a failed \
         dependency, or a fault in the service itself.",
    )
    .with_args(vec![
        required_arg("host", ArgType::Host, "The host."),
        required_arg(
            "service",
            ArgType::Text,
            "The service's name in the inventory: kubelet, runtime or api_server.",
        ),
    ])
    .with_output(Type::record([
        ("trouble", Type::Word(ServiceFailureCause::LABELS)),
        ("why", Type::Str),
        ("running", Type::Bool),
        ("pod", Type::Bool),
    ]));
    Action::new(spec, diagnose).on_host()
}

async fn diagnose(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (host, name) = (on.host()?, on.call.text("service").unwrap_or_default());
    let service = node::find_host_service(on.cluster, host, name)?;
    let mut seen =
        HostProbeRequest(host.clone()).execute_locally(on.cluster, STATUS_TIMEOUT).await?;
    if !seen.services.contains_key(name) {
        // The host probe omitted this service, so probe it again to get the error.
        seen.services
            .insert(name.to_owned(), probe_service(name, service, STATUS_TIMEOUT).await?.0);
    }
    let (found, why) = trouble::diagnose_service(name, &seen)
        .unwrap_or((ServiceFailureCause::None, String::new()));
    let service = seen.services.get(name);
    let fields = [
        ("trouble", Value::str(found.label())),
        ("why", Value::str(why)),
        ("running", Value::Bool(service.is_some_and(|seen| seen.process.is_some()))),
        ("pod", Value::Bool(service.is_some_and(|seen| seen.is_pod))),
    ];
    Ok(CallSuccess::new(fields, false))
}
