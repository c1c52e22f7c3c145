//! The public paths of the workspace's crates under `quorate::`.
//!
//! An item that has moved keeps its former path here, hidden from the documentation. To add such a path inside a module,
//! repeat that module and re-export its contents with a glob.

/// See [`quorate_domain`].
pub mod domain {
    pub use quorate_domain::*;

    #[doc(hidden)]
    pub mod action {
        pub use quorate_domain::rules::action::{
            ActionSpec, ArgSpec, ArgType, Call, Catalogue, Done, ErrorKind, Failure, OnResume,
            Probed,
        };
    }

    /// See [`quorate_domain::alert`].
    pub mod alert {
        pub use quorate_domain::alert::*;

        #[doc(hidden)]
        pub use quorate_domain::alert::Arrival as Seen;
        #[doc(hidden)]
        pub use quorate_domain::alert::labels::fingerprint;
    }

    /// See [`quorate_domain::cell`].
    pub mod cell {
        pub use quorate_domain::cell::*;

        #[doc(hidden)]
        pub use quorate_domain::cell::{commands::types as order, guards::preview};

        #[doc(hidden)]
        pub mod run {
            pub use quorate_domain::cell::executor::approval::{
                command_preview as listing, dry_run as foresight,
            };
            pub use quorate_domain::cell::executor::evidence_lines;
        }
    }

    #[doc(hidden)]
    pub mod cluster {
        pub use quorate_domain::journal::cluster::ClusterState;
    }

    #[doc(hidden)]
    pub mod codes {
        pub use quorate_domain::rules::codes::{
            ALIAS, ALL, BAD_ARGUMENT, BAD_DEFAULT, BAD_EXPRESSION, BAD_KEY, BAD_MATCHER, BAD_NAME,
            BAD_PATH, BAD_UNIT, BAD_URL, BAD_WITH, Code, DESTROYS_MISSING, DUPLICATE_KEY,
            DUPLICATE_NAME, DUPLICATE_STEP, FENCE_BEFORE_APPROVE, FILE_MISSING, FINAL_FORWARD,
            FLOW_TEMPLATE, IRREVERSIBLE_CONTINUE, LOSS_NOT_RECORDED, MISSING_KEY, NAME_TAKEN,
            NO_CONTROL_TARGET, NO_EFFECT_YET, NO_MASK, NO_MEMBER_PARAM, NO_TOKENS, NOT_A_WORD,
            NOT_HERE, NOT_SUPPORTED, NOT_UNIQUE, NOT_YAML, ONE_ACTION, OPEN_WEBHOOK, OUT_OF_RANGE,
            OWN_STORE, QUARANTINE_ALONE, SECOND_IRREVERSIBLE, TAG, TOO_LARGE, UNKNOWN_ACTION,
            UNKNOWN_HOST, UNKNOWN_KEY, UNKNOWN_KIND, UNKNOWN_PLAYBOOK, UNKNOWN_RESPONSE,
            UNREADABLE, WRONG_TYPE,
        };
    }

    #[doc(hidden)]
    pub mod decision {
        pub use quorate_domain::incident::decision::{
            Action, Decision, Facts, GraceFacts, Reason, decide, no_guards,
        };
    }

    #[doc(hidden)]
    pub mod diagnostic {
        pub use quorate_domain::rules::diagnostic::{Diagnostic, Severity, position};
    }

    #[doc(hidden)]
    pub mod digest {
        pub use quorate_domain::etcd::recovery::digest::{Survivor, digest};
    }

    #[doc(hidden)]
    pub mod document {
        pub use quorate_domain::rules::document::{API_VERSION, DocumentKind, Head, head};
    }

    /// See [`quorate_domain::etcd`].
    pub mod etcd {
        pub use quorate_domain::etcd::*;

