//! `quorate schema`: what a kind of file may hold, for editors or for people.

use super::{
    args::{FileKind, Schema},
    out::Out,
    render::{self, keys},
};
use crate::{
    config,
    domain::rules::{form::Grammar, playbook, response, scenario},
    targets::catalogue::catalogue,
};

const HOW: &str = "\
Made by `quorate schema --markdown`. Durations are written as `1d2h3m4s5ms`, sizes as `10MiB`. A path that is not absolute
begins at the folder of the file that it stands in. Secrets are only ever named by their files, and the environment is not
expanded.
";

pub(super) fn grammar(kind: FileKind) -> Grammar {
    match kind {
        FileKind::Response => response::parse::grammar::grammar(),
        FileKind::Playbook => playbook::parse::grammar::grammar(&catalogue()),
        FileKind::Scenario => scenario::grammar::grammar(),
        FileKind::Config => config::grammar(),
    }
}

pub(super) fn schema(asked: &Schema, out: &mut Out) {
    let grammar = grammar(asked.kind);
    if !asked.markdown {
        return out.text(render::schema::schema(&grammar));
    }
    out.text(format!("# {}\n\n{HOW}", grammar.title));
    for (part, entries) in keys::entries(&grammar) {
        out.line(if part.is_empty() { String::new() } else { format!("\n## {part}\n") });
        for (path, text) in entries {
            out.line(format!("- **{path}**: {text}"));
        }
    }
}
