//! The text of an outage's page.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    faults::OutageItem,
    notification::{Notification, Source, Subject, short_list},
    outages::CurrentOutage,
    outbox::Message,
};
use quorate_domain::{
    base::{id::IncidentId, text, time::Time},
    cell::{
        Cell,
        problems::{Command, Problem},
    },
    incident::snooze::Snooze,
    rules::response::Impact,
    run::state::Run,
};
use quorate_explain::{next::describe_next_step, problem};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// The most problems, and the most snoozes, that a page quotes.
const QUOTED_MAX: usize = 3;

/// One outage of a cluster, with the cluster's current problems.
#[derive(Clone, Copy)]
pub(crate) struct OutageReport<'a> {
    pub(crate) cell: &'a Cell,
    pub(crate) problems: &'a [Problem],
    pub(crate) current: &'a CurrentOutage,
    pub(crate) now: Time,
}

impl<'a> OutageReport<'a> {
    /// Its open pages. Only the newest of the most severe announces what is new.
    pub(crate) fn messages(&self) -> Vec<Message> {
        let mut all = Vec::new();
        for &severity in &self.current.outage.pages {
            let (page, mut items) = (self.page(severity), self.announced_items(severity));
            let ui_path = self.only_item().unwrap_or(&page).ui_path();
            all.extend(self.page_keys(severity).map(|key| Message {
                outage: self.current.outage.id.clone(),
                items: std::mem::take(&mut items),
                ui_path: ui_path.clone(),
                ..Notification { key, ..page.clone() }.into()
            }));
        }
        all
    }

    /// The page of this severity.
    fn page(&self, severity: Severity) -> Notification {
        let items: Vec<_> = self.open_items().filter(|item| !self.is_implied(item)).collect();
        let source = Source { cell: self.cell, epoch: self.now, now: self.now };
        let mut page =
            source.notification(Kind::Outage, Subject::Cluster, String::new(), &source.review());
        let details = match items[..] {
            [only] if self.snoozes().next().is_none() => {
                page.command.clone_from(&only.notification.command);
                only.notification.text.clone()
            }
            _ => self.lines(true).join(" "),
        };
        let text = format!("{}. {details}", self.title(severity));
        Notification { key: self.page_key(severity), severity, text, ..page }
    }

    /// The keys of the open pages of this severity, the newest first.
    fn page_keys(&self, severity: Severity) -> impl Iterator<Item = String> {
        let outage = &self.current.outage;
        let numbers =
            if severity == Severity::Critical { outage.relapses.open_pages() } else { 0..=0 };
        numbers.rev().map(move |number| {
            let relapse = if number == 0 { String::new() } else { format!("/{number}") };
            format!("quorate/{}/{}{relapse}/{}", Kind::Outage.label(), outage.id, severity.label())
        })
    }

    pub(crate) fn page_key(&self, severity: Severity) -> String {
        self.page_keys(severity).next().unwrap_or_default()
    }

    pub(crate) fn title(&self, severity: Severity) -> String {
        let cluster = self.cell.name();
        match severity {
            Severity::Critical => format!("Outage in {cluster}"),
            Severity::Warning => format!("{cluster} is at risk"),
            Severity::Info => format!("Upkeep in {cluster}"),
        }
    }

    /// The keys and texts of what a page announces when it is new: every request, parked run, loss and snooze, and the most
    /// severe of the open items. A page can outlast the fault that set its severity.
    pub(crate) fn announced_items(&self, severity: Severity) -> BTreeMap<String, String> {
        if self.current.outage.pages.first() != Some(&severity) {
            return BTreeMap::new();
        }
        let items = || self.open_items().filter(|item| !item.fault.is_self_check());
        let worst = items().map(|item| item.severity).min();
        let news = items().filter(|item| match item.kind() {
            Kind::Ask | Kind::Park | Kind::Loss => true,
            Kind::Down => false,
            _ => Some(item.severity) == worst,
        });
        // Stands for `down`, which is news only if nothing else is critical.
        let critical = worst
            .filter(|it| *it == Severity::Critical)
            .map(|it| (it.label().to_owned(), String::new()));
        let snoozes = self
            .snoozes()
            .map(|(id, snooze)| (format!("{id}/{}", snooze.until.0), snooze.describe()));
        let describe = |item: &OutageItem| {
            self.request_of(item).filter(|run| !run.plan.nodes.is_empty()).map_or_else(
                || item.notification.text.clone(),
                |run| format!("Approval needed: {}.", describe_request(run)),
            )
        };
        news.map(|item| (item.notification.key.clone(), describe(item)))
            .chain(critical)
            .chain(snoozes)
            .collect()
    }

