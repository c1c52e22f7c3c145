//! An open approval request. The form carries the digest of the evidence shown beside it. Live updates change neither
//! the digest nor the evidence, so an operator approves exactly what they read.

use maud::{Markup, html};

use crate::{
    auth::identity::CallerIdentity,
    ui::{
        commands::{attest_off_control, controls_for_role, reason_field},
        pages::{command_list::render_command_phases, diagnostics::render_diagnostics, non_empty},
        widgets::{
            countdown, definition_entry, paragraphs, text_with_code_spans, text_with_times,
            timestamp,
        },
    },
};
use quorate_domain::{base::time::Time, rules::response::Role};
use quorate_explain::{ApprovalRequestView, ChangeView, FactKind, RunView};

pub(crate) struct ApprovalCard<'a> {
    pub(crate) run: &'a RunView,
    pub(crate) ask: &'a ApprovalRequestView,
    /// The lowest role that may approve.
    pub(crate) role: Role,
    pub(crate) destroys_data: bool,
    pub(crate) now: Time,
}

/// Each change as a sentence, with the fields or names that it leaves out folded beneath it.
pub(crate) fn render_changes(changes: &[ChangeView]) -> Markup {
    html! {
        @for change in changes {
            p.change.wrap { (change.text) }
            @let details = change.unquoted_details();
            @if !details.is_empty() {
                details { summary { "Show all " (details.len()) } pre.output { (details.join("\n")) } }
            }
        }
    }
}

impl ApprovalCard<'_> {
    pub(crate) fn render(&self, identity: &CallerIdentity) -> Markup {
        let Self { run, ask, .. } = self;
        html! {
            section #approval .card aria-label="Approval request" data-digest=(ask.digest) {
                h2 { (non_empty(&run.problem).unwrap_or("Approval needed")) }
                (self.render_summary())
                (render_diagnostics(&ask.diagnostics))
                p.outdated.notice.bad role="alert" hidden {
                    "The evidence has changed, so this request can no longer be approved. "
                    a href="" { "Review the new request" }
                }
                @if identity.caller.role >= Role::Operator { (self.render_form(identity.caller.role >= self.role && ask.attest_off.is_none())) }
                @if let Some(node) = &ask.attest_off {
                    (controls_for_role(identity, Role::Approver, "attest", attest_off_control(run, node.as_str())))
                } @else {
                    (controls_for_role(identity, self.role, "approve", ""))
                }
                @if self.destroys_data { small { "Afterwards, restart the clients that cache etcd data, such as API servers. The loss record has the details." } }
                @if ask.renews {
                    small { (ask.describe_expiry()) " A denial stops the run." }
                } @else {
                    small { (countdown(ask.until, self.now)) ". A denial stops the run. Without an answer, it stops at " (timestamp(ask.until)) "." }
                }
                (self.render_evidence())
            }
        }
    }

    /// Includes every warning. Only supporting detail is folded away.
    fn render_summary(&self) -> Markup {
        let (ask, facts) = (self.ask, self.ask.facts());
        let of = |kind| facts.iter().filter(move |fact| fact.kind == kind);
        let listed = facts.chunk_by(|one, next| one.kind == next.kind).filter(|group| {
            !matches!(
                group[0].kind,
                FactKind::PastDenial | FactKind::Alternative | FactKind::Verdict
            )
        });
        let may_lose = ask.loss.as_ref().is_some_and(|loss| loss.upper != Some(0));
        html! {
            @for denial in of(FactKind::PastDenial) {
                p.notice.bad { strong { "Past denial: " } (text_with_times(&denial.text)) }
            }
            dl.facts {
                (definition_entry("Action", non_empty(&self.run.description)))
                @for group in listed {
                    dt { (group[0].kind.label()) }
                    dd {
                        @match group[0].kind {
                            FactKind::Effect => (render_changes(&ask.changes)),
                            FactKind::DataLoss => {
                                p.message.loss[may_lose] { (text_with_times(&group[0].text)) }
                                @for caveat in &group[0].details { small { (text_with_code_spans(caveat)) } }
                            },
                            FactKind::Keys => {
                                p { (group[0].text) }
                                @for prefix in &group[0].details { small { (prefix) } }
                            },
                            FactKind::Subject | FactKind::Query => @for fact in group { p { (fact.text) } },
                            _ => @for fact in group { p { (text_with_code_spans(&fact.text)) } },
                        }
                    }
                }
                (definition_entry("Evidence", paragraphs(&ask.evidence).filter(|_| ask.gist.is_none())))
            }
            @for fact in of(FactKind::Alternative) {
                p.notice.info { strong { "Alternative: " } (text_with_code_spans(&fact.text)) }
            }
        }
    }

    /// Approve and deny share one reason field. The form has no submit button, so that Enter triggers neither.
    fn render_form(&self, may_approve: bool) -> Markup {
        let cluster = &self.run.cluster;
        let path = |answer: &str| format!("/api/v1/runs/{}/{answer}", self.run.id);
        html! {
            form #approve method="dialog" {
                fieldset {
                    div.pair {
                        (reason_field())
                        @if self.destroys_data && may_approve {
                            label {
                                "Type " strong { (cluster) } " to confirm"
                                input data-confirm=(cluster) autocomplete="off" autocapitalize="none" spellcheck="false";
                            }
                        }
                    }
                    div.actions {
                        @if may_approve {
                            button.(if self.destroys_data { "danger" } else { "primary" })
                                type="button" name="digest" value=(self.ask.digest)
                                data-command=(path("approve")) data-success="Approved." data-needs-confirmation { "Approve" }
                        }
                        button type="button" data-command=(path("deny")) { "Deny" }
                    }
                }
            }
        }
    }

    fn render_evidence(&self) -> Markup {
        let ask = self.ask;
        html! {
            details {
                summary { "Full evidence" }
                dl.facts {
                    (definition_entry("Verdict", ask.gist.as_ref().and_then(|gist| non_empty(&gist.verdict))))
                    (definition_entry("Evidence", paragraphs(&ask.evidence)))
                    (definition_entry("Loss bounds", ask.loss.as_ref().and_then(|loss| paragraphs(&loss.rests_on))))

                    dt { "CLI" } dd { code { (ask.granting_command(self.run).line()) } }
                }
            }
            @if !ask.command_phases.is_empty() {
                details {
                    summary { "Commands after approval" }
                    (render_command_phases(&ask.command_phases))
                }
            }
        }
    }
}
