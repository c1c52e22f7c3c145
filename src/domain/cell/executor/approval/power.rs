//! What an approver must know before a run switches hosts off.

use crate::{
    base::{id::HostName, text, time::Time},
    cell::Cell,
    host::{machines::MappingTrust, power::PowerState},
    rules::{action::Role, playbook::model::collect_action_calls},
    run::state::Run,
};

impl Cell {
    /// The hosts with power control that a run may switch off: those that it has locked or, if its steps choose the
    /// hosts, those of etcd members that do not answer.
    fn hosts_to_switch_off<'c>(&'c self, run: &'c Run, now: Time) -> Vec<&'c HostName> {
        let switches_off = || {
            collect_action_calls(&run.plan.steps).iter().any(|call| {
                let spec = self.setup.catalogue.get(call.action.as_str());
                spec.is_some_and(|spec| spec.role == Some(Role::PowerOff))
            })
        };
        if !self.inventory().has_power() || !switches_off() {
            return Vec::new();
        }
        let mut hosts: Vec<_> = run.plan.locked_hosts().collect();
        if hosts.is_empty() {
            hosts.extend(
                self.unreachable_member_hosts()
                    .filter(|host| !self.is_exempt_from_power_off(host, now)),
            );
        }
        hosts.retain(|host| self.machines().power_of(host.as_str()).is_some());
        hosts
    }

    /// Whether no etcd repair switches this host off: it is off already or its member serves, and no member on it is lost.
    fn is_exempt_from_power_off(&self, host: &HostName, now: Time) -> bool {
        let members = || {
            let all =
                self.last_observation().into_iter().flat_map(|it| it.judgement.members.values());
            all.filter(|member| member.host == *host)
        };
        let state = self.power_reading(host, now).and_then(|(_, reading)| reading.state());
        members().all(|member| member.permanence.is_none())
            && (state == Some(PowerState::Off) || members().any(|member| member.serving))
    }

    /// Why switching the run's hosts off needs an operator's approval in any mode.
    pub(super) fn reason_to_ask_for_power(&self, run: &Run, now: Time) -> Option<String> {
        let hosts = self.hosts_to_switch_off(run, now);
        let unidentified = hosts.iter().filter(|host| self.is_unidentified(host, now));
        let unidentified: Vec<_> = unidentified.collect();
        let unidentified = (!unidentified.is_empty()).then(|| {
            format!(
                "Nothing shows that the configured power controller belongs to {}. Check that before you approve, or \
                 set `verified: true` in `power`.",
                text::list(unidentified)
            )
        });
        let partitioned: Vec<_> = hosts.iter().filter(|host| self.may_hold_quorum(host)).collect();
        let partitioned = (!partitioned.is_empty()).then(|| {
            format!(
                "{} may only be cut off from quorate, and may be part of a healthy majority. Check whether clients can \
                 still write before you approve.",
                text::list(partitioned)
            )
        });
        text::paragraph(partitioned.into_iter().chain(unidentified))
    }

    fn is_unidentified(&self, host: &HostName, now: Time) -> bool {
        let status = self.power_reading(host, now).and_then(|(_, it)| it.controller.as_ref().ok());
        let reported = status.and_then(|status| status.system_uuid);
        self.machines().power_of(host.as_str()).is_some_and(|power| {
            self.machines().mapping_trust(host.as_str(), &power, reported)
                == MappingTrust::Unidentified
        })
    }

    /// Whether quorate sees no quorum, and the host has a voter that is not permanently lost.
    fn may_hold_quorum(&self, host: &HostName) -> bool {
        self.last_observation().is_some_and(|probe| {
            let (machines, etcd) = (self.machines(), &probe.judgement);
            let voters_on_host = machines.voters_at(machines.place_of(host.as_str()), etcd).names;
            let mut voters = voters_on_host.into_iter().filter_map(|name| etcd.members.get(name));
            !etcd.has_quorum() && voters.any(|it| it.permanence.is_none())
        })
    }

    /// For each host that the run may switch off: its controller and power state, or that the state is unknown.
    pub(super) fn power_warnings(&self, run: &Run, now: Time) -> Vec<String> {
        let warn = |host: &HostName| {
            let controller = self.machines().power_of(host.as_str())?.controller_and_machine();
            Some(match &self.power_reading(host, now)?.1.controller {
                Ok(status) => format!(
                    "The run may cut the power of {host} without a shutdown. The host does not answer, and its \
                     controller ({controller}) reports it as {}.",
                    status.state.label()
                ),
                Err(why) => format!(
                    "The power state of {host} is unknown, so quorate cannot switch it off. Make sure that it is off \
                     before you approve. {}",
                    text::sentence(why)
                ),
            })
        };
        self.hosts_to_switch_off(run, now).into_iter().filter_map(warn).collect()
    }
}
