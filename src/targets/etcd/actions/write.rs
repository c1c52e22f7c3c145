//! `etcd.try_write`, which verifies that clients can write.
//!
//! It sends a transaction with a put in a branch that is never taken. The transaction goes through Raft, and is refused
//! without quorum, space or write permission, but changes neither a key nor the revision. A leader, equal hashes and a
//! linearizable read do not prove that writes work.

use etcd_client::{Compare, CompareOp, Txn, TxnOp};

use crate::{
    dispatch::action::{Action, ActionContext, done_without_output},
    etcd::client::{
        RAFT_CALL_TIMEOUT, call_with_timeout,
        endpoint_choice::{ChosenEndpoint, connect_to_leader_or_voter},
    },
};
use quorate_domain::{
    base::text,
    rules::action::{ActionSpec, CallSuccess, ErrorKind, Failure},
};

/// The key that is never written.
const WRITE_TEST_KEY: &str = "quorate/try_write";

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.try_write",
        "Checks that clients can write, using a transaction that needs quorum and free space but changes nothing.",
    );
    Action::new(spec, try_write)
}

async fn try_write(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let mut endpoint = connect_to_leader_or_voter(on.cluster, on.call).await?;
    // No key has a version below 0.
    let never = Compare::version(WRITE_TEST_KEY, CompareOp::Less, 0);
    let put = Txn::new().when([never]).and_then([TxnOp::put(WRITE_TEST_KEY, "", None)]);
    let answer = call_with_timeout(RAFT_CALL_TIMEOUT, endpoint.api.client().txn(put)).await;
    match answer {
        Ok(_) => Ok(done_without_output(false)),
        Err(error) if error.detail.contains("space exceeded") => {
            Err(quota_exceeded_failure(endpoint).await)
        }
        Err(error) => Err(error.to_failure(&format!("test write to {}", endpoint.name))),
    }
}

/// The failure for an exceeded quota, with the database's sizes and advice.
async fn quota_exceeded_failure(mut endpoint: ChosenEndpoint) -> Failure {
    let sizes = call_with_timeout(RAFT_CALL_TIMEOUT, endpoint.api.client().status()).await;
    let sizes = sizes.map(|status| {
        let (used, file) = (status.raft_used_db_size(), status.db_size());
        format!(
            " ({} in use, file size {})",
            text::bytes(used.unsigned_abs()),
            text::bytes(file.unsigned_abs())
        )
    });
    let message = format!(
        "{} rejects all writes because its database exceeds its quota{}. Restart every member with a larger \
         --quota-backend-bytes, or delete unneeded keys, compact and defragment. Then run `etcdctl alarm disarm`",
        endpoint.name,
        sizes.unwrap_or_default()
    );
    Failure::new(ErrorKind::DiskFull, message)
}
