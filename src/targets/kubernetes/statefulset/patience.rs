//! What is done to a set through its API server alone outlasts a restart of that: a step that failed for it would have
//! its undo fail for the same, and the survivor stay down until a person comes.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::Deadline;
use quorate_domain::rules::action::{Done, ErrorKind, Failure};

/// How long an API server may be away.
const RESTART: Duration = Duration::from_mins(1);
/// Between two tries.
const AGAIN: Duration = Duration::from_secs(1);
/// A wait within a call ends with less than this left of its limit: that failure is the last one.
const LEFT: Duration = Duration::from_secs(10);

/// Does a call, and again where that harms nothing. A server that has just started denies everything.
pub(crate) async fn with_restarts<F: Future<Output = Result<Done, Failure>>>(
    may_repeat: bool,
    deadline: &Deadline,
    once: impl Fn() -> F,
) -> Result<Done, Failure> {
    let (began, mut has_acted) = (Instant::now(), false);
    loop {
        let failure = match once().await {
            Ok(done) => return Ok(Done { changed: done.changed || has_acted, ..done }),
            Err(failure) => failure,
        };
        has_acted |= !failure.did_nothing;
        let may_pass = failure.may_pass() || failure.kind == ErrorKind::Denied;
        if !may_repeat || !may_pass || began.elapsed() > RESTART || deadline.left() < LEFT {
            return Err(Failure { did_nothing: !has_acted, ..failure });
        }
        sleep(AGAIN).await;
    }
}
