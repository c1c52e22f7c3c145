//! Shows messages that exist only as text in the UI's terms: those stored in journals, and those of playbooks.
//!
//! A command between backticks is replaced with the button or page that does the same. A command that the UI lacks stays
//! as it is. Next steps have typed commands instead, which `steps` renders.

use maud::{Markup, html};

use super::{
    pages::run_form::filled_form_path,
    widgets::{link, percent_encode, with_unbroken_times},
};
use quorate_domain::{
    base::text::{self, capitalize},
    incident::reason::Reason,
};
use quorate_explain::status::with_verdict_names;

/// A message, with its commands replaced, other parts between backticks shown as code, and no reason code.
pub(super) fn text_with_code_spans(text: &str) -> Markup {
    let text = with_verdict_names(&without_reason_code(text));
    if text.matches('`').count() % 2 == 1 {
        return with_unbroken_times(&text);
    }
    // No dialog has this option, so a message that advises it keeps its commands.
    let needs_cli = text.contains("`--since`");
    let parts: Vec<&str> = text.split('`').collect();
    html! {
        @for pair in parts.chunks(2) {
            @if let Some(code) = pair.get(1) { (render_span(pair[0], code, needs_cli)) } @else { (with_unbroken_times(pair[0])) }
        }
    }
}

/// Drops the code from a status such as `Waiting (grace): …`. The explanation follows it.
fn without_reason_code(text: &str) -> String {
    let stripped = text.split_once(": ").and_then(|(head, explanation)| {
        let (label, code) = head.strip_suffix(')')?.rsplit_once(" (")?;
        Reason::parse(code).map(|_| format!("{label}: {explanation}"))
    });
    stripped.unwrap_or_else(|| text.to_owned())
}

/// Renders a code span and the words before it. A "run" or "use" before a replaced command is replaced too.
fn render_span(before: &str, code: &str, needs_cli: bool) -> Markup {
    let Some(control) = ui_equivalent(code).filter(|_| !needs_cli) else {
        return html! { (with_unbroken_times(before)) code { (code) } };
    };
    let words = before.trim_end();
    let last = words.split_whitespace().next_back().unwrap_or_default();
    let verb = match last {
        "run" | "use" => control.verb().to_owned(),
        "Run" | "Use" => capitalize(control.verb()),
        _ => {
            let starts_sentence = words.is_empty() || words.ends_with('.');
            return html! { (with_unbroken_times(before)) (control.render_name(starts_sentence)) };
        }
    };
    let kept = &words[..words.len() - last.len()];
    html! { (with_unbroken_times(kept)) (verb) " " (control.render_name(false)) }
}

/// A command line of the CLI.
#[derive(Default)]
struct CliCommand {
    /// The subcommand and its positional arguments.
    words: Vec<String>,
    /// Each option with its value, which is empty for a switch.
    options: Vec<(String, String)>,
}

impl CliCommand {
    /// Returns `None` for another program, or for an option that the UI lacks.
    fn parse(line: &str) -> Option<Self> {
        let mut rest = shlex::split(line.trim_start().strip_prefix("quorate ")?)?.into_iter();
        let mut command = Self::default();
        while let Some(word) = rest.next() {
            match word.strip_prefix("--") {
                None => command.words.push(word),
                Some(name @ ("reason" | "digest" | "cluster" | "set" | "override")) => {
                    command.options.push((name.to_owned(), rest.next()?));
                }
                Some(
                    name @ ("gone" | "despite-data" | "new-machine" | "revoke" | "full" | "watch"),
                ) => {
                    command.options.push((name.to_owned(), String::new()));
                }
                Some(_) => return None,
            }
        }
        Some(command)
    }

    /// The word at `index`, unless it is a placeholder such as `CLUSTER`.
    fn word(&self, index: usize) -> Option<&str> {
        self.words.get(index).map(String::as_str).filter(|word| !is_placeholder(word))
    }

    fn values(&self, option: &str) -> Vec<&str> {
        let given = self.options.iter().filter(|(name, _)| name == option);
        given.map(|(_, value)| value.as_str()).collect()
    }

    fn has(&self, option: &str) -> bool {
        self.options.iter().any(|(name, _)| name == option)
    }