        #[doc(hidden)]
        pub use quorate_domain::etcd::{
            health::{alarm, certificate, diagnosis, preflight as capability, versions, warnings},
            probe::{
                continuity as history, evidence, host_report as surroundings, observation,
                quorum_reads as reads, reading, source_history as standing, source_trust as earned,
            },
            recovery::{
                claim, cutoff_detection as ended, digest, election, loss, write_cutoff as end,
            },
        };
    }

    #[doc(hidden)]
    pub mod evidence {
        pub use quorate_domain::etcd::probe::evidence::{
            Attestation, ControlReading, Data, DataState, Epoch, Evidence, HostEvidence,
            ListedMember, MemberEvidence, MetricsView, Observed, PeerView, Permanence, Process,
            Quiesced as Held, Remembered, Status, VoterSet,
        };
    }

    #[doc(hidden)]
    pub mod expr {
        pub use quorate_domain::rules::expr::{
            EvalError as Stop, Expr, FUEL, HostOf, MAX_CHAIN, MAX_LOOPS, MAX_NESTING, MAX_SOURCE,
            Problem, Schema, Template, Type, Value, Variables as World, near,
        };

        pub mod template {
            pub use quorate_domain::rules::expr::template::{MAX_RESULT, Template};
        }

        pub mod types {
            pub use quorate_domain::rules::expr::types::{Schema, Type};
        }

        pub mod value {
            pub use quorate_domain::rules::expr::value::Value;
        }
    }

    #[doc(hidden)]
    pub mod id {
        pub use quorate_domain::base::id::{
            ClusterName, EtcdId, HostName, IncidentId, LossId, MemberName, PlaybookName,
            ResponseName, RunId,
        };
    }

    /// See [`quorate_domain::incident`].
    pub mod incident {
        pub use quorate_domain::incident::*;

        #[doc(hidden)]
        pub use quorate_domain::incident::{backoff as ledger, guard_report as each};

        /// See [`quorate_domain::incident::correlation`].
        pub mod correlation {
            pub use quorate_domain::incident::correlation::*;

            #[doc(hidden)]
            pub use quorate_domain::incident::owners::Owner;
        }
    }

    #[doc(hidden)]
    pub mod labels {
        pub use quorate_domain::alert::labels::{Labels, MatcherError, Matchers};
    }

    #[doc(hidden)]
    pub mod ledger {
        pub use quorate_domain::incident::backoff::{Attempt, Ledger, RECENT_MAX, Subject};
    }

    #[doc(hidden)]
    pub mod loss {
        pub use quorate_domain::etcd::recovery::loss::{Loss, LossRecord, LossState};
    }

    #[doc(hidden)]
    pub mod playbook {

        pub mod arguments {
            pub use quorate_domain::rules::playbook::arguments::{check_call, read};
        }

        pub mod model {
            pub use quorate_domain::rules::playbook::model::{
                ActionCall, Arg, Destroys, Entry, OnError, Playbook, Retry, Show, Step, StepKind,
            };
            pub use quorate_domain::rules::playbook::params::{Param, ParamType};
        }

        pub mod parse {
            pub use quorate_domain::rules::playbook::parse::{
                condition, digest, expression, playbook,
            };
        }

        pub mod plan {
            pub use quorate_domain::run::plan::Plan;
        }
    }

    #[doc(hidden)]
    pub mod reading {
        pub use quorate_domain::etcd::probe::reading::{Answer, Cause, Reading, Vantage};
    }

    #[doc(hidden)]
    pub mod record {
        pub use quorate_domain::journal::record::{
            Acknowledged, AttemptRecord, Attested, Attribution as Said, DecodeError,
            FollowUp as Watch, FollowUpKind as WatchKind, FollowUpReport as WatchReport, Paused,
            Record, VERSION,
        };
    }

    #[doc(hidden)]
    pub mod response {
        pub use quorate_domain::rules::response::{
            Approval, Attempts, Backoff, Grace, Guards, Quarantine, Response, Role, Rung,
        };

