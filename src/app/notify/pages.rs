//! The text of an outage's page.

use std::collections::BTreeSet;

use super::{
    consolidate::run_and_incident,
    groups::short_list,
    outages::{CurrentOutage, OutageItem, Severity},
    standing::cluster_notification,
};
use quorate_domain::{
    base::{id::IncidentId, text, time::Time},
    cell::{
        Cell,
        problems::{Impact, Instruction, Problem},
    },
    incident::snooze::Snooze,
    run::state::Run,
};
use quorate_explain::problem;
use quorate_targets::monitoring::notify::{Notification, OUTAGE};

/// The most problems, and the most snoozes, that a page quotes.
const QUOTED_MAX: usize = 3;

/// One outage of a cluster, with the cluster's current problems.
#[derive(Clone, Copy)]
pub(super) struct OutageReport<'a> {
    pub(super) cell: &'a Cell,
    pub(super) problems: &'a [Problem],
    pub(super) current: &'a CurrentOutage,
    pub(super) now: Time,
}

impl<'a> OutageReport<'a> {
    /// The page of this severity.
    pub(super) fn page(&self, severity: Severity) -> Notification {
        let cluster = self.cell.name();
        let items: Vec<_> = self.open_items().filter(|item| !self.is_implied(item)).collect();
        let (text, command) = match items[..] {
            [only] if self.snoozes().next().is_none() => {
                (only.told.text.clone(), only.told.command.clone())
            }
            _ => (self.lines(true).join(" "), format!("quorate why {cluster}")),
        };
        let text = format!("{}. {text}", self.title(severity));
        let id = format!("{}/{}", self.current.outage.id, severity.label());
        Notification {
            is_critical: severity == Severity::Critical,
            ..cluster_notification(self.cell, OUTAGE, &id, text, command)
        }
    }

    pub(super) fn title(&self, severity: Severity) -> String {
        let cluster = self.cell.name();
        match severity {
            Severity::Critical => format!("Outage in {cluster}"),
            Severity::Warning => format!("{cluster} is at risk"),
            Severity::Info => format!("Upkeep in {cluster}"),
        }
    }

    /// The keys of what a page announces when it is new: every request, parked run, loss and snooze, and the most
    /// severe of the open items. A page can outlast the fault that set its severity.
    pub(super) fn announced_keys(&self, severity: Severity) -> BTreeSet<String> {
        if self.current.outage.pages.first() != Some(&severity) {
            return BTreeSet::new();
        }
        let items = || self.open_items().filter(|item| !item.is_self_check());
        let worst = items().map(|item| item.severity).min();
        let news = items().filter(|item| match item.told.kind {
            "ask" | "park" | "loss" => true,
            "down" => false,
            _ => Some(item.severity) == worst,
        });
        // Stands for `down`, which is news only if nothing else is critical.
        let critical = worst.filter(|it| *it == Severity::Critical).map(|it| it.label().to_owned());
        let snoozes = self.snoozes().map(|(id, snooze)| format!("{id}/{}", snooze.until.0));
        news.map(|item| item.told.key.clone()).chain(critical).chain(snoozes).collect()
    }

