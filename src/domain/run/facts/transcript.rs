//! Renders what a finished run has read as text, for the incident that it diagnoses.

use serde_json::Value as Json;

use crate::{
    base::text,
    rules::playbook::model::StepKind,
    run::state::{Run, StepStatus},
};

/// The most bytes of a transcript. Each step's complete output stays with the run.
const TRANSCRIPT_BYTES_MAX: usize = 32 * 1024;

/// The run's failure, if any, followed by its notes and the outputs of its actions in the order in which they started.
/// Outputs are read as stored, so a reply appears as text and not again as `json`.
pub(crate) fn transcript(run: &Run) -> String {
    let cause = run.finished.as_ref().and_then(|(_, failure, _)| failure.as_ref());
    let mut sections: Vec<String> = cause.map(|it| it.message.clone()).into_iter().collect();
    let mut steps: Vec<_> = run.steps.iter().collect();
    steps.sort_by_key(|(_, state)| (state.started_at, state.order));
    for (path, state) in steps {
        let Some(step) = run.plan.step(path) else { continue };
        if let Some(output) = state.output() {
            sections.extend(step.kind.recorded_note(output).map(str::to_owned));
            let fields = output.as_object().filter(|_| matches!(step.kind, StepKind::Action(_)));
            // A field `text` states the others for people.
            let has_text = fields.is_some_and(|all| all.contains_key("text"));
            for (name, value) in
                fields.into_iter().flatten().filter(|(name, _)| !has_text || *name == "text")
            {
                sections.extend(section(&format!("{path}.{name}"), &field_text(value)));
            }
        } else if let StepStatus::Failed { failure, .. } = &state.status {
            // A message can quote the reply, so the one that is the run's cause is not repeated.
            sections.extend(if cause.is_some_and(|it| it.message.contains(&failure.message)) {
                section(&format!("{path} output"), &failure.output)
            } else {
                let both = format!("{}\n{}", failure.message, failure.output);
                section(&format!("{path} failed"), &both)
            });
        }
    }
    truncate_transcript(sections.join("\n"))
}

fn field_text(value: &Json) -> String {
    match value.as_str() {
        Some(string) => string.to_owned(),
        None if value.is_null() => String::new(),
        None => value.to_string(),
    }
}

/// A titled text, unless it is empty. Several lines start below the title, so that their columns stay aligned.
fn section(title: &str, body: &str) -> Option<String> {
    let body = body.trim_end();
    let separator = if body.contains('\n') { '\n' } else { ' ' };
    (!body.is_empty()).then(|| format!("{title}:{separator}{body}"))
}

/// Cuts a text to [`TRANSCRIPT_BYTES_MAX`], and says so at its end.
pub(crate) fn truncate_transcript(mut transcript: String) -> String {
    if transcript.len() > TRANSCRIPT_BYTES_MAX {
        let notice = format!("\n… (cut; the output had {})", text::bytes(transcript.len() as u64));
        transcript.truncate(transcript.floor_char_boundary(TRANSCRIPT_BYTES_MAX - notice.len()));
        transcript.push_str(&notice);
    }
    transcript
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_output_is_cut() {
        let cut = truncate_transcript("é".repeat(TRANSCRIPT_BYTES_MAX));
        assert!(cut.len() <= TRANSCRIPT_BYTES_MAX);
        assert!(cut.ends_with("é\n… (cut; the output had 64 KiB)"));
        assert_eq!(truncate_transcript("short".into()), "short");
    }

    #[test]
    fn tables_start_below_their_title() {
        let sections = ["a b\n1 2\n", "200", "\n"].map(|body| section("df", body));
        assert_eq!(sections, [Some("df:\na b\n1 2".to_owned()), Some("df: 200".to_owned()), None]);
    }
}
