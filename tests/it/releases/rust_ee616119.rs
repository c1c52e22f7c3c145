//! The public Rust items that commit ee616119 added. This file stops compiling if one of their paths is removed.
#![expect(unused_imports, reason = "the imports are the check")]

#[rustfmt::skip]
const _: () = {
    { use quorate::agent::{HostLimitsLoader}; }
    { use quorate::app::{AppParts, TargetFactory}; }
    { use quorate::cli::render::diagnostics::{render_at_most}; }
    { use quorate::cli::render::keys::{KeyDoc, describe_key, key_docs_by_section}; }
    { use quorate::config::{CheckResult, ConfigAndRules, ConfigChangeKind, ProbeScheduleConfig, WatchedConfigFiles,
        format_changes, read_agent_limits}; }
    { use quorate::domain::alert::{ALERT_OVERHEAD_BYTES, AlertArrival, AlertBatch, AlertCounts, AlertLimits,
        AlertTableFull, AlertUpdate}; }
    { use quorate::domain::api_server::evidence::{ApiServerEvidence, ApiServerProbe}; }
    { use quorate::domain::api_server::verdict::{ApiServerAssessment, ApiServerStatus, ApiServerVerdict,
        classify_readiness}; }
    { use quorate::domain::base::ids::{IdGenerator}; }
    { use quorate::domain::cell::{CellConfig, CellTransition, CommandRenderer, ManualWorkItem, NodeGroup,
        NodeProbeState, PreflightState, ProbeState}; }
    { use quorate::domain::cell::commands::types::{AttestationOptions, CommandReply, ManualRunRequest, OperatorCommand,
        OperatorCommandError}; }
    { use quorate::domain::cell::effect::{ActionCallRequest, CallPhase, CallSite, EtcdProbeRequest,
        NamedPrometheusQuery, NodeProbeRequest, ProbePace, TelemetryEvent}; }
    { use quorate::domain::cell::executor::approval::command_preview::{point_of_no_return_index, preview_commands}; }
    { use quorate::domain::cell::executor::approval::dry_run::{EvaluatedCondition, StepPrediction, predict_steps}; }
    { use quorate::domain::cell::guards::preview::{GuardPreview, preview_guards}; }
    { use quorate::domain::cell::input::{ActionCallResult, ActionPhaseOutcome, EtcdProbeResult, NodeProbeResult,
        RunProbeResult}; }
    { use quorate::domain::etcd::health::alarm::{active_alarm_kinds, describe_effect}; }
    { use quorate::domain::etcd::health::certificate::{CertificateValidity}; }
    { use quorate::domain::etcd::health::diagnosis::{TimedHostReport}; }
    { use quorate::domain::etcd::health::versions::{MEMBER_IMAGE_VERSION, check_force_new_cluster,
        check_version_compatibility, older_joiners_warning}; }
    { use quorate::domain::etcd::health::warnings::{WarningKind, divergence_warnings}; }
    { use quorate::domain::etcd::probe::continuity::{ClusterIdentity}; }
    { use quorate::domain::etcd::probe::evidence::{DataDirReading, EtcdEvidence, EvidenceByMember, LastKnownState,
        MemberStatus, PeakWriteRate, PeerPortReading, ProbeConfigHashes, QuiescedMembers, QuorumRead, RetainedReadings};
        }
    { use quorate::domain::etcd::probe::host_report::{CertificateRejection, HostReport, PeerConnectFailure,
        PeerConnectResult}; }
    { use quorate::domain::etcd::probe::observation::{VerdictContext}; }
    { use quorate::domain::etcd::probe::reading::{ReadingValue, SourceKind, UnknownReadingCause}; }
    { use quorate::domain::etcd::probe::source_history::{FileSystemId, MemberSourceTrust, QuarantinedWal, SourceTrust};
        }
    { use quorate::domain::etcd::probe::source_trust::{SourceContradiction, discard_untrusted_readings,
        probe_config_hashes}; }
    { use quorate::domain::etcd::recovery::cutoff_detection::{ProbeWithoutQuorum}; }
    { use quorate::domain::etcd::recovery::digest::{approval_digest}; }
    { use quorate::domain::etcd::recovery::election::{LogEnd, StartRefusal}; }
    { use quorate::domain::etcd::recovery::loss::{LossUpperBound, LossWindow, SurvivingData, UnboundedReason,
        WriteHints}; }
    { use quorate::domain::etcd::recovery::write_cutoff::{ObservationGaps, WriteCutoff}; }
    { use quorate::domain::host::evidence::{DiskSpace, HostReadings, MainProcess, ServiceCertificate, ServiceOffReason};
        }
    { use quorate::domain::host::trouble::{ServiceFailureCause, diagnose_service}; }
    { use quorate::domain::incident::{CurrentDecision, IncidentOutcome, QuarantineState}; }
    { use quorate::domain::incident::backoff::{RECENT_ATTEMPTS_MAX}; }
    { use quorate::domain::incident::basis::{ResponseDecision}; }
    { use quorate::domain::incident::bounds::{is_subject_to_limits}; }
    { use quorate::domain::incident::correlation::{IndexedSubjects}; }
    { use quorate::domain::incident::decision::{DecisionAction}; }
    { use quorate::domain::incident::grace::{StreakProgress}; }
    { use quorate::domain::incident::guard_report::{GuardResult, cluster_state_results, timing_results}; }
    { use quorate::domain::incident::owners::{ClusterMatcherIndex}; }
    { use quorate::domain::incident::reason::{DecisionAction}; }
    { use quorate::domain::inventory::{EtcdToolPaths, ExtraArgsMethod, SystemdUnit}; }
    { use quorate::domain::inventory::platform::{PlatformCapability}; }
    { use quorate::domain::inventory::sample::{cluster_with_members}; }
    { use quorate::domain::journal::health::{ClusterComponent, ComponentHealthChange, UnhealthyState, UnhealthyVerdict};
        }
    { use quorate::domain::journal::kept::{RetainedFilesChanged, RetainedFilesEvent, RetainedMemberFiles,
        RetainedRunFiles, RetentionClass, retained_data_dirs}; }
    { use quorate::domain::journal::record::{AttestationEnded, AttestedRecord, LossAcknowledgedRecord}; }
    { use quorate::domain::journal::routine::{PlaybookRunHistory, RunMeasurements}; }
    { use quorate::domain::journal::snapshot::{SNAPSHOT_VERSION, SummarizedIds}; }
    { use quorate::domain::maintenance::{MINUTES_PER_DAY, RecurringWindow, current_window_end}; }
    { use quorate::domain::node::evidence::{NodeReadyCondition, NodesEvidence}; }
    { use quorate::domain::node::heartbeat::{NodeLeaseState}; }
    { use quorate::domain::node::others::{is_relevant_annotation, other_controller_activity}; }
    { use quorate::domain::node::place::{HostIdentifiers, match_nodes_to_hosts}; }
    { use quorate::domain::node::verdict::{API_RECOVERY_SETTLE_TIME, NodeVerdict, NodeVerdictInputs, NodeVerdictReason};
        }
    { use quorate::domain::node::verdict::fixtures::{ready_condition, ready_node}; }
    { use quorate::domain::rules::action::{CallSuccess, ChangeScope, InterruptedCallStatus, RequiredRbacRule,
        RetainedFileKind}; }
    { use quorate::domain::rules::bindings::{hosts_with_services, is_always_false, is_statically_false}; }
    { use quorate::domain::rules::diagnostic::{LineIndex, line_and_column}; }
    { use quorate::domain::rules::document::{DocumentHeader, read_header}; }
    { use quorate::domain::rules::entry::{loss_budget_schema}; }
    { use quorate::domain::rules::expr::{CompileProblem, HostLookup, NameKind, callable_names, nearest_name}; }
    { use quorate::domain::rules::form::{FileSchema, KeyRequirement, KeySchema, ValueSchema, alternative_key,
        optional_key, required_key}; }
    { use quorate::domain::rules::output::{RebuiltMember, SurvivorChoice}; }
    { use quorate::domain::rules::playbook::arguments::{check_param_arg}; }
    { use quorate::domain::rules::playbook::model::{ApprovalSection, CalleeSummary, CleanupEntry, DestructionLevel,
        collect_action_calls}; }
    { use quorate::domain::rules::playbook::parse::{compile_condition, compile_expression, sha256_hex}; }
    { use quorate::domain::rules::playbook::parse::call::{called_playbooks, check_callee_param, missing_params}; }
    { use quorate::domain::rules::playbook::parse::grammar::{playbook_file_schema}; }
    { use quorate::domain::rules::playbook::traits::{ArgTypeParseError, StoredArgSpec, StoredArgType}; }
    { use quorate::domain::rules::response::{AttemptLimit, NodeLimit, RecoveryQuarantine, RepairComponent}; }
    { use quorate::domain::rules::response::parse::{ResponseSpans, RungSpans}; }
    { use quorate::domain::rules::scenario::{ExpectedFact, SampledValue, ScenarioAlertStatus, ScenarioCluster,
        ScenarioCommand, ScenarioEventKind}; }
    { use quorate::domain::rules::scenario::state::{ControlPlaneState, QuotaFullCause, SimulatedApiState,
        SimulatedChange, SimulatedMemberState, SimulatedNodeState}; }
    { use quorate::domain::rules::unread::{UnreadableDocuments}; }
    { use quorate::domain::rules::vocabulary::{BUILTIN_VARIABLES, DATA_LOCATIONS, DATA_STATES, PERMANENCE_KINDS}; }
    { use quorate::domain::rules::yaml::{YamlProblem, YamlValue}; }
    { use quorate::domain::rules::yaml::read::{DiagnosticSink, MapReader, NamingConvention, first_line_span,
        read_keyword, read_string_list, report_unknown_key}; }
    { use quorate::domain::run::event::{ApprovalRequest, ApprovalSummary, CleanupList, RunMode, StopRequest}; }
    { use quorate::domain::run::next::{LocatedStep, ParkingExplanation, WorkItem, next_work}; }
    { use quorate::domain::run::parking::{is_parked_on_final_cleanup, pending_cleanup_entries, pending_cleanup_lines,
        pending_cleanup_lines_except}; }
    { use quorate::domain::run::plan::{LOOP_ITEMS_MAX, RequestedRunSettings, nested_steps}; }
    { use quorate::domain::run::resume::{paths_to_retry}; }
    { use quorate::domain::run::state::{GrantedApproval, StepStatus}; }
    { use quorate::domain::run::todo::{LocatedStep, ParkingExplanation, WorkItem}; }
    { use quorate::domain::run::values::{variables_for_source, variables_in_scope}; }
    { use quorate::engine::{EngineReload, format_error_chain}; }
    { use quorate::engine::alerts::{AlertUpdateBatch, IntakeDependencies, SubmitAlertsError}; }
    { use quorate::engine::alerts::limits::{ALERTS_PER_LOCK, ALERTS_PER_MESSAGE_MAX, COMMIT_QUEUE_MAX}; }
    { use quorate::engine::alerts::table::{AlertOwnerFilter}; }
    { use quorate::engine::commands::{CommandReply, OperatorCommand, OperatorCommandError, PlaybookPreview}; }
    { use quorate::engine::handle::{ALERT_QUEUE_CAPACITY, EVENT_QUEUE_CAPACITY, SubmitAlertsError}; }
    { use quorate::engine::persistence::journal::{PendingCommit}; }
    { use quorate::engine::report::feed::{FeedEvent, FeedSubscription, SubscriptionItem}; }
    { use quorate::engine::state::{EngineState}; }
    { use quorate::http::{FRESH_PROBE_TIMEOUT, HEARTBEAT_ALERT, RESPONSE_TIMEOUT, TlsProvider, parse_recording}; }
    { use quorate::http::auth::{AccessPolicy}; }
    { use quorate::http::auth::secret::{is_secret_line, is_world_readable}; }
    { use quorate::http::auth::webhook::{WebhookCredentials}; }
    { use quorate::http::routes::reload::{QUEUED_RELOADS_MAX, ReloadOutcome, ReloadRequest, ReloadSender}; }
    { use quorate::http::views::{ApiEndpointView, ApiServersView, ApprovalRequestView, AttestationView, BreakerView,
        CleanupEntryView, CommandPhaseView, CommandResultView, CommandView, DeliveryReceipt, DenialView, DisruptionView,
        GracePeriodView, IncidentDiagnosticView, LastLeaderObservation, ManualRecoveryView, MatcherHitView,
        NodeConditionView, NodeProblemView, OpenRunView, OutageIncidentView, OutageView, PlanExplanation, PowerView,
        PreflightCheckView, QueueEntryView, RecoveryCheckView, RetainedDataView, TimelineEntryView, WhySubject,
        describe_locks}; }
    { use quorate::http::views::advice::{next_steps}; }
    { use quorate::sim::{ControlPlaneState, FaultBehavior, FaultTiming, FaultedRequestKind, QuotaFullCause,
        SimulatedApiState, SimulatedMemberState, SimulatedNodeState}; }
    { use quorate::store::{CommitFuture, StoreErrorSource}; }
    { use quorate::targets::child::{exec_bound_to_parent, supervise_process_tree, supervise_until_exit}; }
    { use quorate::targets::cluster::{InventoryTarget, create_target, target_factory}; }
    { use quorate::targets::notice::{NoticeSubject, RecoveryStatus}; }
    { use quorate::targets::questions::{handle_request}; }
    { use quorate::telemetry::log::{needs_escaping_in_log}; }
    { use quorate::telemetry::metrics::{CLASSIC_CONTENT_TYPE, MetricDescription, metric_descriptions}; }
    { use quorate::telemetry::metrics::lists::{ALERT_STATUSES, INCIDENT_PHASES, LOSS_BOUNDS, WEBHOOK_SOURCES,
        WEBHOOK_STATUS_CODES}; }
    { use quorate::trial::{AssumedCondition, DivergentDecision, IncidentTimelineLine, RuleElementKind, ScenarioResult,
        SimulationResult, UnmetExpectation, run_scenario}; }
};
