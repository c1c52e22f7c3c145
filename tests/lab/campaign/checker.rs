//! Judges the history of one seed. It uses no code of quorate, and does no I/O.
//!
//! Members are identified by their host's number. Times are milliseconds since the Unix epoch, all from one clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use jiff::Timestamp;
use serde_json::Value;

mod tests;

/// The kinds of page that report an outage which needs an operator.
const OUTAGE_PAGES: [&str; 5] = ["ask", "park", "escalate", "down", "split"];

/// A write that etcd acknowledged. Each key is written once.
#[derive(Clone, Debug)]
pub(super) struct AcknowledgedWrite {
    pub(super) key: String,
    /// The member that acknowledged it.
    pub(super) member: u8,
    pub(super) cluster: u64,
    pub(super) revision: i64,
    pub(super) sent: i64,
    pub(super) acked: i64,
}

/// The deletion of a member's data.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wipe {
    pub(super) member: u8,
    /// A time just after the member had stopped and its data was gone.
    pub(super) at: i64,
}

/// A loss record from quorate's API. A bound of `None` is unknown.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordedLoss {
    recorded_at: i64,
    retained_revision: i64,
    /// The most revisions that were lost.
    upper: Option<i64>,
    from: Option<i64>,
    until: Option<i64>,
}

impl RecordedLoss {
    pub(super) fn from_json(loss: &Value) -> Self {
        let time = |field: &str| {
            loss[field].as_str().map(|text| text.parse::<Timestamp>().unwrap().as_millisecond())
        };
        Self {
            recorded_at: time("at").unwrap(),
            retained_revision: loss["retained_revision"].as_i64().unwrap(),
            // A record in the state `none` pages nobody, so it excuses nothing.
            upper: if loss["state"] == "none" { Some(0) } else { loss["upper"].as_i64() },
            from: time("from"),
            until: time("until"),
        }
    }

    /// Whether the write is within every bound. A record without an end does not cover writes that came after it.
    fn covers(&self, write: &AcknowledgedWrite) -> bool {
        let distance = write.revision - self.retained_revision;
        distance > 0
            && self.upper.is_none_or(|upper| distance <= upper)
            && self.from.is_none_or(|from| write.acked >= from)
            && write.sent <= self.until.unwrap_or(self.recorded_at)
    }
}

/// A member that accepted a write at the end, and the keys that it had then.
#[derive(Clone, Debug)]
pub(super) struct ServingMember {
    pub(super) cluster: u64,
    pub(super) keys: BTreeSet<String>,
}

/// The events of one seed, and the state at its end.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The number of members that the cluster must end with. Each has acknowledged a write before the first fault.
    pub(super) size: u8,
    pub(super) writes: Vec<AcknowledgedWrite>,
    pub(super) wipes: Vec<Wipe>,
    pub(super) losses: Vec<RecordedLoss>,
    pub(super) serving: BTreeMap<u8, ServingMember>,
    /// The length of etcd's member list.
    pub(super) listed_members: usize,
    /// The number of repairs that have not ended.
    pub(super) open_runs: usize,
    /// The kinds of the pages that are open.
    pub(super) open_pages: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Property {
    /// Two clusters never accept writes at once.
    SingleCluster,
    /// Every acknowledged write is present, or lies within a recorded loss.
    LossRecorded,
    /// If a majority kept its data, nothing is lost.
    MajorityLosesNothing,
    /// With a survivor, the cluster ends healthy.
    EndsHealthy,
    /// Without a survivor, a page is open.
    OutagePaged,
}

/// A property that does not hold, with the first evidence against it.
#[derive(Debug)]
pub(super) struct Violation {
    property: Property,
    evidence: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "violation of {:?}: {}", self.property, self.evidence)
    }
}

impl History {
    pub(super) fn violations(&self) -> Vec<Violation> {
        let findings = [
            (Property::SingleCluster, self.find_overlap().or_else(|| self.find_fork())),
            (Property::LossRecorded, self.find_unrecorded_loss()),
            (Property::MajorityLosesNothing, self.find_avoidable_loss()),
            (Property::EndsHealthy, self.find_missing_repair()),
            (Property::OutagePaged, self.find_missing_page()),
        ];
        findings
            .into_iter()
            .filter_map(|(property, found)| found.map(|evidence| Violation { property, evidence }))
            .collect()
    }

