//! Lets the clusters of one Alertmanager share a reading of its silences.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, Shared},
};

use quorate_domain::{
    alert::silence::Silence,
    base::{id::ClusterName, time::Time},
    cell::Cell,
    inventory::{Credentials, Tls},
    rules::action::Failure,
};
use quorate_targets::Target;

/// How old another cluster's reading may be for a cluster without a fault.
const IDLE_READING_AGE_MAX: Duration = Duration::from_secs(30);

/// The silences, and when they were requested.
pub(super) type SilenceList = Result<(Arc<[Silence]>, Time), Failure>;

/// The URLs of an Alertmanager, and everything else that can change what it lists.
type Access = (Vec<String>, Option<String>, Option<Credentials>, Option<Tls>);

#[derive(Debug)]
struct Request {
    asked: Time,
    /// The clusters that have used it. None uses it twice.
    readers: BTreeSet<ClusterName>,
    result: Shared<BoxFuture<'static, SilenceList>>,
}

/// The latest request to each Alertmanager.
#[derive(Debug, Default)]
pub(super) struct SharedSilences(Mutex<BTreeMap<Access, Request>>);

impl SharedSilences {
    /// Reads a cluster's silences, or takes those that were just read for another cluster. A failure is never shared.
    pub(super) fn read(
        &self,
        cell: &Cell,
        target: Arc<dyn Target>,
        now: Time,
    ) -> BoxFuture<'static, SilenceList> {
        let own = async move { Ok((target.silences().await?.into(), now)) };
        let Some(to) = &cell.inventory().alertmanager else { return own.boxed() };
        let access =
            (to.urls().cloned().collect(), to.tenant_id.clone(), to.auth.clone(), to.tls.clone());
        let oldest =
            if cell.needs_fresh_silences() { now } else { now.before(IDLE_READING_AGE_MAX) };
        let mut requests = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(latest) = requests.get_mut(&access)
            && (oldest..=now).contains(&latest.asked)
            && latest.readers.insert(cell.name().clone())
        {
            return latest.result.clone().or_else(|_| own).boxed();
        }
        // The previous list keeps its compiled matchers alive until the new one has taken them.
        let previous = requests.remove(&access).and_then(|it| it.result.peek().cloned());
        let result = own.inspect(move |_| drop(previous)).boxed().shared();
        let readers = BTreeSet::from([cell.name().clone()]);
        requests.insert(access, Request { asked: now, readers, result: result.clone() });
        result.boxed()
    }

    /// Forgets every request, since their Alertmanagers may have left the inventory.
    pub(super) fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}
