//! Former paths of public items that have moved or been renamed. They are hidden from the documentation.
//!
//! This file mirrors the module tree. Each module that still exists re-exports its counterpart here with a glob.

pub(crate) mod config {
    pub use crate::config::Poll as Watch;
}

pub(crate) mod domain {

    pub mod action {
        pub use crate::domain::rules::action::{
            ActionSpec, ArgSpec, ArgType, Call, Catalogue, Done, ErrorKind, Failure, OnResume,
            Probed,
        };
    }

    pub(crate) mod alert {
        pub use crate::domain::alert::Arrival as Seen;
        pub use crate::domain::alert::labels::fingerprint;
    }

    pub mod cluster {
        pub use crate::domain::journal::cluster::ClusterState;
    }

    pub mod codes {
        pub use crate::domain::rules::codes::{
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

    pub mod decision {
        pub use crate::domain::incident::decision::{
            Action, Decision, Facts, GraceFacts, Reason, decide, no_guards,
        };
    }

    pub mod diagnostic {
        pub use crate::domain::rules::diagnostic::{Diagnostic, Severity, position};
    }

    pub mod digest {
        pub use crate::domain::etcd::digest::{Survivor, digest};
    }

    pub mod document {
        pub use crate::domain::rules::document::{API_VERSION, DocumentKind, Head, head};
    }

    pub mod evidence {
        pub use crate::domain::etcd::evidence::{
            Attestation, ControlReading, Data, DataState, Epoch, Evidence, HostEvidence,
            ListedMember, MemberEvidence, MetricsView, Observed, PeerView, Permanence, Process,
            Quiesced as Held, Remembered, Status, VoterSet,
        };
    }

    pub mod expr {
        pub use crate::domain::rules::expr::{
            EvalError as Stop, Expr, FUEL, HostOf, MAX_CHAIN, MAX_LOOPS, MAX_NESTING, MAX_SOURCE,
            Problem, Schema, Template, Type, Value, Variables as World, near,
        };

        pub mod template {
            pub use crate::domain::rules::expr::template::{MAX_RESULT, Template};
        }

        pub mod types {
            pub use crate::domain::rules::expr::types::{Schema, Type};
        }

        pub mod value {
            pub use crate::domain::rules::expr::value::Value;
        }
    }

    pub mod id {
        pub use crate::domain::base::id::{
            ClusterName, EtcdId, HostName, IncidentId, LossId, MemberName, PlaybookName,
            ResponseName, RunId,
        };
    }

    pub(crate) mod incident {

        pub(crate) mod correlation {
            pub use crate::domain::incident::owners::Owner;
        }
    }

    pub mod labels {
        pub use crate::domain::alert::labels::{Labels, MatcherError, Matchers};
    }

    pub mod ledger {
        pub use crate::domain::incident::ledger::{Attempt, Ledger, RECENT_MAX, Subject};
    }

    pub mod loss {
        pub use crate::domain::etcd::loss::{Loss, LossRecord, LossState};
    }

    pub mod playbook {

        pub mod arguments {
            pub use crate::domain::rules::playbook::arguments::{check_call, read};
        }

        pub mod model {
            pub use crate::domain::rules::playbook::model::{
                ActionCall, Arg, Destroys, Entry, OnError, Playbook, Retry, Show, Step, StepKind,
            };
            pub use crate::domain::rules::playbook::params::{Param, ParamType};
        }

        pub mod parse {
            pub use crate::domain::rules::playbook::parse::{
                condition, digest, expression, playbook,
            };
        }

        pub mod plan {
            pub use crate::domain::run::plan::Plan;
        }
    }

    pub mod reading {
        pub use crate::domain::etcd::reading::{Answer, Cause, Reading, Vantage};
    }

    pub mod record {
        pub use crate::domain::journal::record::{
            Acknowledged, AttemptRecord, Attested, Attribution as Said, DecodeError,
            FollowUp as Watch, FollowUpKind as WatchKind, FollowUpReport as WatchReport, Paused,
            Record, VERSION,
        };
    }

    pub mod response {
        pub use crate::domain::rules::response::{
            Approval, Attempts, Backoff, Grace, Guards, Quarantine, Response, Role, Rung,
        };

        pub mod parse {
            pub use crate::domain::rules::response::parse::{
                Places, RungPlaces, matchers, response,
            };
        }
    }

    pub(crate) mod run {

        pub(crate) mod next {
            pub use crate::domain::run::parking::armed;
        }
    }

    pub mod time {
        pub use crate::domain::base::time::{Time, TimeError, format_duration, parse_duration};
    }

    pub mod verdict {
        pub use crate::domain::etcd::verdict::{Judgement, MemberState, Quorum, judge};
    }

    pub mod vocabulary {
        pub use crate::domain::rules::vocabulary::{
            API_VERDICTS, DATA, LAYOUTS, MODES, NODE_VERDICTS, PERMANENCE, PLACES, QUORUM_VERDICTS,
            etcd_fields, playbook_schema, response_schema, trigger_schema,
        };
    }

    pub mod world {
        pub use crate::domain::rules::bindings::{
            Bindings as Roots, cluster_value, etcd_value, hosts_value, ledger_value,
        };
    }

    pub mod yaml {
        pub use crate::domain::rules::yaml::{
            DEPTH_MAX, Document, FILE_BYTES_MAX, Found, Key, Kind, NODES_MAX, Node, ScalarValue,
            Style, documents, locate,
        };

        pub mod read {
            pub use crate::domain::rules::yaml::read::{
                Bounds, Fields, Names, Sink, boolean, count, duration, head, int, list, number,
                suggest, text, texts, unknown_key, word,
            };
        }
    }
}

pub(crate) mod engine {
    pub use crate::domain::cell::run::evidence_lines;

    pub mod intake {
        pub use crate::engine::alerts::Receipt;
        pub use crate::engine::chain;
    }

    pub mod runner {
        pub use crate::domain::cell::run::evidence_lines;
        pub use crate::domain::cell::run::listing::commands;
    }
}

pub(crate) mod http {

    pub(crate) mod auth {
        pub use crate::http::secret::{Secret, SecretError};
    }

    pub(crate) mod views {
        pub use crate::http::views::LastSeen as Seen;
    }
}

pub(crate) mod targets {
    pub use crate::targets::Target as Patient;

    pub mod fake {
        pub use crate::sim::{FakeTarget as FakePatient, Moment, State};
    }

    pub mod patient {
        pub use crate::targets::cluster::{HostsTarget as HostsPatient, target as patient};
    }
}
