//! Finds the subject that a run repairs. A manual run shares the guards and attempts of the response that would start
//! it.

use std::sync::Arc;

use crate::{
    base::time::Time,
    cell::{
        Cell,
        fault::{FaultDomain, domain_of},
    },
    incident::{backoff::Subject, decision, guard::Guard},
    inventory::Mode,
    journal::health::Part,
    rules::{
        playbook::model::Arg,
        response::{About, Guards, Response},
    },
    run::{
        plan::Plan,
        state::{Run, Stage, StepRun},
    },
};

/// Whose ledger keeps what people ran and no response leads to.
const BY_HAND: &str = "by-hand";

/// What a run repairs.
#[derive(Debug)]
pub(in crate::cell) struct RunSubject<'c> {
    /// The response that leads to it.
    pub(in crate::cell) response: Option<&'c Arc<Response>>,
    /// What that is about.
    pub(in crate::cell) subject: Subject,
    /// Its fault domain.
    pub(in crate::cell) about: About,
}

impl<'c> RunSubject<'c> {
    fn of(response: &'c Arc<Response>, subject: Subject) -> Self {
        Self { response: Some(response), subject, about: response.about }
    }

    /// The fault domain that answers for it.
    pub(in crate::cell) fn domain(&self) -> &'static dyn FaultDomain {
        domain_of(self.about)
    }

    /// The guards of its response; none that hold anything back where there is no response.
    pub(in crate::cell) fn limits(&self) -> Guards {
        self.response.map_or_else(decision::no_guards, |response| response.guards.clone())
    }

    /// Whether its response has a person asked before this playbook, whatever the cluster's mode.
    pub(in crate::cell) fn always_asks(&self, plan: &Plan) -> bool {
        self.has_rung(plan, Mode::Propose)
    }

    /// Whether its response gives this playbook this mode of its own.
    pub(in crate::cell) fn has_rung(&self, plan: &Plan, mode: Mode) -> bool {
        let mut rungs = self.response.iter().flat_map(|response| &response.ladder);
        rungs.any(|rung| rung.playbook == plan.playbook && rung.mode == Some(mode))
    }

    /// What its fault domain has against it; `by_person`: without what a person weighs.
    pub(in crate::cell) fn guards(&self, cell: &Cell, by_person: bool) -> Vec<Guard> {
        self.domain().guards(cell, &self.subject, &self.limits(), by_person)
    }

    /// The same of a run under way; `is_weighed`: without what a person weighs. A yes settles how many nodes are
    /// away, and of the rest only what the question showed. A run that cordoned the node finds it kept away, by itself.
    pub(in crate::cell) fn guards_again(
        &self,
        cell: &Cell,
        run: &Run,
        is_weighed: bool,
    ) -> Vec<Guard> {
        let is_change = |row: &StepRun| matches!(row.stage, Stage::Done { changed: true, .. });
        let has_begun = run.own_steps().any(is_change);
        let shown = run.ask.as_ref().and_then(|(_, ask)| ask.why.as_deref()).unwrap_or_default();
        let mut guards = self.guards(cell, false);
        guards.retain(|guard| {
            if has_begun && matches!(guard, Guard::LeftAlone(_)) {
                return false;
            }
            let is_news = matches!(guard,
                Guard::LeftAlone(Err(why)) | Guard::ControlPlane(Err(why)) | Guard::Voter(Err(why))
                    if run.approval.is_some() && !shown.contains(without_details(why)));
            !is_weighed || is_news || matches!(guard, Guard::Etcd(_))
        });
        guards
    }

    /// Since when it is not well, by the health record.
    pub(in crate::cell) fn ill_since(&self, cell: &Cell) -> Option<Time> {
        let part = match self.about {
            About::Etcd => Part::Etcd,
            About::Api => Part::Api,
            About::Network | About::Host | About::Custom => return None,
            About::Node => Part::Node(self.subject.node()?.into()),
        };
        cell.state.health.get(&part).map(|ill| ill.since)
    }

    /// How it stands, a line for people; none where the lines about etcd say it.
    pub(in crate::cell) fn evidence(&self, cell: &Cell) -> Option<String> {
        let whole = match self.about {
            About::Etcd => return None,
            About::Host | About::Custom => {
                return Some(cell.subject_name(self.about, &self.subject));
            }
            About::Api => "API servers",
            About::Node | About::Network => "nodes",
        };
        let (verdict, why) = self.domain().verdict(cell, &self.subject);
        let mut names = self.subject.labels.iter().map(|(label, name)| format!("{label} {name}"));
        Some(format!("{}: {verdict}: {why}", names.next().unwrap_or_else(|| whole.into())))
    }
}

