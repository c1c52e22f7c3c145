//! The results of checking and testing a draft from the playbook editor.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use similar::TextDiff;
use utoipa::ToSchema;

use super::run_steps::step_kind_label;
use quorate_domain::rules::{
    diagnostic::Diagnostic,
    has_errors,
    playbook::model::{Playbook, Step, StepKind},
};

const DIAGNOSTICS_MAX: usize = 100;
const PLAYBOOKS_MAX: usize = 50;

/// The file name of a draft in diagnostics.
pub const DRAFT_NAME: &str = "<draft>";

/// An edited rule file. The server never saves it.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Draft {
    /// The name of the loaded file that the draft replaces. Omit it for a new file.
    pub file: Option<String>,
    /// The YAML text, at most 1 MiB.
    pub text: String,
}

/// The time limit for computing a diff. After it, the diff is still correct but may not be minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of checking a draft.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = CheckView)]
pub struct DraftCheckView {
    /// Whether there are no errors.
    valid: bool,
    /// The number of errors and warnings.
    problems: usize,
    /// The first 100 problems, errors first.
    diagnostics: Vec<DiagnosticView>,
    /// The first 50 playbooks that the draft defines, or changes with a hook.
    playbooks: Vec<PlaybookOutline>,
    /// A unified diff against the loaded file. Empty if nothing changed.
    diff: String,
    /// The built-in responses and playbooks that the draft would replace, because it uses their names.
    replaces: Vec<ReplacedRule>,
}

/// A built-in rule that a draft would replace.
#[derive(Debug, Serialize, ToSchema)]
struct ReplacedRule {
    /// `Response` or `Playbook`.
    kind: String,
    /// The rule's name.
    name: String,
}

impl DraftCheckView {
    /// `original` is the text that the draft replaces.
    pub fn new<'p>(
        draft: &Draft,
        original: &str,
        mut found: Vec<Diagnostic>,
        playbooks: impl Iterator<Item = &'p Playbook>,
    ) -> Self {
        found.sort_by_key(|one| (one.severity, one.file != DRAFT_NAME, one.line));
        let name = draft.file.as_deref().unwrap_or("new.yaml");
        let diff =
            TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(original, draft.text.as_str());
        Self {
            valid: !has_errors(&found),
            problems: found.len(),
            diagnostics: found
                .into_iter()
                .take(DIAGNOSTICS_MAX)
                .map(|one| DiagnosticView::new(one, &draft.text))
                .collect(),
            playbooks: playbooks.take(PLAYBOOKS_MAX).map(PlaybookOutline::new).collect(),
            diff: diff.unified_diff().header(name, name).to_string(),
            replaces: Vec::new(),
        }
    }

    /// Sets the kind and name of each built-in rule that the draft would replace.
    #[must_use]
    pub fn replacing(mut self, rules: Vec<(String, String)>) -> Self {
        self.replaces = rules.into_iter().map(|(kind, name)| ReplacedRule { kind, name }).collect();
        self
    }
}

/// A problem in a rule file.
#[derive(Debug, Serialize, ToSchema)]
struct DiagnosticView {
    /// The code, such as `Q101`.
    id: &'static str,
    /// `error` or `warning`.
    severity: String,
    /// The problem.
    message: String,
    /// A suggested fix.
    help: Option<String>,
    /// The name of a loaded file, or `<draft>`.
    file: String,
    /// The line, from 1.
    line: usize,
    /// The start and end in the draft, in UTF-16 code units. Null for other files.
    selection: Option<[usize; 2]>,
}

impl DiagnosticView {
    fn new(found: Diagnostic, text: &str) -> Self {
        let Diagnostic { id, severity, message, file, span, line, help, .. } = found;
        let units = |offset| text[..text.floor_char_boundary(offset)].encode_utf16().count();
        let selection = (file == DRAFT_NAME).then(|| [span.start, span.end].map(units));
        Self { id, severity: severity.to_string(), message, help, file, line, selection }
    }
}

/// A playbook with its phases, hooks and calls resolved.
#[derive(Debug, Serialize, ToSchema)]
struct PlaybookOutline {
    /// The playbook's name.
    name: String,
    /// The names of its parameters.
    params: Vec<String>,
    /// Its phases, in order.
    phases: Vec<PhaseOutline>,
}

/// A built-in phase, a hook, or a step outside both.
#[derive(Debug, Serialize, ToSchema)]
struct PhaseOutline {
    /// The title.
    title: String,
    /// Whether a hook added it.
    hook: bool,
    /// Whether it contains a step that cannot be rolled back.
    irreversible: bool,
    /// One line for each step, indented inside loops and calls.
    steps: Vec<String>,
}

impl PlaybookOutline {
    fn new(playbook: &Playbook) -> Self {
        let params = playbook.params.iter().map(|param| param.name.clone()).collect();
        Self { name: playbook.name.to_string(), params, phases: outline_phases(&playbook.steps) }
    }
}

fn outline_phases(steps: &[Step]) -> Vec<PhaseOutline> {
    let groups = steps.chunk_by(|one, next| one.phase.is_some() && one.phase == next.phase);
    let outline = |group: &[Step]| {
        let first = &group[0];
        let title = match (&first.phase, &first.kind) {
            (Some(title), _) => title.clone(),
            (None, StepKind::Call { steps, .. }) if first.when.is_none() => {
                return outline_phases(steps);
            }
            (None, StepKind::Approve(_)) => "Request approval".into(),
            (None, _) => first.title.clone().unwrap_or_else(|| format!("Step {}", first.name)),
        };
        let mut phase =
            PhaseOutline { title, hook: first.is_hook, irreversible: false, steps: Vec::new() };
        phase.add_steps(group, 0);
        vec![phase]
    };
    groups.flat_map(outline).collect()
}

impl PhaseOutline {
    fn add_steps(&mut self, steps: &[Step], depth: usize) {
        for step in steps {
            let note = if step.when.is_some() { " (conditional)" } else { "" };
            self.steps.push(format!(
                "{}{}: {}{note}",
                "  ".repeat(depth),
                step.name,
                step_kind_label(&step.kind)
            ));
            self.irreversible |= step.irreversible;
            if let StepKind::Foreach { steps, .. } | StepKind::Call { steps, .. } = &step.kind {
                self.add_steps(steps, depth + 1);
            }
        }
    }
}

/// The result of one scenario.
#[derive(Debug, Serialize, ToSchema)]
pub struct ScenarioView {
    /// The scenario's name.
    pub name: String,
    /// `passed`, `failed`, or `timed_out` if the request's time ran out before the scenario finished.
    pub result: &'static str,
    /// The unmet expectations.
    pub failures: Vec<String>,
    /// The simulated events.
    pub timeline: Vec<String>,
}

/// The result of a backtest.
#[derive(Debug, Serialize, ToSchema)]
pub struct BacktestView {
    /// The number of incidents in the journal.
    pub incidents: usize,
    /// The number of decisions that were re-evaluated.
    pub decisions: usize,
    /// The first differing decision of each incident.
    pub changed: Vec<ChangedDecision>,
}

/// A decision that the draft would have made differently.
#[derive(Debug, Serialize, ToSchema)]
pub struct ChangedDecision {
    /// The incident's id.
    pub incident: String,
    /// The response and its target.
    pub subject: String,
    /// The decision in the journal.
    pub recorded: String,
    /// The decision with the draft.
    pub draft: String,
}