    fn playbook(&self) -> Option<&str> {
        self.word(1).filter(|_| matches!(self.word(0), Some("run" | "plan")))
    }

    /// The form that does the same, if the command names both a playbook and a cluster.
    fn filled_form(&self) -> Option<FilledForm> {
        let playbook = self.playbook()?;
        let cluster = self.values("cluster").into_iter().find(|name| !is_placeholder(name))?;
        let path = filled_form_path(cluster, playbook, &self.values("set"));
        Some(FilledForm { playbook: playbook.to_owned(), path })
    }

    /// What is left to enter in the form or dialog that replaces the command.
    fn inputs(&self) -> Vec<String> {
        let mut inputs = Vec::new();
        if self.filled_form().is_none() {
            inputs.extend(self.playbook().map(|name| format!("choose {name}")));
            for pair in self.values("set") {
                inputs.push(format!("set {}", pair.replacen('=', " to ", 1)));
            }
        }
        // The form offers overrides only with a preview.
        inputs.extend(self.has("override").then(|| "select Preview".to_owned()));
        inputs.extend(
            self.values("override")
                .iter()
                .map(|guard| format!("tick “{guard}” under “Override guards”")),
        );
        for (option, label) in [
            ("despite-data", "Attest even if its data is still readable"),
            ("new-machine", "Its machine is permanently off and has been replaced"),
        ] {
            inputs.extend(self.has(option).then(|| format!("tick “{label}”")));
        }
        inputs
    }
}

fn is_placeholder(word: &str) -> bool {
    ["CLUSTER", "MEMBER", "NAME", "PLAYBOOK", "RUN", "LOSS"].contains(&word)
}

/// The form that runs a playbook, with its parameters filled in.
struct FilledForm {
    playbook: String,
    path: String,
}

/// A page, or a button on it.
struct Control {
    button: Option<String>,
    /// The page's kind, such as `run`.
    page: &'static str,
    /// The ID or name of the page's subject, if the command gives it.
    subject: Option<String>,
    /// Takes the place of the button and its page.
    form: Option<FilledForm>,
    inputs: Vec<String>,
}

impl Control {
    fn verb(&self) -> &'static str {
        if self.button.is_some() { "select" } else { "open" }
    }

    fn render_name(&self, starts_sentence: bool) -> Markup {
        let article = if starts_sentence && self.button.is_none() { "The" } else { "the" };
        let page = match (self.page, self.subject.as_deref()) {
            ("doctor", cluster) => html! {
                a href={ "/ui/doctor?cluster=" (percent_encode(cluster.unwrap_or_default())) } { (article) " Doctor page" }
            },
            ("losses", _) => html! { a href="/ui/losses" { (article) " Losses page" } },
            (kind, Some(id)) => {
                let collection =
                    if kind == "loss" { "losses".to_owned() } else { format!("{kind}s") };
                link(&collection, id, format!("{article} {kind}'s page"))
            }
            (kind, None) => html! { (article) " " (kind) "'s page" },
        };
        html! {
            @if let Some(button) = &self.button { strong { (button) } " on " }
            @if let Some(form) = &self.form { a href=(form.path) { (article) " form for " (form.playbook) } } @else { (page) }
            @if !self.inputs.is_empty() { " (" (text::list(&self.inputs)) ")" }
        }
    }
}

