//! Detects a cluster that operators may have built while a rebuild was parked.

use super::{Draft, Moved};
use crate::{
    base::{id::MemberName, time::Time},
    etcd::probe::{evidence::DataState, observation::Observation},
    rules::action::{ErrorKind, Failure},
    run::{state::Run, todo::At},
};

impl Draft {
    /// What people have to know of a run that parks while the member that it has restored does not serve.
    pub(super) fn may_come_up(&self, run: &Run) -> Option<String> {
        run.past_return.as_ref().and(run.built)?;
        let own = Self::chosen(run)?.member;
        let of_run = self.cell.driving.look.as_ref().and_then(|seen| seen.look.as_deref());
        let status = || of_run.or(self.cell.look())?.evidence.members.get(&own)?.client.value();
        status().is_none_or(|status| status.leader.is_none()).then(|| {
            format!("{own} holds the rebuilt cluster: build no other until {own} is down and cannot start, also at a boot")
        })
    }

    /// Its start is not tried again where there may be another by now. `Err`: come again.
    pub(super) fn may_start_again(&mut self, run: &Run, at: &At<'_>) -> Result<(), Moved> {
        let is_again = run.past_return.as_ref() == Some(&at.path) && run.built.is_some();
        let row = run.steps.get(&at.path).filter(|_| is_again);
        let Some((since, own)) =
            row.and_then(|row| Some((row.started_at, Self::chosen(run)?.member)))
        else {
            return Ok(());
        };
        let why = match self.look_since(run, self.fresh()).ok_or(false)? {
            None => Some("no look at the cluster came in".to_owned()),
            Some(look) => {
                let mut others = look.evidence.members.keys().filter(|name| **name != own);
                others.find_map(|other| self.rival(run, &look, other, since))
            }
        };
        let Some(why) = why else { return Ok(()) };
        let why = format!(
            "{why}. People may have built a cluster, so no second one is started. If theirs is to stay, abandon this run, and \
             unless {own} serves in it keep {own} from starting, also at a boot; else stop theirs, move its data aside and resume"
        );
        self.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, why));
        Err(true)
    }

    /// Why this member may be of another cluster than the one that was first started at that time.
    fn rival(
        &self,
        run: &Run,
        look: &Observation,
        name: &MemberName,
        since: Time,
    ) -> Option<String> {
        let readings = look.evidence.members.get(name)?;
        // nobody has joined yet, so whom it follows is not ours, whatever the ids
        if readings.client.value().is_some_and(|status| status.leader.is_some()) {
            return Some(format!(
                "{name} has a leader in a cluster that this run did not add it to"
            ));
        }
        // a look does not open the volume of a pod
        if !run.quiesced.contains_key(name) || self.cell.inventory().etcd.stateful_set().is_some() {
            return None;
        }
        if readings.data.is_anothers()
            || readings.data.value().is_some_and(|data| data.state == DataState::Present)
        {
            return Some(format!("{name} has data again since it was fenced"));
        }
        let word = self.cell.state.attested.get(name);
        let is_given_up = word.is_some_and(|word| word.is_given(self.now) && word.at > since);
        let host = &readings.host;
        (!look.evidence.hosts.get(host)?.reachable && !is_given_up).then(|| {
            format!("{host} does not answer since {name} was fenced there: bring it back, or power it off and `quorate attest` {name}")
        })
    }
}