impl Cell {
    /// Whether a plan does something that a person has to see first, by whatever rung or order it came about.
    pub(in crate::cell) fn must_be_shown(&self, plan: &Plan) -> bool {
        let playbook = self.setup.rules.playbooks.get(&plan.playbook);
        let calls = playbook.into_iter().flat_map(|playbook| playbook.calls());
        calls
            .filter_map(|call| self.setup.catalogue.get(call.action.as_str()))
            .any(|row| row.is_shown)
    }

    /// What a plan of a person repairs: of several responses that lead to its playbook by the one that is called
    /// for now, and without any by what its parameters name.
    pub(in crate::cell) fn aim(&self, plan: &Plan, now: Time) -> RunSubject<'_> {
        let leads = |response: &&Arc<Response>| {
            response.ladder.iter().any(|rung| rung.playbook == plan.playbook)
        };
        // A response to the user's own alert must not displace one that has etcd or node guards.
        let (own, guarded): (Vec<_>, Vec<_>) =
            self.setup.rules.responses.values().filter(leads).partition(|one| one.about.is_own());
        let responses = if guarded.is_empty() { own } else { guarded };
        let mut all = responses.into_iter().map(|response| {
            RunSubject::of(
                response,
                self.subject(response.name.as_str(), labels_of(response, plan)),
            )
        });
        let Some(first) = all.next() else { return self.aim_by_name(plan) };
        let is_called_for = |aim: &RunSubject<'_>| {
            let response = aim
                .response
                .filter(|response| self.is_confirmed(response, &aim.subject, None, now));
            response.is_some()
        };
        if is_called_for(&first) { first } else { all.find(is_called_for).unwrap_or(first) }
    }

    fn aim_by_name(&self, plan: &Plan) -> RunSubject<'_> {
        let node = plan.nodes.keys().next().map(|name| ("node".to_owned(), name.to_string()));
        let about = if node.is_some() { About::Node } else { About::Etcd };
        RunSubject {
            response: None,
            subject: self.subject(BY_HAND, node.into_iter().collect()),
            about,
        }
    }

    /// Something of this cluster that a response is about.
    pub(in crate::cell) fn subject(
        &self,
        response: &str,
        labels: Vec<(String, String)>,
    ) -> Subject {
        Subject { cluster: self.name().clone(), response: response.into(), labels }
    }

    /// What a run repairs.
    pub(in crate::cell) fn aim_of(&self, run: &Run) -> RunSubject<'_> {
        match self.answered(run) {
            Some((response, subject)) => RunSubject::of(response, subject),
            None => self.aim_by_name(&run.plan),
        }
    }

    /// The response that a run answers, and about what: by hand the one that would have done the same.
    pub fn answered(&self, run: &Run) -> Option<(&Arc<Response>, Subject)> {
        let Some(incident) = run.incident else {
            let ordered = run.plan.ordered.as_ref()?;
            let response = self.response(ordered.response.as_ref()?.as_str())?;
            let subject = self.subject(response.name.as_str(), ordered.labels.clone());
            return Some((response, subject));
        };
        let subject = self.state.incidents.get(&incident)?.subject.clone();
        Some((self.response(subject.response.as_str())?, subject))
    }
}

/// What stands in brackets changes from look to look.
fn without_details(why: &str) -> &str {
    why.split_once(" (").map_or(why, |(head, _)| head)
}

/// What a response would be about that had come to this plan: its rung says which parameter holds which label.
fn labels_of(response: &Response, plan: &Plan) -> Vec<(String, String)> {
    let rung = response.ladder.iter().find(|rung| rung.playbook == plan.playbook);
    let given = |label: &String| {
        let holds = format!("${{subject.{label}}}");
        let is_it = |arg: &Arg| matches!(arg, Arg::Template(text) if text.source() == holds);
        let (param, _) = rung?.with.iter().find(|(_, arg)| is_it(arg))?;
        Some((label.clone(), plan.params.get(param)?.as_str()?.to_owned()))
    };
    response.subject.iter().filter_map(given).collect()
}
