//! Limits concurrent requests by class, so that one class cannot starve another.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::limits::CONNECTIONS_MAX;
use crate::error::Refusal;

/// Kinds of requests that must not be able to keep each other out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Alerts.
    Webhook,
    /// What people order.
    Order,
    /// What people and pages read.
    Read,
    /// Plans: each looks at its cluster first, and waits for who is silent there.
    Plan,
    /// Who follows along; a place is kept as long as the stream lasts.
    Stream,
    /// `/metrics`.
    Scrape,
    /// `/-/healthy` and `/-/ready`.
    Probe,
    /// `/-/reload`.
    Reload,
    /// Pages of the web UI.
    Page,
    /// Logins and logouts.
    Login,
    /// Drafts from the playbook editor.
    Editor,
}

impl Class {
    const ALL: [Self; 11] = [
        Self::Webhook,
        Self::Order,
        Self::Read,
        Self::Plan,
        Self::Stream,
        Self::Scrape,
        Self::Probe,
        Self::Reload,
        Self::Page,
        Self::Login,
        Self::Editor,
    ];

    /// Requests under way at once.
    const fn limit(self) -> usize {
        match self {
            // a dozen Alertmanagers with a dozen groups each, and as many again
            Self::Webhook => 256,
            // people, one order each
            Self::Order => 32,
            // pages that look again every second; pages that are open
            Self::Read | Self::Stream => 64,
            // people in an incident, who look at what a repair would do
            // two Prometheis, and their scrapes that overlap because one was late
            Self::Plan | Self::Scrape => 16,
            // a kubelet, a load balancer, a few watchdogs; browser tabs that refresh together
            Self::Probe | Self::Page => 24,
            // one is done after the other; more only wait
            Self::Reload | Self::Login | Self::Editor => 4,
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Webhook => "webhooks",
            Self::Order => "commands",
            Self::Read => "reads",
            Self::Plan => "plans",
            Self::Stream => "streams",
            Self::Scrape => "scrapes",
            Self::Probe => "probes",
            Self::Reload => "reloads",
            Self::Page => "page requests",
            Self::Login => "logins",
            Self::Editor => "editor requests",
        }
    }
}

// With every class full there are connections left for whoever comes next.
const _: () = {
    let (mut all, mut at) = (0, 0);
    while at < Class::ALL.len() {
        all += Class::ALL[at].limit();
        at += 1;
    }
    assert!(all < CONNECTIONS_MAX, "a class could keep others out");
};

/// The places of all classes.
#[derive(Debug)]
pub(crate) struct RequestLimits([Arc<Semaphore>; Class::ALL.len()]);

impl Default for RequestLimits {
    fn default() -> Self {
        Self(Class::ALL.map(|class| Arc::new(Semaphore::new(class.limit()))))
    }
}

impl RequestLimits {
    /// A place, or a refusal at once: who waits for one would take a connection from others.
    pub(crate) fn take(&self, class: Class) -> Result<OwnedSemaphorePermit, Refusal> {
        let request_limits = Arc::clone(&self.0[class as usize]);
        request_limits.try_acquire_owned().map_err(|_| {
            let (many, what) = (class.limit(), class.label());
            Refusal::Unavailable(format!(
                "Too many concurrent {what} (limit {many}). Try again later."
            ))
        })
    }
}

/// A hold on the place of a request.
#[derive(Clone, Debug)]
pub(crate) struct RequestPermit(
    #[expect(dead_code, reason = "held, never read")] pub(crate) Arc<OwnedSemaphorePermit>,
);
