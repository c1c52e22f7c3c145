//! Runs the Prometheus queries of one incident.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::{Performer, cell_cancel::CellCancel};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId},
        time::Time,
    },
    cell::{effect::Query, input::Input},
};
use quorate_targets::Target;

impl Performer {
    pub(super) fn query(
        &self,
        name: &ClusterName,
        target: Arc<dyn Target>,
        (incident, began, queries): (IncidentId, Time, Vec<Query>),
        limit: Duration,
        cell_cancel: &CellCancel,
    ) {
        let unanswered = queries.clone();
        let work = async move {
            let values = join_all(queries.iter().map(|query| target.query(query))).await;
            Input::Queried { incident, began, results: queries.into_iter().zip(values).collect() }
        };
        let failed = move |why: String| {
            let results = unanswered.into_iter().map(|query| (query, Err(why.clone()))).collect();
            Input::Queried { incident, began, results }
        };
        self.spawn(name, cell_cancel.looks.clone(), limit, work, failed);
    }
}
