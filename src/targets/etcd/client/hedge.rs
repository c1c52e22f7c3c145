//! Asks several members for the same answer without cancelling their requests.
//!
//! etcd counts a cancelled request as failed. On an idle cluster, a few of them are enough to raise
//! `etcdHighNumberOfFailedGRPCRequests`.

use std::{future::Future, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::timeout;

/// How long the first request runs alone.
const HEAD_START: Duration = Duration::from_millis(250);

/// How long the other requests may take to finish once one has succeeded.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// The first successful result, or else all errors. The later requests start only if the first fails or is slow.
pub(crate) async fn first_success<T, E>(
    requests: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<T, Vec<E>> {
    let (mut requests, mut errors) = (requests.into_iter(), Vec::new());
    let mut running: FuturesUnordered<_> = requests.next().into_iter().collect();
    match timeout(HEAD_START, running.next()).await {
        Ok(Some(Ok(value))) => return Ok(value),
        Ok(Some(Err(error))) => errors.push(error),
        Ok(None) | Err(_) => {}
    }
    running.extend(requests);
    while let Some(result) = running.next().await {
        match result {
            Ok(value) => {
                // A request that is still running then is failing by itself.
                timeout(DRAIN_TIMEOUT, running.count()).await.ok();
                return Ok(value);
            }
            Err(error) => errors.push(error),
        }
    }
    Err(errors)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs requests that each take some milliseconds. Returns the result, and how many started and finished.
    async fn race(requests: &[(u64, Result<u8, u8>)]) -> (Result<u8, Vec<u8>>, u8, u8) {
        let (started, finished) = (Cell::new(0), Cell::new(0));
        let requests = requests.iter().map(async |(millis, result)| {
            started.set(started.get() + 1);
            tokio::time::sleep(Duration::from_millis(*millis)).await;
            finished.set(finished.get() + 1);
            *result
        });
        (first_success(requests.collect()).await, started.get(), finished.get())
    }

    #[tokio::test(start_paused = true)]
    async fn only_hung_requests_are_cancelled() {
        assert_eq!(race(&[(10, Ok(1)), (1, Ok(2))]).await, (Ok(1), 1, 1));
        assert_eq!(race(&[(400, Ok(1)), (1, Ok(2)), (9, Ok(3))]).await, (Ok(2), 3, 3));
        assert_eq!(race(&[(9000, Ok(1)), (1, Ok(2))]).await, (Ok(2), 2, 1));
        assert_eq!(race(&[(1, Err(1)), (1, Err(2))]).await, (Err(vec![1, 2]), 2, 2));
        assert_eq!(race(&[]).await, (Err(Vec::new()), 0, 0));
    }
}
