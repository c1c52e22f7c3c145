//! Renders diagnostics as source excerpts, single lines, JSON or SARIF.

use std::collections::BTreeMap;

use annotate_snippets::{AnnotationKind, Group, Level, Origin, Renderer, Snippet};
use serde_json::{Value as Json, json};

use quorate_domain::rules::{
    codes,
    diagnostic::{Diagnostic, Severity},
    secrets::mask_file,
};

/// How diagnostics are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Code frames with help.
    #[default]
    Full,
    /// `file:line:column: error[Q101]: message`.
    Concise,
    /// One JSON array.
    Json,
    /// SARIF 2.1.0, which code review tools show beside the lines.
    Sarif,
}

/// Renders all diagnostics. `text_of` returns a file's contents by name, and `colour` enables terminal colours.
pub fn diagnostics<'t>(
    found: &[Diagnostic],
    text_of: impl Fn(&str) -> &'t str,
    format: Format,
    colour: bool,
) -> String {
    match format {
        Format::Full => render_snippets(found.iter(), found, text_of, colour),
        Format::Concise => found.iter().map(|one| one.to_string() + "\n").collect(),
        Format::Json => {
            let json = serde_json::to_string_pretty(found);
            json.expect("strings and numbers always have a JSON form") + "\n"
        }
        Format::Sarif => format!("{:#}\n", to_sarif(found)),
    }
}

fn to_sarif(found: &[Diagnostic]) -> Json {
    let results = found.iter().map(|one| {
        let text = one.help.iter().fold(one.message.clone(), |text, help| format!("{text} ({help})"));
        let uri = one.file.trim_start_matches("./").replace('%', "%25").replace(' ', "%20");
        let region = json!({"startLine": one.line, "startColumn": one.column});
        let place = json!({"physicalLocation": {"artifactLocation": {"uri": uri}, "region": region}});
        json!({"ruleId": one.id, "level": one.severity, "message": {"text": text}, "locations": [place]})
    });
    let rules = codes::ALL
        .iter()
        .map(|code| json!({"id": code.id, "shortDescription": {"text": code.about}}));
    let tool = json!({"driver": {"name": "quorate", "rules": rules.collect::<Json>()}});
    let run = json!({"tool": tool, "columnKind": "unicodeCodePoints", "results": results.collect::<Json>()});
    json!({"version": "2.1.0", "runs": [run]})
}

/// Renders at most `max` diagnostics with source excerpts. If there are more, errors come first and the rest are
/// counted.
pub fn render_at_most<'t>(
    max: usize,
    found: &[Diagnostic],
    text_of: impl Fn(&str) -> &'t str,
    colour: bool,
) -> String {
    if found.len() <= max {
        return diagnostics(found, text_of, Format::Full, colour);
    }
    let mut all: Vec<&Diagnostic> = found.iter().collect();
    all.sort_by_key(|one| one.severity != Severity::Error);
    let frames = render_snippets(all.into_iter().take(max), found, text_of, colour);
    let left = found.len() - max;
    format!("{frames}and {left} more; run `quorate check` to list all problems\n\n")
}

/// The summary line, such as `2 errors, 1 warning`. Empty if there are no diagnostics.
pub fn summary(found: &[Diagnostic]) -> String {
    let count = |severity| found.iter().filter(|one| one.severity == severity).count();
    let part = |count: usize, word: &str| match count {
        0 => None,
        1 => Some(format!("1 {word}")),
        _ => Some(format!("{count} {word}s")),
    };
    let parts = [part(count(Severity::Error), "error"), part(count(Severity::Warning), "warning")];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Renders the `shown` diagnostics. Possible secrets in the excerpts are masked using all of `found`, because a
/// diagnostic that is not shown can point at a secret on the same line.
fn render_snippets<'d, 't>(
    shown: impl Iterator<Item = &'d Diagnostic>,
    found: &[Diagnostic],
    text_of: impl Fn(&str) -> &'t str,
    colour: bool,
) -> String {
    let mut masked = BTreeMap::new();
    let render = |one: &'d Diagnostic| {
        let text = masked.entry(&one.file).or_insert_with(|| {
            mask_file(text_of(&one.file), found.iter().filter(|other| other.file == one.file))
        });
        render_snippet(one, text, colour) + "\n\n"
    };
    shown.map(render).collect()
}

fn render_snippet(found: &Diagnostic, text: &str, colour: bool) -> String {
    let level = match found.severity {
        Severity::Error => Level::ERROR,
        Severity::Warning => Level::WARNING,
    };
    let end = found.span.end.min(text.len());
    let span = found.span.start.min(end)..end;
    let title = level.primary_title(found.message.as_str()).id(found.id);
    let mut group = Group::with_title(title);
    let has_place = text.is_char_boundary(span.start) && text.is_char_boundary(span.end);
    if has_place && !text.is_empty() {
        let mark = AnnotationKind::Primary.span(span);
        group = group.element(Snippet::source(text).path(found.file.as_str()).annotation(mark));
    } else {
        group = group.element(Origin::path(found.file.as_str()));
    }
    if let Some(help) = &found.help {
        group = group.element(Level::HELP.message(help.as_str()));
    }
    let renderer = if colour { Renderer::styled() } else { Renderer::plain() };
    renderer.render(&[group])
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_YAML: &str = "spec:\n  steps:\n    - {name: ä, etcd.lok: {}}\n";

    fn sample_diagnostics() -> Vec<Diagnostic> {
        let start = SAMPLE_YAML.find("etcd").unwrap();
        let one = Diagnostic {
            meant_key: None,
            id: "Q203",
            severity: Severity::Error,
            message: "there is no action `etcd.lok`".into(),
            file: "a.yaml".into(),
            span: start..start + 8,
            line: 3,
            column: 17,
            help: Some("did you mean `etcd.look`?".into()),
        };
        let two = Diagnostic {
            meant_key: None,
            id: "Q008",
            severity: Severity::Warning,
            message: "cannot be read".into(),
            file: "no.yaml".into(),
            span: 0..0,
            line: 1,
            column: 1,
            help: None,
        };
        vec![one, two]
    }

    fn render_sample(format: Format) -> String {
        diagnostics(
            &sample_diagnostics(),
            |file| if file == "a.yaml" { SAMPLE_YAML } else { "" },
            format,
            false,
        )
    }

    #[test]
    fn full_shows_the_code_and_the_help() {
        insta::assert_snapshot!(render_sample(Format::Full));
    }

    #[test]
    fn truncated_output_shows_errors_first() {
        let [error, warning] = <[Diagnostic; 2]>::try_from(sample_diagnostics()).unwrap();
        let found = [warning.clone(), warning, error];
        let text = |max| render_at_most(max, &found, |_| SAMPLE_YAML, false);
        assert!(text(1).starts_with("error[Q203]"), "{}", text(1));
        let last = "\n\nand 2 more; run `quorate check` to list all problems\n\n";
        assert!(text(1).ends_with(last), "{}", text(1));
        assert_eq!(text(3), diagnostics(&found, |_| SAMPLE_YAML, Format::Full, false));
    }

    #[test]
    fn concise_is_one_line_each() {
        insta::assert_snapshot!(render_sample(Format::Concise));
    }

    #[test]
    fn json_holds_every_field() {
        insta::assert_snapshot!(render_sample(Format::Json));
    }

    #[test]
    fn the_summary_counts_by_severity() {
        assert_eq!(summary(&sample_diagnostics()), "1 error, 1 warning");
        assert_eq!(summary(&[]), "");
    }
}