/// The button or page that does what a command line does. The labels are those of `ui::commands` and of the pages.
fn ui_equivalent(line: &str) -> Option<Control> {
    let command = CliCommand::parse(line)?;
    let (first, cluster) = (command.word(1), command.values("cluster").first().copied());
    let member = command.word(2).unwrap_or("…");
    let attest = if command.has("revoke") {
        format!("Revoke attestation of {member}")
    } else {
        format!("Attest {member} lost")
    };
    let has_prefix = |prefix: &str| first.is_some_and(|id| id.starts_with(prefix));
    let (button, page, subject) = match command.word(0)? {
        "approve" => (Some("Approve"), "run", first),
        "deny" => (Some("Deny"), "run", first),
        "stop" => (Some("Stop run"), "run", first),
        "resume" => (Some("Resume"), "run", first),
        "abandon" => (Some("Abandon"), "run", first),
        "ack" => (Some("Acknowledge"), "loss", first),
        "pause" => (Some("Pause repairs"), "cluster", first),
        "unpause" => (Some("Unpause repairs"), "cluster", first),
        "reset-breaker" => (Some("Reset circuit breaker"), "cluster", first),
        "attest" => (Some(attest.as_str()), "cluster", first),
        "run" | "plan" => (Some("Run a playbook"), "cluster", cluster),
        "runs" if command.words.len() == 1 => (None, "cluster", cluster),
        "runs" => (None, "run", first),
        "why" if has_prefix("run_") => (None, "run", first),
        "why" if has_prefix("inc_") => (None, "incident", first),
        "why" | "losses" if has_prefix("loss_") => (None, "loss", first),
        "why" | "clusters" => (None, "cluster", first),
        "doctor" => (None, "doctor", first),
        "losses" => (None, "losses", None),
        _ => return None,
    };
    let form = command.filled_form();
    Some(Control {
        button: button.filter(|_| form.is_none()).map(str::to_owned),
        page,
        subject: subject.filter(|id| !is_placeholder(id)).map(str::to_owned),
        form,
        inputs: command.inputs(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visible_text(markup: &Markup) -> String {
        markup
            .0
            .split('<')
            .map(|part| part.split_once('>').map_or(part, |(_, text)| text))
            .collect()
    }

    #[test]
    fn commands_become_buttons_and_pages() {
        for (message, shown) in [
            ("Run `quorate clusters c1` to see why.", "Open the cluster's page to see why."),
            ("Wait. `quorate doctor` names it.", "Wait. The Doctor page names it."),
            (
                "Then run `quorate resume run_1 --reason '…'` or `quorate abandon RUN`.",
                "Then select Resume on the run's page or Abandon on the run's page.",
            ),
            ("Waiting (grace): it lasts.", "Waiting: it lasts."),
            ("The verdict is leaderless_alive: x.", "The verdict is “no leader”: x."),
            ("Failed (m1): it exited.", "Failed (m1): it exited."),
        ] {
            assert_eq!(visible_text(&text_with_code_spans(message)), shown);
        }
    }

    #[test]
    fn stored_command_links_filled_form() {
        let shown = text_with_code_spans(
            "Run `quorate run fix --cluster c1 --set 'note=a&b=c' --override backoff`.",
        );
        assert_eq!(
            visible_text(&shown),
            "Open the form for fix (select Preview and tick “backoff” under “Override guards”)."
        );
        let href = "href=\"/ui/clusters/c1/run?playbook=fix&amp;param.note=a%26b%3Dc\"";
        assert!(shown.0.contains(href), "{}", shown.0);
    }

    #[test]
    fn incomplete_command_names_form_inputs() {
        assert_eq!(
            visible_text(&text_with_code_spans(
                "Run `quorate run fix --cluster CLUSTER --set member=m2`."
            )),
            "Select Run a playbook on the cluster's page (choose fix and set member to m2)."
        );
        let shown = text_with_code_spans("Run `quorate run PLAYBOOK --cluster c1`.");
        assert!(shown.0.contains("href=\"/ui/clusters/c1\""), "{}", shown.0);
    }

    #[test]
    fn times_stay_on_one_line() {
        assert_eq!(
            text_with_code_spans("<Z> ended at 2030-01-01T00:00:00Z.").0,
            "&lt;Z&gt; ended at <span class=\"timestamp\">2030-01-01T00:00:00Z.</span>"
        );
    }

    #[test]
    fn cli_only_commands_stay() {
        for command in ["quorate rbac", "quorate doctor --config x", "etcdctl member list"] {
            let shown = text_with_code_spans(&format!("Run `{command}`."));
            assert_eq!(shown.0, format!("Run <code>{command}</code>."));
        }
    }

    #[test]
    fn command_arguments_stay_text() {
        let shown = text_with_code_spans("Run `quorate attest '../<i>' '<b>'`.").0;
        assert!(shown.contains("Attest &lt;b&gt; lost"), "{shown}");
        assert!(shown.contains("href=\"/ui/clusters/..%2F%3Ci%3E\""), "{shown}");
    }
}
