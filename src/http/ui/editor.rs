//! The list of rule files and the playbook editor. `assets/editor.js` fills in the results.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    http::Uri,
    response::{IntoResponse as _, Response},
};
use maud::{Markup, html};
use serde::Deserialize;

use super::{
    commands::controls_for_role,
    layout::{self, NavSection},
    repairs::repairs_card,
    widgets::percent_encode,
};
use crate::{
    ApiState,
    auth::{
        identity::{AuthMethod, CallerIdentity},
        middleware::redirect_to_login,
    },
    error::{Refusal, truncate_value},
    routes::rules::unknown_file_error,
};
use quorate_domain::rules::response::Role;

/// A starting point for a new file.
struct Template {
    name: &'static str,
    purpose: &'static str,
    text: &'static str,
}

const TEMPLATES: [Template; 4] = [
    Template {
        name: "playbook",
        purpose: "The steps of a repair.",
        text: include_str!("templates/playbook.yaml"),
    },
    Template {
        name: "response",
        purpose: "Confirms an alert, then runs a playbook.",
        text: include_str!("templates/response.yaml"),
    },
    Template {
        name: "hook",
        purpose: "Adds steps to an existing playbook.",
        text: include_str!("templates/hook.yaml"),
    },
    Template {
        name: "override",
        purpose: "Changes the settings of an existing response.",
        text: include_str!("templates/override.yaml"),
    },
];

#[derive(Deserialize)]
pub(super) struct EditorQuery {
    /// The name of a loaded file. Empty for a new one.
    file: Option<String>,
    /// The template of a new file. The default is `playbook`.
    template: Option<String>,
    /// The cluster whose policy the list shows. The default is the first.
    cluster: Option<String>,
}

pub(super) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    uri: Uri,
    selection: Result<Query<EditorQuery>, QueryRejection>,
) -> Result<Response, Refusal> {
    if identity.method == AuthMethod::Anonymous {
        return Ok(redirect_to_login(&uri));
    }
    if let Err(refusal) = identity.caller.require(Role::Operator) {
        let notice = controls_for_role(&identity, Role::Operator, "read and edit playbooks", "");
        let body = html! { header.title { h1 { "Playbooks" } } section.card { (notice) } };
        let page = layout::render_page(Some(&identity), NavSection::Playbooks, "Playbooks", body);
        return Ok((refusal.status().0, page).into_response());
    }
    let Query(selection) = selection.map_err(|error| Refusal::Usage(error.body_text()))?;
    let tools = api.rule_tools()?;
    let content = match selection.file.as_deref() {
        None => {
            let state = api.handle.state();
            let cell = match &selection.cluster {
                Some(name) => Some(state.cell(name).ok_or_else(|| {
                    Refusal::NotFound(format!("there is no cluster {}", truncate_value(name)))
                })?),
                None => state.cells_after(None, 1).pop(),
            };
            render_file_list(
                tools.files(),
                &repairs_card(&state.settings().rules, cell.as_deref(), &*tools),
            )
        }
        Some("") => {
            render_editor(None, template_text(selection.template.as_deref().unwrap_or("playbook"))?)
        }
        Some(name) => render_editor(
            Some(name),
            tools.files().get(name).ok_or_else(|| unknown_file_error(name))?,
        ),
    };
    let body = html! {
        link rel="stylesheet" href="/ui/assets/editor.css";
        @if let Some(error) = api.reload_error() {
            p.notice.warn { "The last reload failed, so the files on disk may differ from these: " (error) }
        }
        (content)
    };
    Ok(layout::render_page(Some(&identity), NavSection::Playbooks, "Playbooks", body))
}

fn template_text(name: &str) -> Result<&'static str, Refusal> {
    match TEMPLATES.iter().find(|template| template.name == name) {
        Some(template) => Ok(template.text),
        None => Err(Refusal::NotFound(format!("there is no template {}", truncate_value(name)))),
    }
}

/// The folder and the file name.
fn split_folder_and_file(name: &str) -> (&str, &str) {
    name.rsplit_once('/').unwrap_or((".", name))
}

fn render_file_list(files: &BTreeMap<String, String>, repairs: &Markup) -> Markup {
    let mut folders = BTreeMap::<_, Vec<_>>::new();
    for name in files.keys() {
        folders.entry(split_folder_and_file(name).0).or_default().push(name);
    }
    html! {
        header.title {
            h1 { "Playbooks" }
            p { "Open a file to edit, check and test it. The result is a download: nothing changes on the server." }
        }
        ul.card.templates {
            @for template in &TEMPLATES {
                li {
                    a.button href={ "/ui/playbooks?file=&template=" (template.name) } { "New " (template.name) }
                    small { (template.purpose) }
                }
            }
        }
        @if files.is_empty() {
            p.empty { "No rules are loaded. Set " code { "rules: builtin" } " in quorate.yaml." }
        }
        (repairs)
        @for (folder, names) in folders {
            section.card.rule-files {
                h2 { (folder.replace("<built-in>/", "Built-in ")) }
                ul {
                    @for name in names {
                        li { a href={ "/ui/playbooks?file=" (percent_encode(name)) } { (split_folder_and_file(name).1) } }
                    }
                }
            }
        }
    }
}

fn render_editor(file: Option<&str>, text: &str) -> Markup {
    let name = file.map_or("new.yaml", |file| split_folder_and_file(file).1);
    html! {
        header.title {
            h1 { (name) }
            p { "Edits are not saved on the server. Download the file and deploy it with your rules." }
        }
        div.editor {
            section.card {
                h2 { label for="source" { "YAML" } }
                div.editor-text {
                    div #lines aria-hidden="true" {}
                    div.editor-layers {
                        // The HTML parser drops the first newline of a textarea.
                        textarea #source data-file=[file] data-name=(name) wrap="off" spellcheck="false" autocapitalize="off" aria-describedby="keys" {
                            "\n" (text)
                        }
                    }
                }
                small #keys { "Tab indents and Shift+Tab outdents. To leave the field, press Esc, then Tab." }
                p #invalid .notice.bad hidden { "This draft has errors, so quorate would refuse to load it. See " a href="#problems" { "Problems" } "." }
                div.actions {
                    button #download .primary type="button" { "Download file" }
                    button #patch type="button" disabled { "Download patch" }
                }
            }
            div {
                div #replacement .notice.warn role="status" hidden {
                    p { strong { "This file would replace the built-in " span #replaced {} "." } }
                    p {
                        "Your copy would receive no fixes when you upgrade quorate. To keep the built-in rule, change "
                        code { "metadata.name" } ", or write a "
                        a href="/ui/playbooks?file=&template=hook" { "hook" } " or an "
                        a href="/ui/playbooks?file=&template=override" { "override" } " instead."
                    }
                }
                section.card { h2 { "Problems" } p #summary role="status" {} ul #problems {} }
                section.card { h2 { "Phases" } div #outline {} }
                section.card {
                    h2 { "Tests" }
                    p.muted { "Scenarios run on a model. The backtest re-evaluates past decisions." }
                    div.actions {
                        button #scenarios type="button" { "Run scenarios" }
                        button #backtest type="button" { "Backtest" }
                    }
                    p #outcome role="status" {}
                    div #results {}
                }
                section.card { h2 { "Changes" } pre #diff {} }
            }
        }
        script type="module" src="/ui/assets/editor.js" {}
    }
}