    /// The only item that needs an operator, whose page is then the one to link to.
    pub(super) fn only_item(&self) -> Option<&'a Notification> {
        let mut items = self.open_items().filter(|item| !self.is_implied(item));
        items.next().filter(|_| items.next().is_none()).map(|item| &item.told)
    }

    /// What is wrong, and what waits for an operator or happens next. The requests are listed if `with_requests`.
    pub(super) fn lines(&self, with_requests: bool) -> Vec<String> {
        let own: Vec<_> =
            self.problems.iter().filter(|one| self.current.outage.covers(one)).collect();
        let mut lines = quote(own.iter().map(|problem| problem.summary.clone()), "more problem");
        let requests: Vec<_> = self.requests().collect();
        if with_requests && requests.len() == 1 {
            // In full, so that an earlier loss is not taken for the one that it would cause.
            let request = self.open_items().find(|item| self.request_of(item).is_some());
            lines.splice(..0, request.map(|item| item.told.text.clone()));
        } else if with_requests && !requests.is_empty() {
            let each = requests.iter().map(|run| describe_request(run));
            lines.insert(0, format!("Approval needed: {}.", short_list(each)));
            let asks = requests.iter().filter_map(|run| run.ask.as_ref());
            let changes: Vec<_> = asks.flat_map(|(_, ask)| &ask.changes).collect();
            lines.extend(quote(
                changes.iter().map(|one| one.change.describe_planned()),
                "more change",
            ));
        }
        let others = self
            .open_items()
            .filter(|item| self.request_of(item).is_none() && !self.is_implied(item));
        let others: Vec<_> = others.collect();
        let snoozes = self.snoozes().map(|(id, snooze)| {
            format!(
                "{} To end the snooze, run `quorate retry {} --reason '…'`.",
                snooze.describe(),
                id.short()
            )
        });
        let snoozes: Vec<_> = snoozes.collect();
        // An item does not always say what to do, as when a guard holds the repairs back.
        let is_blocked = others.iter().any(|item| item.told.kind == "ask");
        if is_blocked || (requests.is_empty() && others.is_empty() && snoozes.is_empty()) {
            lines.push(own.first().map_or_else(
                || {
                    "Probes no longer show the fault. quorate is checking that it is over."
                        .to_owned()
                },
                |first| {
                    let step = self.cell.next_step(first, self.now);
                    step.instructions.first().map(Instruction::lines).unwrap_or_default().join(" ")
                },
            ));
        }
        lines.extend(quote(snoozes.into_iter(), "more snooze"));
        // Events of one kind mostly repeat each other, so only a few that have different causes are quoted.
        let cause = |item: &OutageItem| {
            if item.told.kind == "loss" {
                return Some(item.told.key.clone());
            }
            let (_, failure, _) = run_and_incident(self.cell, &item.told).0?.finished.as_ref()?;
            failure.as_ref().filter(|_| item.is_own_alert(self.cell)).map(|it| it.message.clone())
        };
        let mut seen = BTreeSet::new();
        let is_new = |item: &&&OutageItem| {
            let quoted = seen.iter().filter(|(kind, _)| *kind == item.told.kind).count();
            quoted < QUOTED_MAX && seen.insert((item.told.kind, cause(item)))
        };
        let first: Vec<_> = others.iter().filter(is_new).collect();
        lines.extend(first.iter().map(|item| item.told.text.clone()));
        let more = others.len() - first.len();
        lines.extend((more > 0).then(|| format!("And {}.", text::count(more, "similar event"))));
        lines
    }

    /// The runs that await approval.
    pub(super) fn requests(&self) -> impl Iterator<Item = &'a Run> {
        self.open_items().filter_map(|item| self.request_of(item))
    }

    fn snoozes(&self) -> impl Iterator<Item = (IncidentId, &'a Snooze)> {
        let own = self.problems.iter().filter(|one| self.current.outage.covers(one));
        let incidents: BTreeSet<_> = own.filter_map(|problem| problem.incident).collect();
        incidents
            .into_iter()
            .filter_map(|id| Some((id, self.cell.state.incidents.get(&id)?.snooze_at(self.now)?)))
    }

    fn request_of(&self, item: &OutageItem) -> Option<&'a Run> {
        run_and_incident(self.cell, &item.told).0.filter(|_| item.told.kind == "ask")
    }

    fn open_items(&self) -> impl Iterator<Item = &'a OutageItem> + use<'a> {
        self.current.items.iter().filter(|item| item.is_due && item.needs_operator)
    }

    /// Whether an item says nothing that the others do not.
    fn is_implied(&self, item: &OutageItem) -> bool {
        item.told.kind == "down"
            && self
                .open_items()
                .any(|other| other.told.kind == "ask" && other.severity == item.severity)
    }
}

fn describe_request(run: &Run) -> String {
    let node = run.plan.nodes.keys().next().map(|node| format!(" of {node}")).unwrap_or_default();
    format!("{}{node} ({})", run.plan.playbook, run.id.short())
}

/// The first few lines, and a count of the rest.
fn quote(lines: impl ExactSizeIterator<Item = String>, noun: &str) -> Vec<String> {
    let more = lines.len().saturating_sub(QUOTED_MAX);
    lines
        .take(QUOTED_MAX)
        .chain((more > 0).then(|| format!("And {}.", text::count(more, noun))))
        .collect()
}

/// The text with which a page is resolved.
pub(super) fn resolved_text(cell: &Cell, key: &str, now: Time) -> String {
    let cluster = cell.name();
    let problems = cell.problems(now);
    let left = problems.iter().find(|one| one.impact != Impact::Upkeep);
    let left = left.map(|one| {
        format!(" Another problem remains: {} Run `quorate why {cluster}`.", one.summary)
    });
    let over = if key.ends_with(Severity::Critical.label()) {
        let etcd =
            cell.inventory().has_etcd().then(|| format!(" {}", problem::describe_etcd(cell)));
        format!("Resolved: the outage in {cluster} is over.{}", etcd.unwrap_or_default())
    } else if key.ends_with(Severity::Warning.label()) {
        format!("Resolved: the fault in {cluster} is over.")
    } else {
        format!("Closed: the upkeep in {cluster} no longer needs an operator.")
    };
    format!("{over}{}", left.unwrap_or_default())
}
