//! The public Rust items of commit f74fbeb2. This file stops compiling if one of their paths is removed.
#![expect(unused_imports, reason = "the imports are the check")]

#[rustfmt::skip]
const _: () = {
    { use quorate::agent::{Allowed, serve}; }
    { use quorate::app::{App, Origin, Parts, REVISION, Targets, VERSION, raise_open_files, serve, survive_hangups}; }
    { use quorate::cli::{main, main_agent}; }
    { use quorate::cli::render::diagnostics::{Format, diagnostics, first, summary}; }
    { use quorate::cli::render::keys::{Entry, described, entries}; }
    { use quorate::cli::render::schema::{schema}; }
    { use quorate::config::{Change, Checked, Config, Kind, Loaded, Opened, Poll, Reloaded, Sources, Token, Webhook,
        WebhookAuth, agent, check_paths, check_text, grammar, load, open, open_without_secrets, reload, rules_files,
        told}; }
    { use quorate::domain::alert::{ALERT_BYTES, Alert, Alerts, Arrival, Bounds, Counts, Delivery, Fold, Full, Incoming,
        OwnerId, RowError}; }
    { use quorate::domain::alert::labels::{Builder, Labels, MatcherError, Matchers, fingerprint}; }
    { use quorate::domain::api_server::evidence::{Evidence, Readiness, Server}; }
    { use quorate::domain::api_server::verdict::{Judgement, ServerState, Standing, Verdict, judge, said}; }
    { use quorate::domain::base::id::{ClusterName, EtcdId, HostName, IncidentId, LossId, MemberName, NodeName,
        PlaybookName, ResponseName, RunId, is_name}; }
    { use quorate::domain::base::ids::{Ids}; }
    { use quorate::domain::base::shared::{SharedMap, SharedSet}; }
    { use quorate::domain::base::small::{Iter, IterMut, SmallMap}; }
    { use quorate::domain::base::time::{DURATION_MAX, DurationError, Time, TimeError, format_duration, parse_duration};
        }
    { use quorate::domain::cell::{Cell, Commands, Examination, Leftover, NodeSight, NodesObservation, Setup, Sight,
        Step, response_bindings}; }
    { use quorate::domain::cell::effect::{Ask, CallKey, CallWanted, Effect, LookWanted, NodeLookWanted, Note, Pace,
        Place}; }
    { use quorate::domain::cell::fault::{FaultDomain, domain_of}; }
    { use quorate::domain::cell::input::{Answer, Answered, Input, Looked, NodesLooked, RunLooked}; }
    { use quorate::domain::cell::order::{ByHand, Order, OrderError, Reply, Terms, Ticket}; }
    { use quorate::domain::cell::preview::{Guarded, guarded}; }
    { use quorate::domain::cell::run::{evidence_lines}; }
    { use quorate::domain::cell::run::foresight::{Condition, Foreseen, steps}; }
    { use quorate::domain::cell::run::listing::{commands, no_return_at}; }
    { use quorate::domain::etcd::alarm::{Alarm, CORRUPT, NOSPACE, alarms, meaning, standing}; }
    { use quorate::domain::etcd::capability::{Capability, Finding, Findings}; }
    { use quorate::domain::etcd::certificate::{Certificate}; }
    { use quorate::domain::etcd::claim::{Claim}; }
    { use quorate::domain::etcd::diagnosis::{Diagnosis, Heard, diagnose}; }
    { use quorate::domain::etcd::digest::{Survivor, digest}; }
    { use quorate::domain::etcd::earned::{Contradiction, hear, ways}; }
    { use quorate::domain::etcd::election::{Election, End, Outvotes}; }
    { use quorate::domain::etcd::end::{Ended, Timing}; }
    { use quorate::domain::etcd::ended::{Unled}; }
    { use quorate::domain::etcd::evidence::{Attestation, Busiest, ControlReading, Data, DataState, Epoch, Evidence,
        HostEvidence, ListedMember, MemberEvidence, Members, MetricsView, Observed, PeerView, Permanence, Process,
        Quiesced, Remembered, Status, VoterSet, Ways}; }
    { use quorate::domain::etcd::history::{History}; }
    { use quorate::domain::etcd::loss::{Kept, Loss, LossRecord, LossState, Unbound, Upper, Window, Writes}; }
    { use quorate::domain::etcd::observation::{Known, Observation}; }
    { use quorate::domain::etcd::reading::{Answer, Cause, Reading, Vantage}; }
    { use quorate::domain::etcd::standing::{Aside, FileSystem, Standing, Vantages, Volume}; }
    { use quorate::domain::etcd::surroundings::{Closed, Doubt, Surroundings, Way}; }
    { use quorate::domain::etcd::verdict::{Judgement, MemberState, Quorum, judge}; }
    { use quorate::domain::etcd::versions::{OF_MEMBERS, Tool, Toolset, Toolsets, force_gate, older_joiners,
        version_gate}; }
    { use quorate::domain::etcd::warnings::{Concern, Warning, diverged, warnings}; }
    { use quorate::domain::host::{API_SERVER, KUBELET, RUNTIME}; }
    { use quorate::domain::host::evidence::{Dated, Disk, HostObservation, Hosts, Main, Off, ServiceObservation}; }
    { use quorate::domain::host::trouble::{Trouble, of}; }
    { use quorate::domain::incident::{Closed, Incident, IncidentEvent, IncidentRecord, Quarantined, Standing, Streaks,
        TIMELINE_MAX}; }
    { use quorate::domain::incident::basis::{Answer, Basis}; }
    { use quorate::domain::incident::bounds::{CardinalityLimit, INCIDENTS_MAX, SUBJECTS_MAX, is_bounded}; }
    { use quorate::domain::incident::correlation::{Correlation, Filed, Signal}; }
    { use quorate::domain::incident::decision::{Action, Conflict, Decision, Facts, GraceFacts, Reason, decide,
        no_guards}; }
    { use quorate::domain::incident::each::{Asked, pace, standing}; }
    { use quorate::domain::incident::grace::{Progress, Streak}; }
    { use quorate::domain::incident::guard::{Guard}; }
    { use quorate::domain::incident::ledger::{Attempt, Ledger, RECENT_MAX, Subject}; }
    { use quorate::domain::incident::owners::{Owner, Owners}; }
    { use quorate::domain::incident::reason::{Action, Decision, Reason}; }
    { use quorate::domain::inventory::{ArgsBy, Auth, Backups, Cluster, Commands, Credentials, Endpoint, Etcd, Host,
        HostService, Kubernetes, LossBudget, Member, Mode, Service, StatefulSet, Tls, Tools, Transport, Unit}; }
    { use quorate::domain::inventory::sample::{cluster, cluster_of, member}; }
    { use quorate::domain::journal::cluster::{ClusterState}; }
    { use quorate::domain::journal::health::{Change, HealthChanged, Ill, Part, Verdict}; }
    { use quorate::domain::journal::kept::{Aside, Kept, KeptChanged, KeptEvent, Worth, folders}; }
    { use quorate::domain::journal::record::{Acknowledged, AttemptRecord, Attested, Attribution, DecodeError,
        EncodeError, FollowUp, FollowUpKind, FollowUpReport, Paused, Record, VERSION, WordEnded, kinds}; }
    { use quorate::domain::journal::routine::{Figures, Routine}; }
    { use quorate::domain::journal::snapshot::{Rested, SNAPSHOT, Snapshot, SnapshotError}; }
    { use quorate::domain::maintenance::{DAY, Interval, Window, until}; }
    { use quorate::domain::node::evidence::{Condition, Evidence, Lease, Node, Nodes, Taint}; }
    { use quorate::domain::node::heartbeat::{Heartbeats, Pulse}; }
    { use quorate::domain::node::others::{at_work, is_mark}; }
    { use quorate::domain::node::place::{Known, hosts_of}; }
    { use quorate::domain::node::verdict::{Judgement, NodeState, Observation, SETTLES, Verdict, Why, judge}; }
    { use quorate::domain::node::verdict::fixtures::{condition, ready}; }
    { use quorate::domain::rules::{Rules, has_errors, load}; }
    { use quorate::domain::rules::action::{ActionSpec, ArgSpec, ArgType, Call, Catalogue, Changes, Done, ErrorKind,
        Failure, Keeps, OnResume, Probed, Verbs}; }
    { use quorate::domain::rules::bindings::{Bindings, api_value, cluster_value, etcd_value, hosts_value, is_never,
        ledger_value, nodes_value, rule_out, with_services}; }
    { use quorate::domain::rules::codes::{ALIAS, ALL, BACKUPS_WITH_DATA, BAD_ARGUMENT, BAD_DEFAULT, BAD_EXPRESSION,
        BAD_KEY, BAD_KUBECONFIG, BAD_MATCHER, BAD_NAME, BAD_PATH, BAD_UNIT, BAD_URL, BAD_WITH, CALL_CIRCLE, Code,
        DEAD_RUNG, DEAD_SIGNAL, DESTROYS_LESS, DESTROYS_MISSING, DUPLICATE_KEY, DUPLICATE_NAME, DUPLICATE_STEP, EXPIRES,
        FENCE_BEFORE_APPROVE, FENCE_WITHOUT_UNDO, FILE_MISSING, FINAL_FORWARD, FLOW_TEMPLATE, INHIBITS_CIRCLE,
        IRREVERSIBLE_CONTINUE, LATE_SIGNAL, LOOKS_TOO_SLOW, LOSS_NOT_RECORDED, MISSING_KEY, NAME_TAKEN, NEVER_ARMED,
        NEVER_EXPIRED, NOTHING_TO_PLAY, NOT_A_WORD, NOT_CHECKED, NOT_HERE, NOT_IN_PARALLEL, NOT_IN_SCENARIO, NOT_LOCAL,
        NOT_SUPPORTED, NOT_THE_INVERSE, NOT_UNIQUE, NOT_YAML, NO_ALERTMANAGER, NO_CONTROL_TARGET, NO_EFFECT_YET,
        NO_IRREVERSIBLE, NO_MASK, NO_MEMBER_PARAM, NO_PROGRAM, NO_TOKENS, NO_WRITE_RATE, ONE_ACTION, OPEN_SECRET,
        OPEN_WEBHOOK, OUT_OF_RANGE, OWN_STORE, QUARANTINE_ALONE, REMOVES_UNGUARDED, SECOND_IRREVERSIBLE,
        SHOWS_TOO_LITTLE, TAG, TOO_LARGE, TWICE, UNASKED_DESTROYS, UNKNOWN_ACTION, UNKNOWN_HOST, UNKNOWN_KEY,
        UNKNOWN_KIND, UNKNOWN_NAME, UNKNOWN_PLAYBOOK, UNKNOWN_RESPONSE, UNREADABLE, UNUSABLE, UNUSED_PARAM,
        VERIFY_MISSING, WRONG_TYPE}; }
    { use quorate::domain::rules::diagnostic::{Diagnostic, Lines, Severity, position}; }
    { use quorate::domain::rules::document::{API_VERSION, DocumentKind, Head, head}; }
    { use quorate::domain::rules::entry::{labels, loss_budget, loss_budget_form}; }
    { use quorate::domain::rules::expr::{EvalError, Expr, FUEL, HostOf, MAX_CHAIN, MAX_LOOPS, MAX_NESTING, MAX_SOURCE,
        Named, Problem, Schema, Template, Trace, Type, Value, Variables, callable, named_in_expression,
        named_in_template, near}; }
    { use quorate::domain::rules::expr::template::{MAX_RESULT, Template}; }
    { use quorate::domain::rules::expr::types::{Schema, Type}; }
    { use quorate::domain::rules::expr::value::{Value}; }
    { use quorate::domain::rules::form::{Form, Grammar, Key, Need, format_size, key, need, one_of}; }
    { use quorate::domain::rules::glossary::{FUNCTIONS, variables}; }
    { use quorate::domain::rules::output::{Choice, Rebuilt}; }
    { use quorate::domain::rules::playbook::arguments::{check_call, fits_param, read}; }
    { use quorate::domain::rules::playbook::model::{ActionCall, Arg, Destroys, Entry, OnError, Outline, Playbook, Retry,
        Show, Step, StepKind, VERIFY_TIMEOUT, calls, needs_no_survivor}; }
    { use quorate::domain::rules::playbook::params::{Param, ParamType, Pattern}; }
    { use quorate::domain::rules::playbook::parse::{condition, digest, expression, playbook}; }
    { use quorate::domain::rules::playbook::parse::call::{Callees, called, missing, with_param}; }
    { use quorate::domain::rules::playbook::parse::grammar::{grammar}; }
    { use quorate::domain::rules::playbook::traits::{ActionTraits, Shape, ShapeError, Takes}; }
    { use quorate::domain::rules::response::{About, Approval, Attempts, Backoff, Grace, Guards, MaxUnhealthy, Most,
        Quarantine, Response, Role, Rung}; }
    { use quorate::domain::rules::response::parse::{Places, RungPlaces, matchers, response}; }
    { use quorate::domain::rules::response::parse::grammar::{grammar}; }
    { use quorate::domain::rules::scenario::{Event, Expectation, Fact, Happens, Modelled, REVISIONS_MAX, Reading,
        Scenario, Series, Status, Verb}; }
    { use quorate::domain::rules::scenario::grammar::{grammar}; }
    { use quorate::domain::rules::scenario::state::{API_WORDS, ApiState, Change, FULL_WORDS, Filled, MEMBER_WORDS,
        NODE_WORDS, NodeState, PLANE_WORDS, PlaneState, State}; }
    { use quorate::domain::rules::unread::{Unread}; }
    { use quorate::domain::rules::vocabulary::{API_VERDICTS, BINDINGS, DATA, LAYOUTS, MODES, NODE_VERDICTS, PERMANENCE,
        PLACES, QUORUM_VERDICTS, RUN_STATES, etcd_fields, playbook_schema, response_schema, trigger_schema}; }
    { use quorate::domain::rules::yaml::{DEPTH_MAX, Document, FILE_BYTES_MAX, Found, Key, Kind, NODES_MAX, Node,
        ScalarValue, Style, documents, locate}; }
    { use quorate::domain::rules::yaml::read::{Bounds, Fields, Names, Sink, boolean, count, duration, head, int, list,
        number, suggest, text, texts, unknown_key, word}; }
    { use quorate::domain::run::apply::{Illegal, apply}; }
    { use quorate::domain::run::event::{Ask, EntryKey, Gist, List, ModeWord, Outcome, RunEvent, RunRecord}; }
    { use quorate::domain::run::forecast::{Forecast, forecast}; }
    { use quorate::domain::run::next::{At, Parking, Todo, VERIFY_TIMEOUT, next}; }
    { use quorate::domain::run::parking::{armed, armed_but, cause, is_at_its_end, left}; }
    { use quorate::domain::run::path::{Path, PathError, Seg}; }
    { use quorate::domain::run::plan::{ITEMS_MAX, Ordered, Plan, inside}; }
    { use quorate::domain::run::resume::{retry}; }
    { use quorate::domain::run::state::{Approval, Parked, Run, Stage, StepRun, Unwind}; }
    { use quorate::domain::run::summary::{Summary}; }
    { use quorate::domain::run::todo::{At, Parking, Todo}; }
    { use quorate::domain::run::values::{names, names_for}; }
    { use quorate::engine::{Engine, Fatal, Handle, Reload, ReloadError, Settings, StartError, chain}; }
    { use quorate::engine::alerts::{Handed, IntakeHandle, ObserveError, Parts, Receipt}; }
    { use quorate::engine::alerts::limits::{BACKLOG_MAX, HANDED_MAX, LINE_MAX, Limits, PIECE, REQUESTS_MAX}; }
    { use quorate::engine::alerts::table::{AlertTable, Belongs, Filter, Page}; }
    { use quorate::engine::clock::{Clock}; }
    { use quorate::engine::commands::{CommandError, Order, OrderError, Preview, Reply, preview}; }
    { use quorate::engine::feed::{Feed, Follower, Next, Told, Topic}; }
    { use quorate::engine::handle::{EVENTS_MAX, HANDED_MAX, Handle, ObserveError, Receipt}; }
    { use quorate::engine::journal::{Commit, CommitError, Journal}; }
    { use quorate::engine::state::{State}; }
    { use quorate::http::{ANSWER_WITHIN, API_BODY_MAX, ApiState, Entrance, HEARTBEAT, LOOK_WITHIN, Settings, recorded,
        router, serve}; }
    { use quorate::http::audit::{Entry, FILE}; }
    { use quorate::http::auth::{Access, Caller, Token}; }
    { use quorate::http::error::{Refusal}; }
    { use quorate::http::local::{FILE, LocalToken, NONCE, expected_proof, proof, random_hex, read}; }
    { use quorate::http::reload::{Asked, Asking, Outcome, WAITING_MAX}; }
    { use quorate::http::secret::{Secret, SecretError, is_open_to_all, is_secret, read_regular}; }
    { use quorate::http::sender::{Sender}; }
    { use quorate::http::tls::{Files, Tls, TlsError}; }
    { use quorate::http::views::{Acknowledgement, AlertView, ApiView, ApprovalView, AskView, Attested, ClusterView,
        DecisionView, DoctorView, Done, EntryView, ErrorBody, ErrorView, Explanation, FailureView, Finding, GuardView,
        HealthView, IncidentView, KeptView, LastSeen, LeftoverView, Line, LossBounds, LossView, Match, MemberView,
        NodeView, Page, ParkedView, PauseView, PlanView, Question, ReadingView, Receipt, ResponseView, RunLink, RunView,
        ServerView, SignalView, StepView, Tried, WhyView, Window}; }
    { use quorate::http::views::advice::{next, summary}; }
    { use quorate::sim::{ApiState, Ask, FakeTarget, Fault, Filled, Moment, NodeState, PlaneState, State, Wrong}; }
    { use quorate::store::{AlertRow, Append, Batch, Cause, Committed, Entry, Fence, Inspection, MemoryStore, NewEntry,
        ObservedRow, Pending, QUEUED_MAX, Store, StoreError, StreamHead, StreamName, inspect, memory, open_embedded,
        open_embedded_bounded}; }
    { use quorate::targets::{AgentInPod, AlertState, BRIEF, Deadline, Depth, KUBERNETES_ALWAYS, Limits, Target, Tool,
        Toolset, Toolsets, bind_children_by, check_kubeconfig, child, relay_to_pod, remote}; }
    { use quorate::targets::catalogue::{catalogue}; }
    { use quorate::targets::cluster::{HostsTarget, target, targets}; }
    { use quorate::targets::notice::{About, Notice, Recovery}; }
    { use quorate::targets::notify::{Channel, KINDS, NOTE, Notification}; }
    { use quorate::targets::questions::{answer}; }
    { use quorate::telemetry::log::{Format, LogError, init, is_harmful, subscriber}; }
    { use quorate::telemetry::metrics::{CLASSIC, Metrics, OPEN_METRICS, Row, Scrape, rows}; }
    { use quorate::telemetry::metrics::lists::{ATTEMPT_OUTCOMES, BACKOFFS, BOUNDS, CODES, FOLLOW_UP_KINDS,
        INCIDENT_OUTCOMES, NODE_VERDICTS, PHASES, RUN_STATES, SOURCES, STATUSES, UNDO_OUTCOMES, VERDICTS}; }
    { use quorate::trial::{Assumed, Backtest, Coverage, Line, Miss, Otherwise, Part, Played, Simulated, TrialError,
        inventory, play, simulate}; }
};
