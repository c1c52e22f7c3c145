//! Every diagnostic there is, in one table: a stable id, its severity, what it is about.
//!
//! An id is never used for something else later. Each has a test that triggers it.

use super::diagnostic::Severity::{self, Error, Warning};

/// One kind of problem.
#[derive(Debug, PartialEq, Eq)]
pub struct Code {
    /// As `Q101`.
    pub id: &'static str,
    /// How bad it is.
    pub severity: Severity,
    /// What it is about, for the reference page.
    pub about: &'static str,
}

macro_rules! codes {
    ($($name:ident $id:literal $severity:ident $about:literal;)*) => {
        $(#[doc = $about] pub static $name: Code = Code { id: $id, severity: $severity, about: $about };)*

        /// All of them, by id.
        pub static ALL: &[&Code] = &[$(&$name),*];
    };
}

codes! {
    // The text.
    NOT_YAML "Q001" Error "The text is not YAML.";
    DUPLICATE_KEY "Q002" Error "A key is given twice.";
    ALIAS "Q003" Error "An alias that refers to itself, or a merge key whose value is not a map.";
    TAG "Q004" Error "A YAML tag; mostly a condition that begins with `!` without quotes.";
    FLOW_TEMPLATE "Q005" Error "`${…}` without quotes inside `{…}`.";
    TOO_LARGE "Q006" Error "The file is too large or nested too deeply.";
    BAD_KEY "Q007" Error "A key that is not a plain name.";
    UNREADABLE "Q008" Error "The file cannot be read.";
    // The shape.
    UNKNOWN_KEY "Q101" Error "A key that is not known here.";
    MISSING_KEY "Q102" Error "A required key is missing.";
    WRONG_TYPE "Q103" Error "A value of the wrong type.";
    NOT_A_WORD "Q104" Error "A word that is not in the closed list.";
    BAD_NAME "Q105" Error "A name that does not fit its pattern.";
    BAD_UNIT "Q106" Error "A duration, size or share that cannot be read.";
    OUT_OF_RANGE "Q107" Error "A number or list outside its bounds.";
    NOT_SUPPORTED "Q108" Error "A key of the contract that this version does not support yet.";
    UNKNOWN_KIND "Q109" Error "A document of an unknown kind or version.";
    BAD_MATCHER "Q110" Error "An alert matcher that cannot be read.";
    BAD_EXPRESSION "Q111" Error "An expression or template that cannot be read or does not fit its types.";
    DEPRECATED "Q112" Warning "A form from an earlier version that still works. The message names its replacement.";
    // One playbook.
    DUPLICATE_STEP "Q201" Error "A step name is used twice.";
    ONE_ACTION "Q202" Error "A step needs exactly one action or control key.";
    UNKNOWN_ACTION "Q203" Error "An action that is not in the catalogue.";
    BAD_ARGUMENT "Q204" Error "An unknown, missing or ill-typed argument of an action.";
    SECOND_IRREVERSIBLE "Q205" Error "More than one point of no return on one path.";
    IRREVERSIBLE_CONTINUE "Q206" Error "An irreversible step cannot go on after an error.";
    FINAL_FORWARD "Q207" Error "An action that cannot be taken back is in a step that is not irreversible.";
    DESTROYS_MISSING "Q208" Error "A playbook with an irreversible step must say what it destroys.";
    FENCE_BEFORE_APPROVE "Q209" Error "A member that serves is stopped or moved before the run asked.";
    NOT_HERE "Q210" Error "A key that does not go with this kind of step.";
    NAME_TAKEN "Q211" Error "A name that hides another one.";
    BAD_DEFAULT "Q212" Error "A parameter's default or bounds contradict its declaration.";
    LOSS_NOT_RECORDED "Q213" Warning "A playbook destroys data but does not choose a survivor or record the loss.";
    NO_MEMBER_PARAM "Q214" Warning "A playbook destroys a member but no parameter names one.";
    CALL_CIRCLE "Q215" Error "Playbooks that call each other in a circle.";
    DESTROYS_LESS "Q216" Warning "A playbook declares that it destroys less than an action or playbook that it calls. It is not run.";
    FENCE_WITHOUT_UNDO "Q217" Warning "A playbook stops or moves a member before the point of no return, without an `undo`. It is not run.";
    NO_IRREVERSIBLE "Q218" Warning "A playbook destroys data without a point of no return. It is not run.";
    VERIFY_MISSING "Q219" Warning "A playbook destroys something and has no `verify`.";
    SHOWS_TOO_LITTLE "Q220" Warning "An approval of data loss omits the evidence, the loss or the commands. All three are shown anyway.";
    NOT_IN_PARALLEL "Q221" Error "A question inside a parallel loop.";
    UNUSED_PARAM "Q222" Warning "A parameter that no step reads.";
    NEVER_EXPIRED "Q223" Warning "A silence that no finalizer expires: it outlasts its run.";
    NOT_THE_INVERSE "Q224" Warning "The undo of a step that takes a member down does not bring that member back.";
    NEVER_ARMED "Q225" Warning "An `undo` or `finally` that never runs.";
    REMOVES_UNGUARDED "Q226" Warning "A member is removed without a condition by a playbook that says it destroys nothing.";
    WEAK_FENCE_GUARD "Q227" Warning "A member is fenced before the approval only because it does not answer quorate.";
    MISSING_SAFETY_STEP "Q228" Warning "A rebuild has no step that fences the other members, which the safety check `others-fenced` requires.";
    UNKNOWN_PHASE "Q229" Error "A `use` step or a hook names a phase that does not exist.";
    PHASE_ORDER "Q230" Error "A phase is missing or out of order.";
    // Across files.
    UNKNOWN_PLAYBOOK "Q301" Error "A ladder or a call names a playbook that is not loaded.";
    UNKNOWN_RESPONSE "Q302" Warning "`inhibits` names a response that is not loaded.";
    DUPLICATE_NAME "Q303" Error "Two documents of one kind have the same name.";
    BAD_WITH "Q304" Error "`with` does not fit the playbook's parameters.";
    QUARANTINE_ALONE "Q305" Warning "A quarantine without `inhibits` blocks nothing.";
    UNASKED_DESTROYS "Q306" Error "A rung may run unasked, and its playbook destroys something.";
    INHIBITS_CIRCLE "Q307" Warning "Responses inhibit each other in a circle. None of them acts while all have an open incident.";
    DEAD_RUNG "Q308" Warning "A rung whose condition is never true.";
    DEAD_SIGNAL "Q309" Warning "A signal that no rule of the given Prometheus files can produce.";
    LATE_SIGNAL "Q310" Warning "An alert that waits for longer than its response remembers the others.";
    UNKNOWN_NAME "Q311" Warning "A cluster, member or host that is not in the configuration.";
    UNKNOWN_OVERRIDE "Q312" Error "An override names a response that is not loaded.";
    // The configuration.
    UNKNOWN_HOST "Q401" Error "A member's host is not among the cluster's hosts.";
    NOT_UNIQUE "Q402" Error "A name or URL is used twice.";
    BAD_URL "Q403" Error "A URL or address that cannot be used.";
    FILE_MISSING "Q404" Error "A file that is named is not there.";
    OPEN_WEBHOOK "Q405" Error "The webhook would listen beyond loopback without authentication.";
    OWN_STORE "Q406" Error "quorate's own store is in a data directory of the cluster.";
    NO_CONTROL_TARGET "Q407" Warning "Nothing tells apart a quorate that is cut off and a cluster that is dead.";
    BAD_PATH "Q408" Error "A path that cannot be used.";
    NO_MASK "Q409" Warning "Nothing keeps an init system from starting a member that a repair fenced.";
    NO_TOKENS "Q410" Warning "Beyond loopback and without tokens nobody can use the API.";
    NO_EFFECT_YET "Q411" Warning "A setting that is read and has no effect.";
    NOT_LOCAL "Q412" Warning "A member of a `transport: local` host has another machine's address.";
    EXPIRES "Q413" Warning "A certificate that quorate shows, to etcd or on its listener, expires soon, or has.";
    NO_WRITE_RATE "Q415" Warning "Nothing bounds a loss in revisions, so every loss is outside the budget.";
    BAD_KUBECONFIG "Q416" Error "A kubeconfig that leads to no cluster.";
    LOOKS_TOO_SLOW "Q417" Warning "A look may take longer than a response lets pass between two.";
    NO_ALERTMANAGER "Q418" Warning "A cluster names no Alertmanager, so nothing settles which alerts fire and which are silenced.";
    NO_PROGRAM "Q419" Warning "The service of a member on this machine names a program that cannot be run.";
    NOT_CHECKED "Q420" Warning "A secret, key or certificate that `check` may not read, and has not checked.";
    UNUSABLE "Q421" Error "A secret, key or certificate that cannot be used.";
    OPEN_SECRET "Q422" Warning "A secret that every user of the machine can read, or that opens two doors.";
    BACKUPS_WITH_DATA "Q423" Warning "Backups are kept in a member's data directory, and lost with it.";
    TWICE "Q424" Warning "Two clusters have the same member or `match`, or two members of one machine the same commands.";
    NO_RESPONSES "Q425" Warning "Clusters are configured but no response is loaded, so no alert leads to a repair.";
    MISPLACED_STORE "Q426" Warning "An earlier version ignored the leading `..` of the store's path, and its store is still in use.";
    BAD_ROUTING_KEY "Q427" Warning "The routing key does not have the format that `PagerDuty` requires.";
    NOT_EXPANDED "Q428" Warning "A value looks like a shell variable, command substitution or `~`, but is used literally.";
    UNSUPPORTED_KUBECONFIG "Q429" Warning "The kubeconfig needs a credential plugin, authentication provider or proxy that is missing or unsupported.";
    // Scenarios.
    NOT_IN_SCENARIO "Q501" Error "A scenario names a response, playbook, action, member or node that is not there.";
    NOTHING_TO_PLAY "Q502" Error "An entry of a scenario in which nothing happens, or more than one thing, or an expectation that shows nothing.";
}

#[cfg(test)]
mod tests {
    use super::ALL;

    #[test]
    fn ids_are_unique_and_sorted() {
        assert!(ALL.windows(2).all(|pair| pair[0].id < pair[1].id));
    }

    #[test]
    fn each_has_a_case() {
        let cases = [
            include_str!("yaml/tests.rs"),
            include_str!("scenario/tests.rs"),
            include_str!("tests.rs"),
            include_str!("tests/calls.rs"),
            include_str!("tests/playbooks.rs"),
            include_str!("tests/responses.rs"),
            include_str!("../../config/load/tests.rs"),
            include_str!("../../../tests/it/config/phases.rs"),
            include_str!("../../../tests/it/config/customising.rs"),
            include_str!("../../config/check/tests.rs"),
            include_str!("../../config/lints/tests.rs"),
            include_str!("../../../tests/it/config/files.rs"),
            include_str!("../../../tests/it/releases/stores.rs"),
        ];
        let shown = |id: &str| cases.iter().any(|text| text.contains(&format!("\"{id}\"")));
        let missing: Vec<&str> = ALL.iter().map(|code| code.id).filter(|id| !shown(id)).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
