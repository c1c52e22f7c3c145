//! Gates at the point of no return.

use super::{GateBlocked, StepGates};
use crate::{
    base::{id::MemberName, time::Time},
    cell::executor::{READING_AGE_MAX, RunExecutor},
    etcd::probe::{evidence::DataState, observation::Observation},
    rules::action::{ErrorKind, Failure},
    run::state::Run,
};

impl StepGates<'_, '_> {
    /// Probes the cluster once more before the point of no return, no earlier than `since`. Returns the time by which
    /// the call must start, so that it does not act on an outdated probe if the journal is slow to commit.
    pub(super) fn check_final_probe(&mut self, since: Time) -> Result<Option<Time>, GateBlocked> {
        let Self { run, at, .. } = *self;
        // A retry of the irreversible step is not checked again, because the run can no longer roll back.
        if !at.step.irreversible || run.point_of_no_return.as_ref() == Some(&at.path) {
            return Ok(None);
        }
        let probe = self.executor.final_probe(since).ok_or(GateBlocked::Waiting)?;
        if let Err(failure) = self.executor.revalidate_approval(run, probe.as_deref()) {
            self.drop_prepared_call();
            self.executor.fail_unstarted(run, at, failure);
            return Err(GateBlocked::Changed);
        }
        Ok(self.executor.work.probe.as_ref().map(|seen| seen.began.after(READING_AGE_MAX)))
    }

    /// Refuses to retry the step that starts a rebuilt cluster if operators may have built another cluster since the
    /// first attempt.
    pub(super) fn check_no_second_cluster(&mut self) -> Result<(), GateBlocked> {
        let Self { run, at, .. } = *self;
        let is_retry_of_rebuilt_start =
            run.point_of_no_return.as_ref() == Some(&at.path) && run.built_cluster_id.is_some();
        let step_run = run.steps.get(&at.path).filter(|_| is_retry_of_rebuilt_start);
        let Some((first_attempt_at, survivor)) = step_run.and_then(|step_run| {
            Some((step_run.started_at, RunExecutor::chosen_survivor(run)?.member))
        }) else {
            return Ok(());
        };
        let why = match self
            .executor
            .probe_since(run, self.executor.freshness_cutoff())
            .ok_or(GateBlocked::Waiting)?
        {
            None => Some("the cluster could not be probed".to_owned()),
            Some(probe) => {
                let mut others = probe.evidence.members.keys().filter(|name| **name != survivor);
                others.find_map(|other| {
                    self.executor.rival_cluster_evidence(run, &probe, other, first_attempt_at)
                })
            }
        };
        let Some(why) = why else { return Ok(()) };
        let why = format!(
            "{why}. Someone may have built another cluster, so quorate does not start a second one. To keep that \
             cluster, abandon this run and keep {survivor} from starting, including at boot, unless {survivor} is a \
             member of it. Otherwise stop that cluster, move its data aside and resume this run."
        );
        self.executor.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, why));
        Err(GateBlocked::Changed)
    }
}

impl RunExecutor<'_> {
    /// Why this member may belong to a cluster other than the one that the run started at `since`.
    fn rival_cluster_evidence(
        &self,
        run: &Run,
        probe: &Observation,
        name: &MemberName,
        since: Time,
    ) -> Option<String> {
        let readings = probe.evidence.members.get(name)?;
        // The run has not joined any member to its survivor yet, so this member's leader belongs to another cluster,
        // whatever the cluster ID.
        if readings.client.value().is_some_and(|status| status.leader.is_some()) {
            return Some(format!(
                "{name} has a leader in a cluster that this run did not add it to"
            ));
        }
        // The checks below apply only to members that the run took down, and only on hosts, because a probe cannot
        // read data elsewhere.
        if !run.quiesced.contains_key(name)
            || !self.draft.cell.inventory().etcd.reaches_member_hosts()
        {
            return None;
        }
        if readings.data.is_other_members_data()
            || readings.data.value().is_some_and(|data| data.state == DataState::Present)
        {
            return Some(format!("{name} has data again since it was fenced"));
        }
        let attestation = self.draft.cell.state.attested.get(name);
        let is_attested_lost = attestation.is_some_and(|attestation| {
            attestation.is_valid_at(self.draft.now) && attestation.at > since
        });
        let host = &readings.host;
        (!probe.evidence.hosts.get(host)?.reachable && !is_attested_lost).then(|| {
            format!(
                "{host} has been unreachable since {name} was fenced there. Bring the host back, or power it off and \
                 run `quorate attest {} {name} --gone --despite-data --reason '…'`",
                self.draft.cell.name()
            )
        })
    }
}
