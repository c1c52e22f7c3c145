//! Which leases were seen to move.
//!
//! A lease carries the time of its node. Whose clock is right nobody knows, so that time is compared with
//! nothing but the one that stood there before: a node lives if its lease moved while we looked, and it is
//! silent if the lease stood still for longer than a renewal counts, and we looked all the time.

use std::{collections::BTreeMap, time::Duration};

use super::evidence::Lease;
use crate::base::{id::NodeName, time::Time};

/// Two looks that are further apart say nothing of what was between them: a look at an incident comes every
/// 15 s at the latest, and may take a while.
const GAP_MAX: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug)]
struct Beat {
    renewed: i64,
    /// Since when it stands there.
    since: Time,
    /// It did not stand there before this time; none where it was not seen to come.
    moved: Option<Time>,
    /// The same of the one before.
    former: Option<Time>,
    lasts: Duration,
}

/// What the leases of a cluster showed since they are looked at.
#[derive(Clone, Debug, Default)]
pub struct Heartbeats {
    beats: BTreeMap<NodeName, Beat>,
    heard: Time,
}

/// What a node's lease says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pulse {
    /// It moved, not long ago.
    Beats,
    /// It has stood still for this long.
    Still(Duration),
    /// It was not looked at for long enough, or there is none.
    Unheard,
}

impl Heartbeats {
    /// Takes in all leases as they were listed. The list was asked for at `began` and complete at `now`.
    pub fn hear(&mut self, leases: &[Lease], began: Time, now: Time) {
        self.age(began);
        let before = std::mem::take(&mut self.beats);
        let beats = leases.iter().map(|lease| {
            let Lease { renewed, lasts, .. } = *lease;
            let beat = match before.get(&lease.node) {
                Some(before) if before.renewed == renewed => Beat { lasts, ..*before },
                before => Beat {
                    renewed,
                    since: now,
                    moved: before.map(|_| self.heard),
                    former: before.and_then(|before| before.moved),
                    lasts,
                },
            };
            (lease.node.clone(), beat)
        });
        self.beats = beats.collect();
        self.heard = began;
    }

    /// Forgets all where no list has come for too long.
    pub fn age(&mut self, now: Time) {
        if now.since(self.heard) > GAP_MAX {
            self.forget();
        }
    }

    /// Forgets all: nobody could renew anything, and what stood still then says nothing.
    pub fn forget(&mut self) {
        self.beats.clear();
    }

    /// What a node's lease says.
    pub fn of(&self, node: &NodeName) -> Pulse {
        let Some(beat) = self.beats.get(node) else { return Pulse::Unheard };
        // the controllers wait a quarter longer, too
        let (stood, limit) = (self.heard.since(beat.since), beat.lasts * 5 / 4);
        match beat.moved {
            _ if stood > limit => Pulse::Still(stood),
            Some(_) => Pulse::Beats,
            None => Pulse::Unheard,
        }
    }

    /// Since when a node's lease was renewed twice, at least.
    pub fn twice_since(&self, node: &NodeName) -> Option<Time> {
        self.beats.get(node)?.former
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the lease says that stood at these times when it was looked at, at so many seconds.
    #[track_caller]
    fn check(looks: &[(u64, i64)], expected: Pulse) {
        let mut beats = Heartbeats::default();
        for (at, renewed) in looks {
            let at = Time(1_800_000_000_000).after(Duration::from_secs(*at));
            let lasts = Duration::from_secs(40);
            beats.hear(&[Lease { node: "n1".into(), renewed: *renewed, lasts }], at, at);
        }
        assert_eq!(beats.of(&"n1".into()), expected, "{looks:?}");
    }

    /// Rows: E9.
    #[test]
    fn a_lease_is_judged_by_when_it_was_seen_to_move() {
        let still = |seconds| Pulse::Still(Duration::from_secs(seconds));
        check(&[], Pulse::Unheard);
        check(&[(0, 5)], Pulse::Unheard);
        check(&[(0, 5), (10, 6)], Pulse::Beats);
        check(&[(0, 5), (10, 6), (40, 6), (60, 6)], Pulse::Beats);
        check(&[(0, 5), (10, 6), (40, 6), (61, 6)], still(51));
        check(&[(0, 5), (30, 5), (50, 5)], Pulse::Unheard);
        check(&[(0, 5), (30, 5), (51, 5)], still(51));
        check(&[(0, 5), (30, 5), (51, 4)], Pulse::Beats);
        // nobody looked in between
        check(&[(0, 5), (10, 6), (70, 6)], Pulse::Unheard);
    }

    /// Each renewal lies between the look that saw it and the one before.
    /// Rows: C14, C(f).
    #[test]
    fn two_renewals_are_counted_from_the_look_before_the_first_of_them() {
        let mut beats = Heartbeats::default();
        let mut hear = |at: i64, renewed| {
            let lease = Lease { node: "n1".into(), renewed, lasts: Duration::from_secs(40) };
            beats.hear(&[lease], Time(at), Time(at + 1));
            beats.twice_since(&"n1".into()).map(|at| at.0)
        };
        assert_eq!([hear(1_000, 5), hear(2_000, 6), hear(3_000, 6)], [None; 3]);
        assert_eq!([hear(4_000, 7), hear(5_000, 7)], [Some(1_000); 2]);
        assert_eq!(hear(6_000, 8), Some(3_000));
    }

    #[test]
    fn what_stood_still_while_nobody_could_renew_it_is_forgotten() {
        let mut beats = Heartbeats::default();
        let lease = Lease { node: "n1".into(), renewed: 1, lasts: Duration::from_secs(4) };
        beats.hear(std::slice::from_ref(&lease), Time(0), Time(0));
        beats.hear(std::slice::from_ref(&lease), Time(9_000), Time(9_000));
        assert_eq!(beats.of(&"n1".into()), Pulse::Still(Duration::from_secs(9)));
        beats.forget();
        beats.hear(&[lease], Time(10_000), Time(10_000));
        assert_eq!(beats.of(&"n1".into()), Pulse::Unheard);
    }
}
