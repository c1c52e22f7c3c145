//! Limits the total memory of webhook bodies in flight.
//!
//! A body is charged to the budget as its bytes arrive, not by the size that the client declares. API bodies are small
//! and limited in number, so they need no budget.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use axum::{
    body::{Body, Bytes},
    http::HeaderMap,
    http::header,
};
use futures::StreamExt;

use crate::{error::Refusal, routes::payload::ALERTS_MAX};
use quorate_domain::base::text;

/// How many bytes of an oversized body are read and discarded. A client that is cut off while sending sees a broken
/// connection instead of the 413, and Alertmanager would retry that.
const DISCARDED_BYTES_MAX: u64 = 64 << 20;

/// The initial reservation for a body. The declared size is not reserved up front, because the client may lie.
const INITIAL_RESERVATION_BYTES: u64 = 16 << 10;

/// The memory limit for webhook bodies, and its current usage. Clones share the same budget.
#[derive(Clone, Debug)]
pub(crate) struct BodyBudget(Arc<BodyBudgetCounters>);

#[derive(Debug)]
struct BodyBudgetCounters {
    max: AtomicU64,
    taken: AtomicU64,
}

/// A buffered body. It counts against the budget until it is dropped.
#[derive(Debug)]
pub(crate) struct BufferedBody {
    body_budget: BodyBudget,
    set_aside: u64,
    pub(crate) bytes: Bytes,
}

impl BodyBudget {
    pub(crate) fn new(max: u64) -> Self {
        Self(Arc::new(BodyBudgetCounters { max: AtomicU64::new(max), taken: AtomicU64::new(0) }))
    }

    /// Changes the limit. Bodies in flight keep their reservations.
    pub(crate) fn resize(&self, max: u64) {
        self.0.max.store(max, Ordering::Release);
    }

    /// Reads a body of at most `most` bytes. Sets `size` to its size as far as known, even on failure.
    pub(crate) async fn read_body(
        &self,
        headers: &HeaderMap,
        body: Body,
        most: u64,
        size: &mut u64,
    ) -> Result<BufferedBody, Refusal> {
        let announced = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
        let announced: Option<u64> = announced.and_then(|value| value.parse().ok());
        *size = announced.unwrap_or_default();
        if announced.is_some_and(|bytes| bytes > DISCARDED_BYTES_MAX) {
            return Err(too_large_error(most));
        }
        let (mut held, mut bytes) = (self.empty_buffer(), Vec::new());
        let (mut came, mut chunks) = (0, body.into_data_stream());
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| {
                Refusal::Usage(format!("cannot read the request body: {error}"))
            })?;
            came += chunk.len() as u64;
            if came.max(*size) <= most {
                let room = held.grow_reservation(came, announced.unwrap_or(most))?;
                // Most bodies arrive in one chunk, which needs no copy.
                if announced == Some(chunk.len() as u64) {
                    held.bytes = chunk;
                    return Ok(held);
                }
                bytes.reserve_exact(room.saturating_sub(bytes.len()));
                bytes.extend_from_slice(&chunk);
            } else if came > DISCARDED_BYTES_MAX {
                break;
            } else {
                (held, bytes) = (self.empty_buffer(), Vec::new());
            }
        }
        held.bytes = bytes.into();
        let announced = std::mem::replace(size, came);
        if came.max(announced) > most { Err(too_large_error(most)) } else { Ok(held) }
    }

    fn empty_buffer(&self) -> BufferedBody {
        BufferedBody { body_budget: self.clone(), set_aside: 0, bytes: Bytes::new() }
    }

    fn reserve_bytes(&self, more: u64) -> Result<(), Refusal> {
        let max = self.0.max.load(Ordering::Acquire);
        let fits = |taken: u64| taken.checked_add(more).filter(|sum| *sum <= max);
        let done = self.0.taken.try_update(Ordering::AcqRel, Ordering::Acquire, fits);
        done.map(drop).map_err(|_| {
            Refusal::Unavailable(format!(
                "Webhook requests in progress have reached webhook.bodies_max ({}). Try again later.",
                text::bytes(max)
            ))
        })
    }
}

impl BufferedBody {
    /// Frees the raw bytes but keeps the reservation, because the parsed alerts are about as large.
    pub(crate) fn free_bytes_keep_reservation(&mut self) {
        self.bytes = Bytes::new();
    }

    /// Reserves at least `wanted` bytes, by doubling the reservation up to `end`. Returns the reserved size.
    fn grow_reservation(&mut self, wanted: u64, end: u64) -> Result<usize, Refusal> {
        if wanted > self.set_aside {
            let room = (self.set_aside * 2).max(INITIAL_RESERVATION_BYTES).min(end).max(wanted);
            self.body_budget.reserve_bytes(room - self.set_aside)?;
            self.set_aside = room;
        }
        Ok(usize::try_from(self.set_aside).unwrap_or(usize::MAX))
    }
}

impl Drop for BufferedBody {
    fn drop(&mut self) {
        self.body_budget.0.taken.fetch_sub(self.set_aside, Ordering::AcqRel);
    }
}

fn too_large_error(most: u64) -> Refusal {
    Refusal::TooLarge(format!(
        "The body is larger than webhook.max_body ({}). To send smaller requests, set `max_alerts` in \
         Alertmanager's webhook_config. quorate accepts up to {ALERTS_MAX} alerts per request.",
        text::bytes(most)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read_body_of_size(
        body_budget: &BodyBudget,
        size: usize,
        most: u64,
    ) -> Result<BufferedBody, Refusal> {
        let body = Body::from(vec![b'x'; size]);
        body_budget.read_body(&HeaderMap::new(), body, most, &mut 0).await
    }

    #[tokio::test]
    async fn body_budget_is_shared_and_released() {
        let body_budget = BodyBudget::new(100 << 10);
        let first = read_body_of_size(&body_budget, 60 << 10, 64 << 10).await.unwrap();
        assert_eq!(first.bytes.len(), 60 << 10);
        assert!(matches!(
            read_body_of_size(&body_budget, 60 << 10, 64 << 10).await,
            Err(Refusal::Unavailable(_))
        ));
        drop(first);
        assert_eq!(
            body_budget.0.taken.load(Ordering::Acquire),
            0,
            "what was refused holds nothing"
        );
        assert!(
            read_body_of_size(&body_budget, 100 << 10, 100 << 10).await.is_ok(),
            "all of it for one"
        );
    }

    #[tokio::test]
    async fn oversized_body_reserves_nothing() {
        let body_budget = BodyBudget::new(100 << 10);
        assert!(matches!(
            read_body_of_size(&body_budget, 65 << 10, 64 << 10).await,
            Err(Refusal::TooLarge(_))
        ));
        assert_eq!(body_budget.0.taken.load(Ordering::Acquire), 0);
    }
}
