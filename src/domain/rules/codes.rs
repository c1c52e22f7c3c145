//! The table of all diagnostic codes, each with a stable ID, a severity and a description.
//!
//! IDs are never reused. Each code has a test that triggers it.

use super::diagnostic::Severity::{self, Error, Warning};

/// One kind of problem.
#[derive(Debug, PartialEq, Eq)]
pub struct Code {
    /// The stable ID, such as `Q101`.
    pub id: &'static str,
    /// Whether the problem is an error or a warning.
    pub severity: Severity,
    /// The description on the reference page.
    pub about: &'static str,
}

macro_rules! codes {
    ($($name:ident $id:literal $severity:ident $about:literal;)*) => {
        $(#[doc = $about] pub static $name: Code = Code { id: $id, severity: $severity, about: $about };)*

        /// All codes, sorted by ID.
        pub static ALL: &[&Code] = &[$(&$name),*];
    };
}

codes! {
    // YAML syntax.
    NOT_YAML "Q001" Error "The file is not valid YAML.";
    DUPLICATE_KEY "Q002" Error "A key is given twice.";
    ALIAS "Q003" Error "An alias refers to itself, or the value of a merge key is not a map.";
    TAG "Q004" Error "YAML tags are not supported. The usual cause is an unquoted condition that begins with `!`.";
    FLOW_TEMPLATE "Q005" Error "`${…}` is not quoted inside `{…}` or `[…]`.";
    TOO_LARGE "Q006" Error "The file is too large or nested too deeply.";
    BAD_KEY "Q007" Error "A key is not a plain name.";
    UNREADABLE "Q008" Error "The file cannot be read.";
    // Keys and values.
    UNKNOWN_KEY "Q101" Error "A key is not valid in this position.";
    MISSING_KEY "Q102" Error "A required key is missing.";
    WRONG_TYPE "Q103" Error "A value has the wrong type.";
    NOT_A_WORD "Q104" Error "A value is not one of the allowed values.";
    BAD_NAME "Q105" Error "A name does not match the required pattern.";
    BAD_UNIT "Q106" Error "A duration, size or percentage cannot be parsed.";
    OUT_OF_RANGE "Q107" Error "A value or the length of a list is out of range.";
    NOT_SUPPORTED "Q108" Error "A key is reserved but not supported by this version.";
    UNKNOWN_KIND "Q109" Error "A document has an unknown `kind` or `apiVersion`.";
    BAD_MATCHER "Q110" Error "An alert matcher cannot be parsed.";
    BAD_EXPRESSION "Q111" Error "An expression or template has a syntax or type error.";
    BAD_SELECTOR "Q113" Error "A label selector cannot be parsed.";
    // Problems within one playbook.
    DUPLICATE_STEP "Q201" Error "A step name is used twice.";
    ONE_ACTION "Q202" Error "A step needs exactly one action or control key.";
    UNKNOWN_ACTION "Q203" Error "A step calls an action that does not exist.";
    BAD_ARGUMENT "Q204" Error "An argument of an action is unknown, missing or of the wrong type.";
    SECOND_IRREVERSIBLE "Q205" Error "A run could pass more than one point of no return.";
    IRREVERSIBLE_CONTINUE "Q206" Error "An irreversible step cannot have `on_error: continue`.";
    FINAL_FORWARD "Q207" Error "An action that cannot be rolled back is in a step without `irreversible: true`.";
    DESTROYS_MISSING "Q208" Error "A playbook with an irreversible step must declare `destroys`.";
    FENCE_BEFORE_APPROVE "Q209" Error "A step may stop or move a serving member before the run requests approval.";
    NOT_HERE "Q210" Error "A key is not allowed in this kind of step.";
    NAME_TAKEN "Q211" Error "A name shadows another variable.";
    BAD_DEFAULT "Q212" Error "A parameter's default or bounds contradict its declaration.";
    LOSS_NOT_RECORDED "Q213" Warning "A playbook destroys data but does not choose a survivor or record the loss.";
    NO_MEMBER_PARAM "Q214" Warning "A playbook destroys a member but no parameter names one.";
    CALL_CIRCLE "Q215" Error "Playbooks call each other in a cycle.";
    DESTROYS_LESS "Q216" Warning "A playbook declares that it destroys less than an action or playbook that it calls. It is not run.";
    FENCE_WITHOUT_UNDO "Q217" Warning "A playbook stops or moves a member before the point of no return, without an `undo`. It is not run.";
    NO_IRREVERSIBLE "Q218" Warning "A playbook destroys data without a point of no return. It is not run.";
    VERIFY_MISSING "Q219" Warning "A playbook destroys something and has no `verify`.";
    SHOWS_TOO_LITTLE "Q220" Warning "An approval of data loss omits the evidence, the loss or the commands. All three are shown anyway.";
    NOT_IN_PARALLEL "Q221" Error "A parallel loop contains an approval request.";
    UNUSED_PARAM "Q222" Warning "A parameter is not used by any step.";
    NEVER_EXPIRED "Q223" Warning "No `finally` entry expires a silence, so the silence outlasts its run.";
    NOT_THE_INVERSE "Q224" Warning "The undo of a step that takes a member down does not bring that member back.";
    NEVER_ARMED "Q225" Warning "An `undo` or `finally` never runs.";
    REMOVES_UNGUARDED "Q226" Warning "A playbook with `destroys: nothing` removes a member unconditionally.";
    WEAK_FENCE_GUARD "Q227" Warning "A member is fenced before the approval only because it does not answer quorate.";
    MISSING_SAFETY_STEP "Q228" Warning "A rebuild has no step that fences the other members, which the safety check `others-fenced` requires.";
    UNKNOWN_PHASE "Q229" Error "A `use` step or a hook names a phase that does not exist.";
    PHASE_ORDER "Q230" Error "A phase is missing or out of order.";
    UNSAFE_VALUE "Q231" Warning "A `${…}` is in a script, command or request where some values are refused or not escaped.";
    ALERT_TEMPLATE "Q232" Warning "An argument has a Prometheus template such as `{{ $labels.job }}`, which is not expanded.";
    UNTYPED_OPERAND "Q233" Warning "A field of an object or a reply is used in arithmetic with a double, which fails if it is an int.";
    // References between documents.
    UNKNOWN_PLAYBOOK "Q301" Error "A ladder, a call or a policy names a playbook that is not loaded.";
    UNKNOWN_RESPONSE "Q302" Warning "`inhibits` names a response that is not loaded.";
    DUPLICATE_NAME "Q303" Error "Two documents of one kind have the same name.";
    BAD_WITH "Q304" Error "`with` does not match the playbook's parameters.";
    QUARANTINE_ALONE "Q305" Warning "`quarantine` has no effect without `inhibits`.";
    UNASKED_DESTROYS "Q306" Error "A rung or override sets `mode: auto` for a destructive playbook.";
    INHIBITS_CIRCLE "Q307" Warning "Responses inhibit each other in a cycle. \
        None of them acts while all have an open incident.";
    DEAD_RUNG "Q308" Warning "A rung never runs: its condition is never true, or it is optional and does not fit its playbook.";
    DEAD_SIGNAL "Q309" Warning "No alerting rule in the given Prometheus files can produce a signal.";
    LATE_SIGNAL "Q310" Warning "An alerting rule's `for` is longer than the response's `memory`, so other signals may \
        expire before it fires.";
    UNKNOWN_NAME "Q311" Warning "A cluster, member, host or Prometheus is not in the configuration.";
    UNKNOWN_OVERRIDE "Q312" Error "An override names a response that is not loaded.";
    LATE_GRACE "Q313" Warning "A grace period needs more probes than fit into its `for`, so it ends late.";
    BAD_DIAGNOSTIC "Q314" Error "A diagnostic rung does more than read, could request approval, or repeats the playbook of another.";
    // The configuration.
    UNKNOWN_HOST "Q401" Error "A member's host is not among the cluster's hosts.";
    NOT_UNIQUE "Q402" Error "A name or URL is used twice.";
    BAD_URL "Q403" Error "A URL or address is invalid.";
    FILE_MISSING "Q404" Error "A referenced file does not exist.";
    OPEN_WEBHOOK "Q405" Error "The webhook would listen on a non-loopback address without authentication.";
    OWN_STORE "Q406" Error "quorate's own store is in a data directory of the cluster.";
    NO_CONTROL_TARGET "Q407" Warning "quorate has no target outside the cluster to probe, so it cannot distinguish \
        its own network isolation from a cluster outage.";
    BAD_PATH "Q408" Error "A path is invalid.";
    NO_MASK "Q409" Warning "Nothing prevents the init system from starting a member that a repair has fenced.";
    NO_TOKENS "Q410" Warning "The server listens on a non-loopback address and has no tokens, so nobody can use the \
        API.";
    NO_EFFECT_YET "Q411" Warning "A setting is accepted but has no effect.";
    NOT_LOCAL "Q412" Warning "A member of a `transport: local` host has another machine's address.";
    EXPIRES "Q413" Warning "A certificate that quorate presents to etcd or on its listener has expired or expires \
        soon.";
    NO_WRITE_RATE "Q415" Warning "`etcd.write_rate_max` is not set, so a loss in revisions has no upper bound and \
        always exceeds the budget.";
    BAD_KUBECONFIG "Q416" Error "A kubeconfig does not resolve to a cluster.";
    LOOKS_TOO_SLOW "Q417" Warning "A probe may take longer than a response's `grace.max_gap`.";
    NO_ALERTMANAGER "Q418" Warning "A cluster has no Alertmanager configured, so quorate cannot verify which alerts \
        are firing or silenced.";
    NO_PROGRAM "Q419" Warning "The service of a member on this machine names a program that cannot be run.";
    NOT_CHECKED "Q420" Warning "`quorate check` has no permission to read a secret, key or certificate, and did not \
        check it.";
    UNUSABLE "Q421" Error "A secret, key or certificate is invalid.";
    OPEN_SECRET "Q422" Warning "A secret is world-readable, or is shared by two credentials.";
    BACKUPS_WITH_DATA "Q423" Warning "Backups are stored in a member's data directory and would be lost with it.";
    TWICE "Q424" Warning "Two clusters have the same member or `match`, or two members on one machine have the same \
        service commands.";
    NO_RESPONSES "Q425" Warning "No response is loaded, or none covers a cluster's etcd or its nodes, so their faults are not repaired.";
    MISPLACED_STORE "Q426" Warning "An earlier version ignored the leading `..` of the store's path, and its store is still in use.";
    BAD_ROUTING_KEY "Q427" Warning "The routing key does not have the format that `PagerDuty` requires.";
    NOT_EXPANDED "Q428" Warning "A value looks like a shell variable, command substitution or `~`, but is used literally.";
    UNSUPPORTED_KUBECONFIG "Q429" Warning "The kubeconfig needs a credential plugin, authentication provider or proxy that is missing or unsupported.";
    PLAIN_HTTP "Q430" Warning "The password of a power controller is sent over the network without encryption.";
    BAD_POWER "Q431" Error "A `power` setting is unsafe or contradictory, or has a placeholder that is not replaced.";
    POLICY_EFFECT "Q432" Warning "A policy entry can have no effect, or keeps crashed members from being started when the quorum is lost.";
    REPLICAS "Q440" Error "A setting cannot be used with `store.postgres`.";
    // Scenarios.
    NOT_IN_SCENARIO "Q501" Error "A scenario names a response, playbook, action, member or node that does not exist.";
    INVALID_SCENARIO_ENTRY "Q502" Error "A timeline entry does not have exactly one event, or an expectation tests nothing.";
}

#[cfg(test)]
mod tests {
    use super::ALL;

    #[test]
    fn ids_are_unique_and_sorted() {
        assert!(ALL.windows(2).all(|pair| pair[0].id < pair[1].id));
    }

    #[test]
    fn every_code_has_a_test() {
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
            include_str!("../../config/inventory/power/tests.rs"),
            include_str!("../../config/lints/tests.rs"),
            include_str!("../../../tests/it/config/files.rs"),
            include_str!("../../../tests/it/config/policy.rs"),
            include_str!("../../../tests/it/releases/stores.rs"),
        ];
        let shown = |id: &str| cases.iter().any(|text| text.contains(&format!("\"{id}\"")));
        let missing: Vec<&str> = ALL.iter().map(|code| code.id).filter(|id| !shown(id)).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
