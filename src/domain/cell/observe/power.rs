//! Schedules probes of power controllers, and applies their results.
//!
//! A controller is slow and handles few requests, so it is asked only while its host does not answer, and once an hour
//! to check that it belongs to its host.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::Observer;
use crate::{
    base::{id::HostName, time::Time},
    cell::{
        Cell,
        effect::{Effect, PowerProbeRequest},
    },
    host::{
        machines::{BootRisk, BootRiskChange, Machines, PowerMapping},
        power::{MappingCheck, PowerReading},
    },
    journal::record::Record,
};

/// The interval between probes of the controllers of hosts that do not answer.
const STATE_INTERVAL: Duration = Duration::from_secs(15);

/// The interval between mapping checks of the listed hosts.
const MAPPING_INTERVAL: Duration = Duration::from_hours(1);

/// The most controllers in one probe. The others wait for their turn.
const PROBED_CONTROLLERS_MAX: usize = 16;

/// How long a reading stays in use.
const READING_AGE_MAX: Duration = Duration::from_mins(2);

/// The probe state of a cluster's power controllers.
#[derive(Clone, Debug, Default)]
pub(in crate::cell) struct PowerProbeState {
    /// The last reading of each controller, and when its probe began.
    readings: Arc<BTreeMap<HostName, (Time, PowerReading)>>,
    /// When the mapping of each listed host was last checked, with or without a result.
    checked_at: Arc<BTreeMap<HostName, Time>>,
    /// When the probe in flight began.
    began: Option<Time>,
    due: Time,
}

impl PowerProbeState {
    /// Discards the results after an inventory change. A probe in flight is still awaited.
    pub(in crate::cell) fn discard_results(&mut self) {
        *self = Self { began: self.began, ..Self::default() };
    }

    /// Makes every listed host's mapping due for a check.
    pub(in crate::cell) fn recheck_mappings(&mut self) {
        (self.checked_at, self.due) = Default::default();
    }
}

impl Cell {
    /// The recent reading of a host's power controller, and when it was taken.
    pub fn power_reading(&self, host: &HostName, now: Time) -> Option<&(Time, PowerReading)> {
        self.probes.power.readings.get(host).filter(|(at, _)| now.since(*at) < READING_AGE_MAX)
    }

    /// The hosts whose controllers were recently read.
    pub(in crate::cell) fn recent_power_readings(
        &self,
        now: Time,
    ) -> impl Iterator<Item = (&HostName, &PowerReading)> {
        let all = self.probes.power.readings.iter();
        let recent = all.filter(move |(_, (at, _))| now.since(*at) < READING_AGE_MAX);
        recent.map(|(host, (_, reading))| (host, reading))
    }

    pub(in crate::cell) fn machines(&self) -> Machines<'_> {
        Machines {
            cluster: self.inventory(),
            nodes: self.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref()),
            mappings: &self.state.power_mappings,
            disruptions: &self.state.disruptions,
            boot_risks: &self.state.boot_risks,
        }
    }

    /// The hosts of etcd members that did not answer the last probe.
    pub(in crate::cell) fn unreachable_member_hosts(&self) -> impl Iterator<Item = &HostName> {
        let hosts = self.last_observation().into_iter().flat_map(|probe| &probe.evidence.hosts);
        let members = &self.inventory().etcd.members;
        let unreachable = hosts.filter(|(_, host)| !host.reachable).map(|(name, _)| name);
        unreachable.filter(|host| members.iter().any(|member| member.host == **host))
    }

    /// Whether the controller of an unreachable etcd host has yet to be read, as just after a restart.
    pub(in crate::cell) fn awaits_member_power_state(&self) -> bool {
        let is_unread = |host: &HostName| {
            !self.probes.power.readings.contains_key(host)
                && self.machines().power_of(host.as_str()).is_some()
        };
        self.inventory().has_power()
            && ((self.last_observation().is_none() && self.probes.last_error.is_none())
                || self.unreachable_member_hosts().any(is_unread))
    }

    /// The hosts with power control that do not answer, those with the oldest reading first.
    fn hosts_needing_power_state(&self) -> Vec<HostName> {
        let readings = self.last_kubernetes_observation().into_iter().flat_map(|seen| &seen.hosts);
        let of_nodes = readings.filter(|(_, one)| !one.has_answered()).map(|(host, _)| host);
        let mut hosts: Vec<_> = self.unreachable_member_hosts().chain(of_nodes).cloned().collect();
        hosts.sort();
        hosts.dedup();
        hosts.retain(|host| self.machines().power_of(host.as_str()).is_some());
        hosts.sort_by_key(|host| self.probes.power.readings.get(host).map(|(at, _)| *at));
        hosts
    }

    /// The listed hosts whose mapping check is due.
    fn hosts_needing_mapping_check(&self, now: Time) -> impl Iterator<Item = &HostName> {
        let listed = self.inventory().hosts.iter().filter(|(_, host)| host.power.is_some());
        listed.map(|(name, _)| name).filter(move |host| {
            let last = self.probes.power.checked_at.get(*host);
            last.is_none_or(|at| now.since(*at) >= MAPPING_INTERVAL)
        })
    }
}

