//! Nodes are followed: listed once, then by what changes.
//!
//! # Design
//!
//! The crate's own watcher begins at `resourceVersion=0` where lists are streamed, and does not say whether
//! its connection stands. Here a list is of now, and what is at hand counts only while the server was heard to
//! take up the watch; each watch ends after a minute, so that one that died unseen is not believed for longer.
//! A server that has lost its etcd takes up one watch after the other and has nothing to tell: only a look finds that.

use std::time::Duration;

use futures::StreamExt as _;
use kube::{
    Client,
    core::{Request, WatchEvent, params::WatchParams},
};
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use super::{
    access::Access,
    api,
    client::{late, silence},
    node::Object,
};
use crate::net::http::Silence;
use quorate_domain::{etcd::probe::reading::Cause, node::evidence::Nodes};

const NODES: &str = "/api/v1/nodes";
/// Nodes of one page: with five thousand a larger one costs more memory than all that is kept.
const PAGE: u32 = 200;
/// One watch. Ten thousand clusters then begin 170 a second.
const WATCH_SECONDS: u32 = 60;
/// What the server may take to end it.
const MARGIN: u32 = 5;
/// Between two tries, the first and the longest: a server that comes back is heard soon, and one that is in
/// trouble is not asked for everything all the time.
const PAUSE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(15)];

/// What is at hand of the nodes.
#[derive(Debug, Default)]
struct Followed {
    nodes: Nodes,
    is_complete: bool,
    /// Why it is not how they are now.
    trouble: Option<Silence>,
}

/// Keeps the nodes at hand.
#[derive(Debug, Default)]
pub(super) struct Following {
    followed: watch::Sender<Followed>,
    doubt: Notify,
}

fn stale() -> Silence {
    let detail = "the API server that listed the nodes is not ready; switching to another one";
    Silence { cause: Cause::Stale, detail: detail.into() }
}

impl Followed {
    /// Whether there is something to say.
    fn is_known(&self) -> bool {
        self.is_complete || self.trouble.is_some()
    }

    /// The nodes as they are now, or why they are not known.
    fn said(&self) -> Result<Nodes, Silence> {
        self.trouble.clone().map_or_else(|| Ok(self.nodes.clone()), Err)
    }
}

impl Following {
    /// The nodes as they are now, or why they are not known. The first list is waited for.
    pub(super) async fn said(&self, limit: Duration) -> Result<Nodes, Silence> {
        let mut followed = self.followed.subscribe();
        let known = timeout(limit, followed.wait_for(Followed::is_known)).await;
        let late =
            Silence { cause: Cause::Timeout, detail: "the nodes are still being read".into() };
        known.ok().and_then(Result::ok).map_or(Err(late), |followed| followed.said())
    }

    /// The nodes as they were last read, however long ago.
    pub(super) fn last_known(&self) -> Nodes {
        self.followed.borrow().nodes.clone()
    }

    /// The server that is followed may have fallen behind: another one is to list them anew. Why they are not known.
    pub(super) fn doubt(&self) -> Silence {
        self.doubt.notify_waiters();
        stale()
    }

    /// Follows them for as long as it is polled.
    pub(super) async fn follow(&self, access: &Access) {
        let (mut version, mut pause) = (None, PAUSE[0]);
        loop {
            let followed = tokio::select! {
                followed = self.follow_on(access, &mut version) => followed,
                () = self.doubt.notified() => Err(stale()),
            };
            match followed {
                Ok(()) => pause = PAUSE[0],
                Err(silence) => {
                    // also a version may be gone, or never have been: a restored etcd can be behind it
                    version = None;
                    access.turn();
                    self.followed.send_modify(|followed| followed.trouble = Some(silence));
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(PAUSE[1]);
                }
            }
        }
    }

    /// One watch, from a version on or from a new list, until the server ends it.
    async fn follow_on(
        &self,
        access: &Access,
        version: &mut Option<String>,
    ) -> Result<(), Silence> {
        let (ways, limit) = (access.ways().await?, access.limit);
        let client = &access.current(&ways).client;
        let from = match version.take() {
            Some(version) => version,
            None => self.list(client, limit).await?,
        };
        let params = WatchParams::default().timeout(WATCH_SECONDS);
        let request = Request::new(NODES).watch(&params, &from);
        let request = request.expect("a path and parameters of our own making");
        let events = timeout(limit, client.request_events::<Object>(request)).await;
        let events = events.map_err(|_| late(limit))?.map_err(|error| silence(&error))?;
        let mut events = std::pin::pin!(events);
        self.followed.send_modify(|followed| {
            (followed.is_complete, followed.trouble) = (true, None);
        });
        let (mut seen, limit) = (from, Duration::from_secs((WATCH_SECONDS + MARGIN).into()));
        while let Some(event) = timeout(limit, events.next()).await.map_err(|_| late(limit))? {
            seen = self.take(event.map_err(|error| silence(&error))?)?;
        }
        *version = Some(seen);
        Ok(())
    }

    async fn list(&self, client: &Client, limit: Duration) -> Result<String, Silence> {
        let mut nodes = Nodes::new_sync();
        let take = |object: Object| {
            let (name, node) = object.into_node();
            nodes.insert_mut(name, node);
        };
        let version = api::list(client, NODES, PAGE, limit, take).await?;
        self.followed.send_modify(|followed| followed.nodes = nodes);
        Ok(version)
    }

    /// Takes one event in, and returns the version it is of.
    fn take(&self, event: WatchEvent<Object>) -> Result<String, Silence> {
        let object = match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => object,
            WatchEvent::Deleted(object) => {
                let name = object.metadata.name.as_str();
                self.followed.send_modify(|followed| {
                    followed.nodes.remove_mut(name);
                });
                return Ok(object.metadata.resource_version);
            }
            WatchEvent::Bookmark(mark) => return Ok(mark.metadata.resource_version),
            WatchEvent::Error(status) => {
                let detail = format!("the watch ended: {}", status.message);
                return Err(Silence { cause: Cause::Vanished, detail });
            }
        };
        let version = object.metadata.resource_version.clone();
        let (name, node) = object.into_node();
        self.followed.send_modify(|followed| {
            followed.nodes.insert_mut(name, node);
        });
        Ok(version)
    }
}
