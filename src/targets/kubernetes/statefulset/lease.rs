//! Stores a run's claim on a `StatefulSet` in a Lease, because the members' volumes are not directly accessible.

use std::time::Duration;

use serde_json::{Value as Json, json};

use super::set::configured_statefulset;
use crate::{
    clock::now,
    kubernetes::objects::{KubeObjectClient, get_from_any_server},
};
use quorate_domain::{
    base::id::RunId,
    etcd::recovery::claim::Claim,
    inventory::Cluster,
    rules::action::{Call, ErrorKind, Failure},
};

const CLAIM_ANNOTATION: &str = "quorate.dev/claim";

/// The API path of the namespace's leases, and the name of the claim's Lease.
fn lease_path_and_name(cluster: &Cluster) -> Result<(String, String), Failure> {
    let set = configured_statefulset(cluster)?;
    let all = format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", set.namespace);
    Ok((all, format!("quorate-{}", set.name)))
}

/// The Lease's name, for display.
pub(crate) fn lease_display_name(cluster: &Cluster) -> String {
    format!("lease/{}", lease_path_and_name(cluster).unwrap_or_default().1)
}

async fn find_lease(
    cluster: &Cluster,
) -> Result<Option<(KubeObjectClient, String, Json)>, Failure> {
    let (all, own) = lease_path_and_name(cluster)?;
    let path = format!("{all}/{own}");
    match get_from_any_server(cluster, &path).await {
        Ok((server, lease)) => Ok(Some((server, path, lease))),
        Err(refusal) if refusal.is_not_found() => Ok(None),
        Err(refusal) => Err(refusal.into()),
    }
}

fn claim_in(lease: &Json) -> Option<Claim> {
    let claim: Claim =
        serde_json::from_str(lease["metadata"]["annotations"][CLAIM_ANNOTATION].as_str()?).ok()?;
    let renewed = lease["spec"]["renewTime"].as_str()?.parse().ok()?;
    Some(Claim { since_renewal: now().since(renewed), ..claim })
}

fn lease_fields_for_claim(claim: &Claim) -> Json {
    let at = now().to_string().replace('Z', "000Z"); // The API requires six decimals.
    let noted = json!(Claim { since_renewal: Duration::ZERO, ..claim.clone() }).to_string();
    json!({
        "metadata": {"annotations": {CLAIM_ANNOTATION: noted}},
        "spec": {"holderIdentity": format!("quorate/{}", claim.run), "renewTime": at},
    })
}

/// The current claim, if any.
pub(crate) async fn read_claim(cluster: &Cluster) -> Option<Claim> {
    claim_in(&find_lease(cluster).await.ok()??.2)
}

/// Takes the claim, unless another run holds it.
pub(crate) async fn acquire_claim(
    cluster: &Cluster,
    call: &Call,
    own: &Claim,
) -> Result<(), Failure> {
    let Some((server, path, lease)) = find_lease(cluster).await? else {
        let ((all, name), mut lease) = (lease_path_and_name(cluster)?, lease_fields_for_claim(own));
        lease["metadata"]["name"] = json!(name);
        let (server, _) = get_from_any_server(cluster, "/version").await?;
        return Ok(server.create(&all, &lease).await.map(drop)?);
    };
    let take = |lease: &Json| match claim_in(lease) {
        Some(other) if other.is_in_force() && call.is_blocked_by_claim(other.run) => {
            Err(Failure::new(ErrorKind::Conflict, other.to_string()))
        }
        Some(_) | None => Ok(Some(lease_fields_for_claim(own))),
    };
    server.patch_with_retry(&path, lease, take).await.map(drop)
}

/// Renews the claim if this run holds it.
pub(crate) async fn renew_claim(cluster: &Cluster, run: RunId) -> Result<bool, Failure> {
    let Some((server, path, lease)) = find_lease(cluster).await? else { return Ok(false) };
    let renew = |lease: &Json| {
        Ok(claim_in(lease).filter(|it| it.run == run).as_ref().map(lease_fields_for_claim))
    };
    server.patch_with_retry(&path, lease, renew).await
}

/// Releases the claim if this run holds it. Returns whether it did.
pub(crate) async fn release_claim(cluster: &Cluster, run: RunId) -> Result<bool, Failure> {
    let Some((server, path, lease)) = find_lease(cluster).await? else { return Ok(false) };
    if claim_in(&lease).is_none_or(|claim| claim.run != run) {
        return Ok(false);
    }
    server.delete(&path, lease["metadata"]["uid"].as_str().unwrap_or_default()).await?;
    Ok(true)
}