impl Observer<'_> {
    /// Starts a probe of power controllers if one is due. Other probes wake the cell often enough.
    pub(super) fn start_power_probe(&mut self) {
        if !self.draft.cell.inventory().has_power() {
            return;
        }
        self.record_boot_risks();
        let (cell, now) = (&self.draft.cell, self.draft.now);
        if cell.probes.power.began.is_some() || cell.probes.power.due > now {
            return;
        }
        let mut states = cell.hosts_needing_power_state();
        states.truncate(PROBED_CONTROLLERS_MAX);
        // A mapping check waits for the host, which would delay the states during an outage.
        let free_slots = if states.is_empty() || !cell.has_open_incident_or_run() {
            PROBED_CONTROLLERS_MAX - states.len()
        } else {
            0
        };
        let mappings = cell.hosts_needing_mapping_check(now).filter(|host| !states.contains(host));
        let mappings: Vec<_> = mappings.take(free_slots).cloned().collect();

        let probes = &mut self.draft.cell.probes.power;
        if states.is_empty() && mappings.is_empty() {
            probes.due = now.after(Duration::from_secs(1));
            return;
        }
        (probes.began, probes.due) = (Some(now), now.after(STATE_INTERVAL));
        // A host that does not answer is checked as soon as it does again.
        let checked_at = Arc::make_mut(&mut probes.checked_at);
        checked_at.retain(|host, _| !states.contains(host));
        checked_at.extend(mappings.iter().map(|host| (host.clone(), now)));
        self.draft.effects.push(Effect::ProbePower(PowerProbeRequest { states, mappings }));
    }

    /// Journals which members are unsafe to start, because that can no longer be read once their hosts are off.
    fn record_boot_risks(&mut self) {
        let cell = &self.draft.cell;
        let members = cell.probes.observation.iter().flat_map(|probe| &probe.judgement.members);
        let changes = members.filter_map(|(name, state)| {
            let risk = BootRisk::of(state);
            // A stopped member hides its flags, so only one that follows a leader is safe again.
            let is_known = risk.is_some() || state.follows == Some(true);
            let is_new = risk != cell.state.boot_risks.get(name).copied();
            (is_known && is_new).then(|| BootRiskChange { member: name.clone(), risk })
        });
        for change in changes.collect::<Vec<_>>() {
            self.draft.apply_record(Record::BootRiskChanged(change));
        }
    }

    /// Stores the controllers' readings, and journals each mapping check with a new result.
    pub(in crate::cell) fn apply_power_probe(&mut self, found: &[(HostName, PowerReading)]) {
        let now = self.draft.now;
        let probes = &mut self.draft.cell.probes;
        let began = probes.power.began.take().unwrap_or(now);
        if began < probes.inventory_changed_at {
            return; // The probe used an old inventory entry.
        }
        let readings = Arc::make_mut(&mut probes.power.readings);
        readings.retain(|_, (at, _)| now.since(*at) < READING_AGE_MAX);
        readings.extend(found.iter().map(|(host, one)| (host.clone(), (began, one.clone()))));

        for (host, reading) in found {
            if let Some(mapping) = self.changed_mapping(host, reading) {
                self.draft.apply_record(Record::PowerMappingChecked(mapping));
            }
        }
    }

    fn changed_mapping(&self, host: &HostName, reading: &PowerReading) -> Option<PowerMapping> {
        let cell = &self.draft.cell;
        let controller = cell.inventory().hosts.get(host)?.power.as_ref()?.controller_and_machine();
        let mapping =
            PowerMapping { host: host.clone(), controller, check: reading.check_mapping()? };
        let stored = cell.state.power_mappings.get(host);
        // A check that identifies nothing clears a mismatch, but must not erase a known identity.
        let is_mismatch =
            |stored: &PowerMapping| matches!(stored.check, MappingCheck::Mismatched { .. });
        let is_informative =
            mapping.check != MappingCheck::Unidentified || stored.is_some_and(is_mismatch);
        (is_informative && stored != Some(&mapping)).then_some(mapping)
    }
}
