//! What a run asks: in ten lines for whoever is woken, or whole.
//!
//! The short form grows by a line for each warning. It leaves out only the readings of members that serve, what the
//! sentence on the loss says already, and the checks between the commands.

use super::{Page, at, loss};
use quorate_domain::run::event::Gist;
use quorate_http::views::{AskView, RunView, StepView};

const NO_RETURN: &str = "======== point of no return: what follows is not taken back ========";

/// Below the steps of the run.
pub(super) fn whole(view: &RunView, ask: &AskView, page: &mut Page) {
    let is_final = ask.no_return_at.is_some() || view.steps.iter().any(|step| step.irreversible);
    let past = if is_final { ", past what cannot be taken back" } else { "" };
    page.head(&format!("it asks: may it go on{past}?"));
    page.maybe("asks as", ask.why.as_ref());
    page.maybe("survivor", ask.survivor.as_ref().map(ToString::to_string));
    if let Some(expected) = &ask.loss {
        loss::bounds("loss", expected, page);
    }
    for line in &ask.evidence {
        page.field("evidence", line);
    }
    page.maybe("instead", ask.gist.as_ref().and_then(|gist| gist.instead.as_ref()));
    page.maybe("takes", ask.takes.as_ref());
    for (place, command) in ask.commands.iter().enumerate() {
        if ask.no_return_at == Some(place) {
            page.field("", NO_RETURN);
        }
        page.field("will run", command);
    }
    page.field("expires", format!("{}: then it is taken back", at(ask.until)));
    answers(view, ask, page);
}

/// What has to be weighed, first; then what a yes sets off.
pub(super) fn short(view: &RunView, ask: &AskView, page: &mut Page) {
    let (playbook, cluster, until) = (&view.playbook, &view.cluster, at(ask.until));
    page.head(&format!(
        "Approval needed: {playbook} on {cluster}. Without approval, the run is rolled back at {until}"
    ));
    page.maybe("asks as", ask.why.as_ref());
    if let Some(gist) = &ask.gist {
        self::gist(ask, gist, page);
    } else {
        for line in &ask.evidence {
            page.field("evidence", line);
        }
        page.maybe("survivor", ask.survivor.as_ref().map(ToString::to_string));
    }
    if let Some(expected) = &ask.loss {
        page.field("loss", &expected.text);
        page.field("", ask.caveats.join("; "));
    }
    for note in view.steps.iter().filter_map(StepView::note).flat_map(str::lines) {
        page.field("note", note);
    }
    page.maybe("takes", ask.takes.as_ref());
    answers(view, ask, page);
    page.head("a yes runs (`--full` shows the checks between, all evidence, and the steps so far)");
    for (place, command) in ask.commands.iter().enumerate() {
        if ask.no_return_at == Some(place) {
            page.line(NO_RETURN);
        }
        // a comment stays where the commands below it depend on it, and so do the lines of a diff
        if !command.starts_with("# ") || command.starts_with("#  ") || command.contains(" (when ") {
            page.line(command);
        }
    }
}

fn gist(ask: &AskView, gist: &Gist, page: &mut Page) {
    page.maybe("verdict", gist.subject.as_ref());
    page.field(if gist.subject.is_some() { "etcd" } else { "verdict" }, &gist.verdict);
    page.maybe("away", (!gist.away.is_empty()).then(|| gist.away.join("; ")));
    page.maybe("instead", gist.instead.as_ref());
    let mut warnings: Vec<&str> = gist.warnings.iter().map(String::as_str).collect();
    if let Some(survivor) = &ask.survivor {
        let begins = format!("{survivor}: ");
        let kept = gist.kept.map(|revision| format!(", at revision {revision}"));
        let mut line = vec![format!("{survivor}{}", kept.unwrap_or_default())];
        let own = warnings.extract_if(.., |warning| warning.starts_with(&begins));
        line.extend(own.map(|warning| warning[begins.len()..].to_owned()));
        page.field("survivor", line.join("; "));
    }
    for warning in warnings {
        page.field("warning", warning);
    }
}

fn answers(view: &RunView, ask: &AskView, page: &mut Page) {
    page.line(format!("yes:  quorate approve {} --digest {} --reason '…'", view.id, ask.digest));
    page.line(format!("no:   quorate deny {} --reason '…'", view.id));
}