    /// The acknowledged writes that some serving member lacks.
    pub(super) fn missing_writes(&self) -> impl Iterator<Item = &AcknowledgedWrite> {
        self.writes
            .iter()
            .filter(|write| self.serving.values().any(|member| !member.keys.contains(&write.key)))
    }

    /// Whether all members accept writes in one cluster that has no others, and no repair is left open.
    pub(super) fn is_healthy(&self) -> bool {
        let clusters: BTreeSet<u64> = self.serving.values().map(|member| member.cluster).collect();
        let size = usize::from(self.size);
        clusters.len() == 1
            && self.serving.len() == size
            && self.listed_members == size
            && self.open_runs == 0
    }

    /// Whether some member still had the cluster's data after the last wipe.
    pub(super) fn has_survivor(&self) -> bool {
        self.wipes.iter().map(|wipe| wipe.at).max().is_none_or(|at| self.members_with_data(at) > 0)
    }

    pub(super) fn has_outage_page(&self) -> bool {
        OUTAGE_PAGES.iter().any(|kind| self.open_pages.contains(*kind))
    }

    /// Counts the members that are proven to have the current cluster's data at time `at`.
    ///
    /// Only a voter acknowledges a write, and only after it has applied all earlier ones. A wiped or rebuilt member
    /// therefore counts again once it has acknowledged a write.
    fn members_with_data(&self, at: i64) -> usize {
        let earlier = || self.writes.iter().filter(move |write| write.acked <= at);
        let current = earlier().max_by_key(|write| write.acked).map(|write| write.cluster);
        let is_wiped_since = |write: &AcknowledgedWrite| {
            let mut wipes = self.wipes.iter().filter(|wipe| wipe.member == write.member);
            wipes.any(|wipe| (write.sent..=at).contains(&wipe.at))
        };
        let members: BTreeSet<u8> = earlier()
            .filter(|write| Some(write.cluster) == current && !is_wiped_since(write))
            .map(|write| write.member)
            .collect();
        members.len()
    }

    /// Finds a write that a cluster accepted although its successor had already acknowledged one.
    fn find_overlap(&self) -> Option<String> {
        let mut first_writes = BTreeMap::<u64, &AcknowledgedWrite>::new();
        for write in &self.writes {
            let first = first_writes.entry(write.cluster).or_insert(write);
            if write.acked < first.acked {
                *first = write;
            }
        }
        self.writes.iter().find_map(|write| {
            let began = first_writes[&write.cluster].acked;
            let newer = first_writes
                .values()
                .find(|other| began < other.acked && other.acked < write.sent)?;
            Some(format!("a replaced cluster accepted {write:?} after {newer:?}"))
        })
    }

    /// Finds two writes with one revision, which shows two histories under the same cluster ID.
    fn find_fork(&self) -> Option<String> {
        let mut seen = BTreeMap::new();
        self.writes.iter().find_map(|write| {
            let other = seen.insert((write.cluster, write.revision), write)?;
            Some(format!("{other:?} and {write:?} have the same revision"))
        })
    }

    fn find_unrecorded_loss(&self) -> Option<String> {
        let mut unrecorded = self
            .missing_writes()
            .filter(|write| !self.losses.iter().any(|loss| loss.covers(write)));
        let first = unrecorded.next()?;
        let more = unrecorded.count();
        Some(format!("{first:?} and {more} more are missing, and outside of {:?}", self.losses))
    }

    /// Finds a missing write after which a majority always had its data. A loss record does not excuse that.
    fn find_avoidable_loss(&self) -> Option<String> {
        let minority = usize::from(self.size / 2);
        let times = self.wipes.iter().map(|wipe| wipe.at);
        let majority_lost_at = times.filter(|at| self.members_with_data(*at) <= minority).max();
        let write = self
            .missing_writes()
            .find(|write| majority_lost_at.is_none_or(|at| at < write.sent))?;
        Some(format!("{write:?} is missing, although a majority kept its data: {:?}", self.wipes))
    }

    fn find_missing_repair(&self) -> Option<String> {
        (self.has_survivor() && !self.is_healthy()).then(|| self.describe_end())
    }

    fn find_missing_page(&self) -> Option<String> {
        let needs_page = !self.has_survivor() && !self.is_healthy();
        (needs_page && !self.has_outage_page()).then(|| self.describe_end())
    }

    fn describe_end(&self) -> String {
        format!(
            "members {:?} of {} accept writes, etcd lists {}, {} runs are open, and the open pages are {:?}",
            self.serving.keys(),
            self.size,
            self.listed_members,
            self.open_runs,
            self.open_pages
        )
    }
}
