//! The public Rust items of commit 35097a75. This file stops compiling if one of their paths is removed.
#![expect(unused_imports, reason = "the imports are the check")]

#[rustfmt::skip]
const _: () = {
    { use quorate::app::{App, Parts, REVISION, VERSION, serve}; }
    { use quorate::cli::{main}; }
    { use quorate::cli::render::diagnostics::{Format, diagnostics, summary}; }
    { use quorate::config::{Checked, Config, Opened, Token, Watch, Webhook, check_paths, load, open, rules_files}; }
    { use quorate::domain::action::{ActionSpec, ArgSpec, ArgType, Call, Catalogue, Done, ErrorKind, Failure, OnResume,
        Probed}; }
    { use quorate::domain::alert::{Alert, Alerts, Incoming, RowError, Seen, fingerprint}; }
    { use quorate::domain::cluster::{ClusterState}; }
    { use quorate::domain::codes::{ALIAS, ALL, BAD_ARGUMENT, BAD_DEFAULT, BAD_EXPRESSION, BAD_KEY, BAD_MATCHER,
        BAD_NAME, BAD_PATH, BAD_UNIT, BAD_URL, BAD_WITH, Code, DESTROYS_MISSING, DUPLICATE_KEY, DUPLICATE_NAME,
        DUPLICATE_STEP, FENCE_BEFORE_APPROVE, FILE_MISSING, FINAL_FORWARD, FLOW_TEMPLATE, IRREVERSIBLE_CONTINUE,
        LOSS_NOT_RECORDED, MISSING_KEY, NAME_TAKEN, NOT_A_WORD, NOT_HERE, NOT_SUPPORTED, NOT_UNIQUE, NOT_YAML,
        NO_CONTROL_TARGET, NO_EFFECT_YET, NO_MASK, NO_MEMBER_PARAM, NO_TOKENS, ONE_ACTION, OPEN_WEBHOOK, OUT_OF_RANGE,
        OWN_STORE, QUARANTINE_ALONE, SECOND_IRREVERSIBLE, TAG, TOO_LARGE, UNKNOWN_ACTION, UNKNOWN_HOST, UNKNOWN_KEY,
        UNKNOWN_KIND, UNKNOWN_PLAYBOOK, UNKNOWN_RESPONSE, UNREADABLE, WRONG_TYPE}; }
    { use quorate::domain::decision::{Action, Decision, Facts, GraceFacts, Reason, decide, no_guards}; }
    { use quorate::domain::diagnostic::{Diagnostic, Severity, position}; }
    { use quorate::domain::digest::{Survivor, digest}; }
    { use quorate::domain::document::{API_VERSION, DocumentKind, Head, head}; }
    { use quorate::domain::evidence::{Attestation, ControlReading, Data, DataState, Epoch, Evidence, Held, HostEvidence,
        ListedMember, MemberEvidence, MetricsView, Observed, PeerView, Permanence, Process, Remembered, Status,
        VoterSet}; }
    { use quorate::domain::expr::{Expr, FUEL, HostOf, MAX_CHAIN, MAX_LOOPS, MAX_NESTING, MAX_SOURCE, Problem, Schema,
        Stop, Template, Type, Value, World, near}; }
    { use quorate::domain::expr::template::{MAX_RESULT, Template}; }
    { use quorate::domain::expr::types::{Schema, Type}; }
    { use quorate::domain::expr::value::{Value}; }
    { use quorate::domain::id::{ClusterName, EtcdId, HostName, IncidentId, LossId, MemberName, PlaybookName,
        ResponseName, RunId}; }
    { use quorate::domain::incident::{Closed, Incident, IncidentEvent, IncidentRecord, Standing, TIMELINE_MAX}; }
    { use quorate::domain::incident::bounds::{INCIDENTS_MAX, SUBJECTS_MAX, is_bounded}; }
    { use quorate::domain::incident::correlation::{Correlation, Filed, Owner, Signal}; }
    { use quorate::domain::incident::grace::{Streak}; }
    { use quorate::domain::inventory::{Auth, Backups, Cluster, Endpoint, Etcd, Host, Member, Mode, Service, Tls, Tools};
        }
    { use quorate::domain::labels::{Labels, MatcherError, Matchers}; }
    { use quorate::domain::ledger::{Attempt, Ledger, RECENT_MAX, Subject}; }
    { use quorate::domain::loss::{Loss, LossRecord, LossState}; }
    { use quorate::domain::playbook::arguments::{check_call, read}; }
    { use quorate::domain::playbook::model::{ActionCall, Arg, Destroys, Entry, OnError, Param, ParamType, Playbook,
        Retry, Show, Step, StepKind}; }
    { use quorate::domain::playbook::parse::{condition, digest, expression, playbook}; }
    { use quorate::domain::playbook::plan::{Plan}; }
    { use quorate::domain::reading::{Answer, Cause, Reading, Vantage}; }
    { use quorate::domain::record::{Acknowledged, AttemptRecord, Attested, DecodeError, Paused, Record, Said, VERSION,
        Watch, WatchKind, WatchReport}; }
    { use quorate::domain::response::{Approval, Attempts, Backoff, Grace, Guards, Quarantine, Response, Role, Rung}; }
    { use quorate::domain::response::parse::{Places, RungPlaces, matchers, response}; }
    { use quorate::domain::rules::{Rules, has_errors, load}; }
    { use quorate::domain::run::event::{Ask, EntryKey, List, ModeWord, Outcome, RunEvent, RunRecord}; }
    { use quorate::domain::run::next::{At, VERIFY_TIMEOUT, armed, next}; }
    { use quorate::domain::run::state::{Approval, Parked, Run, Stage, StepRun, Unwind}; }
    { use quorate::domain::run::values::{names}; }
    { use quorate::domain::time::{Time, TimeError, format_duration, parse_duration}; }
    { use quorate::domain::verdict::{Judgement, MemberState, Quorum, judge}; }
    { use quorate::domain::vocabulary::{API_VERDICTS, DATA, LAYOUTS, MODES, NODE_VERDICTS, PERMANENCE, PLACES,
        QUORUM_VERDICTS, etcd_fields, playbook_schema, response_schema, trigger_schema}; }
    { use quorate::domain::world::{Roots, cluster_value, etcd_value, hosts_value, ledger_value}; }
    { use quorate::domain::yaml::{DEPTH_MAX, Document, FILE_BYTES_MAX, Found, Key, Kind, NODES_MAX, Node, ScalarValue,
        Style, documents, locate}; }
    { use quorate::domain::yaml::read::{Bounds, Fields, Names, Sink, boolean, count, duration, head, int, list, number,
        suggest, text, texts, unknown_key, word}; }
    { use quorate::engine::{Engine, Handle, Settings, StartError, chain, evidence_lines}; }
    { use quorate::engine::clock::{Clock}; }
    { use quorate::engine::commands::{CommandError, Preview, Reply, preview}; }
    { use quorate::engine::handle::{EVENTS_MAX, Handle, ObserveError}; }
    { use quorate::engine::intake::{Receipt, chain}; }
    { use quorate::engine::runner::{commands, evidence_lines}; }
    { use quorate::engine::state::{State}; }
    { use quorate::http::{ANSWER_WITHIN, API_BODY_MAX, Settings, router, serve}; }
    { use quorate::http::auth::{Access, Caller, Secret, SecretError, Token}; }
    { use quorate::http::error::{Refusal}; }
    { use quorate::http::views::{Acknowledgement, AlertView, ApprovalView, AskView, Attested, ClusterView, DecisionView,
        Done, EntryView, ErrorBody, ErrorView, FailureView, Finding, IncidentView, Line, LossView, Match, MemberView,
        Page, ParkedView, PauseView, PlanView, Question, ReadingView, Receipt, ResponseView, RunLink, RunView, Seen,
        SignalView, StepView, WhyView, Window}; }
    { use quorate::http::views::advice::{next, summary}; }
    { use quorate::store::{AlertRow, Append, Batch, Cause, Committed, Entry, MemoryStore, NewEntry, ObservedRow,
        Pending, QUEUED_MAX, Store, StoreError, StreamHead, StreamName, memory, open_embedded, open_embedded_bounded}; }
    { use quorate::targets::{AlertState, Depth, Patient, Tool, Toolset}; }
    { use quorate::targets::catalogue::{catalogue}; }
    { use quorate::targets::fake::{FakePatient, Moment, State}; }
    { use quorate::targets::patient::{HostsPatient, patient}; }
    { use quorate::telemetry::log::{Format, LogError, init}; }
    { use quorate::telemetry::metrics::{Metrics, Row, Scrape, rows}; }
    { use quorate::telemetry::metrics::lists::{ATTEMPT_OUTCOMES, BACKOFFS, BOUNDS, CODES, INCIDENT_OUTCOMES, PHASES,
        RUN_STATES, SOURCES, STATUSES, UNDO_OUTCOMES, VERDICTS}; }
};