    /// The only item that needs an operator, whose page is then the one to link to.
    fn only_item(&self) -> Option<&'a Notification> {
        let mut items = self.open_items().filter(|item| !self.is_implied(item));
        items.next().filter(|_| items.next().is_none()).map(|item| &item.notification)
    }

    /// What is wrong, and what waits for an operator or happens next. The requests are listed if `with_requests`.
    pub(crate) fn lines(&self, with_requests: bool) -> Vec<String> {
        let own: Vec<_> =
            self.problems.iter().filter(|one| self.current.outage.covers(one)).collect();
        let mut lines = quote(own.iter().map(|problem| problem.summary.clone()), "more problem");
        let requests: Vec<_> = self.requests().collect();
        if with_requests && requests.len() == 1 {
            // In full, so that an earlier loss is not taken for the one that it would cause.
            let request = self.open_items().find(|item| self.request_of(item).is_some());
            lines.splice(..0, request.map(|item| item.notification.text.clone()));
        } else if with_requests && !requests.is_empty() {
            let each = requests.iter().map(|run| describe_request(run));
            lines.insert(0, format!("Approval needed: {}.", short_list(each)));
            let asks = requests.iter().filter_map(|run| run.approval_request.as_ref());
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
            format!("{} To end the snooze, run `{}`.", snooze.describe(), Command::Retry(id).line())
        });
        let snoozes: Vec<_> = snoozes.collect();
        // An item does not always say what to do, as when a guard holds the repairs back.
        let is_blocked = others.iter().any(|item| item.kind() == Kind::Ask);
        if is_blocked || (requests.is_empty() && others.is_empty() && snoozes.is_empty()) {
            let is_snoozed =
                |problem: &Problem| self.snoozes().any(|(id, _)| problem.incident == Some(id));
            let first = own.iter().find(|problem| !is_snoozed(problem));
            lines.extend(first.map(|first| describe_next_step(self.cell, first, self.now)));
            let checking = "Probes no longer show the fault. quorate is checking that it is over.";
            lines.extend(own.is_empty().then(|| checking.to_owned()));
        }
        lines.extend(quote(snoozes.into_iter(), "more snooze"));
        // Events of one kind mostly repeat each other, so only a few that have different causes are quoted.
        let cause = |item: &OutageItem| {
            if matches!(item.kind(), Kind::Loss | Kind::Problem) {
                return Some(item.notification.key.clone());
            }
            let (_, failure, _) = item.notification.run(self.cell)?.finished.as_ref()?;
            failure.as_ref().filter(|_| item.is_own_alert(self.cell)).map(|it| it.message.clone())
        };
        let mut seen = BTreeSet::new();
        let is_new = |item: &&&OutageItem| {
            let quoted = seen.iter().filter(|(kind, _)| *kind == item.kind()).count();
            quoted < QUOTED_MAX && seen.insert((item.kind(), cause(item)))
        };
        let first: Vec<_> = others.iter().filter(is_new).collect();
        lines.extend(first.iter().map(|item| item.notification.text.clone()));
        let more = others.len() - first.len();
        lines.extend((more > 0).then(|| format!("And {}.", text::count(more, "similar event"))));
        without_repeats(&lines)
    }

    /// The runs that await approval.
    pub(crate) fn requests(&self) -> impl Iterator<Item = &'a Run> {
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
        item.notification.run(self.cell).filter(|_| item.kind() == Kind::Ask)
    }

    fn open_items(&self) -> impl Iterator<Item = &'a OutageItem> + use<'a> {
        self.current.items.iter().filter(|item| item.is_open())
    }

    /// Whether an item says nothing that the others do not.
    fn is_implied(&self, item: &OutageItem) -> bool {
        item.kind() == Kind::Down
            && self
                .open_items()
                .any(|other| other.kind() == Kind::Ask && other.severity == item.severity)
    }
}

fn describe_request(run: &Run) -> String {
    let node = run.plan.nodes.keys().next().map_or_default(|node| format!(" of {node}"));
    format!("{}{node} ({})", run.plan.playbook, run.id.short())
}

/// Leaves out each line that a longer one quotes, as a request quotes its problem.
fn without_repeats(lines: &[String]) -> Vec<String> {
    let is_quoted =
        |line: &str| lines.iter().any(|other| other.len() > line.len() && other.contains(line));
    lines.iter().filter(|line| !is_quoted(line)).cloned().collect()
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
pub(crate) fn resolved_text(cell: &Cell, severity: Severity, now: Time) -> String {
    let cluster = cell.name();
    let problems = cell.problems(now);
    let left = problems.iter().find(|one| one.impact != Impact::Upkeep);
    let left = left.map(|one| {
        format!(
            " Another problem remains: {} Run `{}`.",
            one.summary,
            Command::ReviewCluster(cluster.clone()).line()
        )
    });
    let over = if severity == Severity::Critical {
        let etcd =
            cell.inventory().has_etcd().then(|| format!(" {}", problem::describe_etcd(cell)));
        format!("Resolved: the outage in {cluster} is over.{}", etcd.unwrap_or_default())
    } else if severity == Severity::Warning {
        format!("Resolved: the fault in {cluster} is over.")
    } else {
        format!("Closed: the upkeep in {cluster} no longer needs an operator.")
    };
    format!("{over}{}", left.unwrap_or_default())
}