        pub mod parse {
            pub use quorate_domain::rules::response::parse::{
                Places, RungPlaces, matchers, response,
            };
        }
    }

    /// See [`quorate_domain::run`].
    pub mod run {
        pub use quorate_domain::run::*;

        /// See [`quorate_domain::run::next`].
        pub mod next {
            pub use quorate_domain::run::next::*;

            #[doc(hidden)]
            pub use quorate_domain::run::parking::armed;
        }
    }

    #[doc(hidden)]
    pub mod time {
        pub use quorate_domain::base::time::{Time, TimeError, format_duration, parse_duration};
    }

    #[doc(hidden)]
    pub mod verdict {
        pub use quorate_domain::etcd::verdict::{Judgement, MemberState, Quorum, judge};
    }

    #[doc(hidden)]
    pub mod vocabulary {
        pub use quorate_domain::rules::vocabulary::{
            API_VERDICTS, DATA, LAYOUTS, MODES, NODE_VERDICTS, PERMANENCE, PLACES, QUORUM_VERDICTS,
            etcd_fields, playbook_schema, response_schema, trigger_schema,
        };
    }

    #[doc(hidden)]
    pub mod world {
        pub use quorate_domain::rules::bindings::{
            Bindings as Roots, cluster_value, etcd_value, hosts_value, ledger_value,
        };
    }

    #[doc(hidden)]
    pub mod yaml {
        pub use quorate_domain::rules::yaml::{
            DEPTH_MAX, Document, FILE_BYTES_MAX, Found, Key, Kind, NODES_MAX, Node, ScalarValue,
            Style, documents, locate,
        };

        pub mod read {
            pub use quorate_domain::rules::yaml::read::{
                Bounds, Fields, Names, Sink, boolean, count, duration, head, int, list, number,
                suggest, text, texts, unknown_key, word,
            };
        }
    }
}

/// See [`quorate_engine`].
pub mod engine {
    pub use quorate_engine::*;

    #[doc(hidden)]
    pub use quorate_engine::{persistence::journal, report::feed};

    #[doc(hidden)]
    pub use quorate_domain::cell::executor::evidence_lines;

    #[doc(hidden)]
    pub mod intake {
        pub use quorate_engine::alerts::Receipt;
        pub use quorate_engine::chain;
    }

    #[doc(hidden)]
    pub mod runner {
        pub use quorate_domain::cell::executor::{
            approval::command_preview::commands, evidence_lines,
        };
    }
}

/// See [`quorate_http`].
pub mod http {
    pub use quorate_http::*;

    #[doc(hidden)]
    pub use quorate_http::{
        auth::{local_token as local, secret, webhook as sender},
        routes::reload,
        server::tls,
    };

    /// See [`quorate_http::auth`].
    pub mod auth {
        pub use quorate_http::auth::*;

        #[doc(hidden)]
        pub use quorate_http::auth::secret::{Secret, SecretError};
    }

    /// See [`quorate_http::views`].
    pub mod views {
        pub use quorate_http::views::*;

        #[doc(hidden)]
        pub use quorate_http::views::LastSeen as Seen;
    }
}

/// The public part of [`quorate_targets`]. Its other items are shared only within the workspace.
pub mod targets {
    pub use quorate_targets::{
        AgentInPod, AlertState, BRIEF, Deadline, Depth, KUBERNETES_ALWAYS, Limits, Target, Tool,
        Toolset, Toolsets, bind_children_by, check_kubeconfig, child, cluster,
        dispatch::{agent_requests as questions, catalogue},
        monitoring::{notice, notify},
        relay_to_pod, remote,
    };

    #[doc(hidden)]
    pub use quorate_targets::Target as Patient;

    #[doc(hidden)]
    pub mod fake {
        pub use quorate_sim::{FakeTarget as FakePatient, Moment, State};
    }

    #[doc(hidden)]
    pub mod patient {
        pub use quorate_targets::cluster::{HostsTarget as HostsPatient, target as patient};
    }
}
