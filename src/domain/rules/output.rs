//! Typed access to a step's arguments and output for the engine. A field is read only if the action's declaration or
//! the step's kind gives it that meaning.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde_json::Value as Json;

use super::{
    action::ActionSpec,
    expr::{Value, reply::add_json_fields},
    playbook::{
        model::StepKind,
        traits::{ActionTraits, StoredArgType},
    },
};
use crate::{
    base::{
        id::{EtcdId, MemberName, RunId},
        text,
        time::Time,
    },
    etcd::{
        recovery::loss::{NewerBackup, SurvivingData},
        retention::run_start,
    },
};

/// The output of an action that chooses the survivor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivorChoice {
    /// The survivor.
    pub member: MemberName,
    /// The survivor's member ID in the old cluster.
    pub id: EtcdId,
    /// The survivor's etcd version, if known.
    pub version: Option<String>,
    /// The number of WAL entries that etcd reported discarding when it was started on a copy of the survivor's data.
    pub discarded_wal_entries: Option<u64>,
    /// The survivor's revision, and the members whose data was read.
    pub data: SurvivingData,
    /// Whether the chosen data may be from a different history than the cluster's, so that their revisions cannot be
    /// compared. This applies to a backup of an earlier cluster, and to data that was replaced.
    pub may_have_other_history: bool,
    /// Whether a backup holds more data than the survivor. The rebuild then needs approval.
    pub has_better_backup: bool,
    /// That backup. `None` in the output of earlier releases.
    pub newer_backup: Option<NewerBackup>,
    /// The backup that is restored, if the data is not a member's own.
    pub backup: Option<ChosenBackup>,
    /// Whether a member holds v2 keys.
    pub has_v2_keys: bool,
    /// Members whose data could not be chosen, and why.
    pub excluded: BTreeMap<MemberName, String>,
    /// Notes for the approver, such as which members were passed over and what was not verified.
    pub notes: Vec<String>,
}

/// The backup or snapshot file that a restore starts from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChosenBackup {
    /// The run that took it, or the file's path.
    name: String,
    /// When it was taken, or when the file was last modified.
    at: Time,
    /// When its run started. It has every write from before then. `None` for a file.
    pub started_at: Option<Time>,
}

impl ChosenBackup {
    fn from_output(backup: &Value) -> Option<Self> {
        let (name, at) = (backup.get("name")?.as_str()?, Time(backup.get("ms")?.as_int()?));
        Some(Self { name: name.to_owned(), at, started_at: RunId::parse(name).map(run_start) })
    }

    /// Its name, time and age.
    pub fn describe(&self, now: Time) -> String {
        let age = text::duration(Duration::from_secs(now.since(self.at).as_secs()));
        let verb = if self.started_at.is_some() { "taken" } else { "last modified" };
        format!("{}, {verb} {age} ago, at {}", self.name, text::time(self.at))
    }
}

impl SurvivorChoice {
    /// Parses a step's output. Returns `None` if it does not describe a survivor.
    pub fn from_output(output: &Value) -> Option<Self> {
        let count = |value: &Value| value.as_int().and_then(|count| u64::try_from(count).ok());
        let notes = output.get("notes").and_then(Value::as_list).into_iter().flatten();
        let (mut log_revisions, mut excluded) = (BTreeMap::new(), BTreeMap::new());
        for candidate in output.get("candidates").and_then(Value::as_list).into_iter().flatten() {
            let Some(name) = candidate.get("member").and_then(Value::as_str) else { continue };
            if let Some(why) = candidate.get("why_not").and_then(Value::as_str) {
                excluded.insert(name.into(), why.to_owned());
            } else {
                log_revisions
                    .insert(name.into(), candidate.get("log_revision").and_then(Value::as_int));
            }
        }
        Some(Self {
            member: output.get("member")?.as_str()?.into(),
            id: parse_id_field(output, "id")?,
            version: output.get("version").and_then(Value::as_str).map(str::to_owned),
            discarded_wal_entries: output.get("discarded").and_then(count),
            data: SurvivingData {
                revision: output.get("revision")?.as_int()?,
                read: log_revisions,
            },
            may_have_other_history: output.get("behind").or(output.get("replaced")).is_some(),
            has_better_backup: output.get("better_backup").is_some(),
            newer_backup: output.get("newer_backup").and_then(|it| {
                let place = it.get("place")?.as_str()?.to_owned();
                Some(NewerBackup { place, revision: it.get("revision")?.as_int()? })
            }),
            backup: output.get("backup").and_then(ChosenBackup::from_output),
            has_v2_keys: output.get("has_v2_keys").is_some(),
            excluded,
            notes: notes.filter_map(|note| note.as_str().map(str::to_owned)).collect(),
        })
    }
}

/// The first member of a new cluster, from the output of the action that built it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebuiltMember {
    /// The member's ID in the new cluster.
    pub id: EtcdId,
    /// The new cluster's initial revision, if known.
    pub revision: Option<i64>,
}

impl RebuiltMember {
    /// Parses a step's output. Returns `None` if it has no valid `member_id`.
    pub fn from_output(output: &Value) -> Option<Self> {
        let revision = output.get("revision").and_then(Value::as_int);
        Some(Self { id: parse_id_field(output, "member_id")?, revision })
    }
}

impl ActionTraits {
    /// Converts a stored JSON output to an expression value, restoring the fields that are times and parsing a JSON
    /// reply.
    pub fn decode_output(&self, stored: &Json) -> Option<Value> {
        let mut output = self.output_with_reply(stored)?;
        if let Value::Map(fields) = &mut output
            && !self.time_fields.is_empty()
        {
            let fields = Arc::make_mut(fields);
            for name in &self.time_fields {
                let Some(field) = fields.get_mut(name.as_str()) else { continue };
                let time = field.as_str().and_then(|text| text.parse::<Time>().ok());
                *field = time.map_or(Value::Null, |time| Value::Time(time.0));
            }
        }
        Some(output)
    }

    fn output_with_reply(&self, stored: &Json) -> Option<Value> {
        let mut output = Value::from_json(stored)?;
        if let Some(field) = &self.json_field {
            add_json_fields(&mut output, field);
        }
        Some(output)
    }

    /// The chosen survivor, if this action chooses one.
    pub fn survivor_choice(&self, output: &Value) -> Option<SurvivorChoice> {
        SurvivorChoice::from_output(output).filter(|_| self.selects_survivor)
    }

    /// The new cluster's ID, if this action builds one.
    pub fn built_cluster_id(&self, output: &Value) -> Option<EtcdId> {
        parse_id_field(output, "cluster_id").filter(|_| self.builds_cluster)
    }

    /// The call's `member` argument, if the action declares it as a member name.
    pub fn member_argument<'a>(&self, args: &'a Json) -> Option<&'a str> {
        let is_member =
            self.declared_args.get("member").is_some_and(|arg| arg.ty == StoredArgType::Member);
        args.get("member")?.as_str().filter(|_| is_member)
    }

    /// The name of the argument that holds a node name, if the action has one.
    pub fn node_argument(&self) -> Option<&str> {
        self.declared_args
            .iter()
            .find(|(_, arg)| arg.ty == StoredArgType::Node)
            .map(|(name, _)| name.as_str())
    }
}

impl StepKind {
    /// The value of `self.output` in the step's `undo` and `finally`.
    pub(crate) fn cleanup_output(&self, stored: &Json) -> Option<Value> {
        if let Self::Action(action) = self {
            action.traits.output_with_reply(stored)
        } else {
            Value::from_json(stored)
        }
    }

    /// The member that the step acts on, according to its journalled arguments.
    pub fn target_member<'a>(&self, args: &'a Json) -> Option<&'a str> {
        if let Self::Action(action) = self { action.traits.member_argument(args) } else { None }
    }

    /// The size of a member's data in bytes, if this step reports it.
    pub fn reported_data_size(&self, output: &Json) -> Option<u64> {
        let Self::Action(action) = self else { return None };
        output.get(action.traits.data_size_field.as_deref()?)?.as_u64()
    }

    /// The digest of the evidence that was approved, if this is an `approve` step. The approval is valid only for that
    /// evidence.
    pub fn approval_digest<'o>(&self, output: &'o Json) -> Option<&'o str> {
        output.get("digest")?.as_str().filter(|_| matches!(self, Self::Approve(_)))
    }

    /// The note that a `record` step wrote.
    pub fn recorded_note<'o>(&self, output: &'o Json) -> Option<&'o str> {
        output.get("note")?.as_str().filter(|_| matches!(self, Self::RecordNote(_)))
    }
}

impl ActionSpec {
    /// Whether all members hold the same data, if this action verifies that.
    pub fn data_consistency_result(&self, output: &Value) -> Option<bool> {
        output.get("equal")?.as_bool().filter(|_| self.verifies_data)
    }
}

fn parse_id_field(output: &Value, field: &str) -> Option<EtcdId> {
    EtcdId::parse(output.get(field)?.as_str()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::{
        action::{ArgSpec, ArgType, ChangeScope, OnResume},
        expr::{Schema, Template, Type},
    };

    fn sample_choice_output() -> Value {
        Value::map([
            ("member", Value::str("m1")),
            ("id", Value::str("00000000000000a1")),
            ("revision", Value::Int(9)),
            ("discarded", Value::Int(-1)),
            (
                "candidates",
                Value::list(vec![
                    Value::map([("member", Value::str("m1")), ("log_revision", Value::Int(10))]),
                    Value::map([("member", Value::str("m2")), ("why_not", Value::str("corrupt"))]),
                    Value::map([("member", Value::str("m3")), ("revision", Value::Int(8))]),
                ]),
            ),
        ])
    }

    #[test]
    fn choice_parses_survivor_and_candidates() {
        let read = SurvivorChoice::from_output(&sample_choice_output()).unwrap();
        let whole = BTreeMap::from([("m1".into(), Some(10)), ("m3".into(), None)]);
        assert_eq!(read.data, SurvivingData { revision: 9, read: whole });
        assert_eq!(read.excluded, BTreeMap::from([("m2".into(), "corrupt".to_owned())]));
        assert_eq!((read.discarded_wal_entries, read.version), (None, None));
        assert_eq!(SurvivorChoice::from_output(&Value::map([("revision", Value::Int(9))])), None);
    }

    #[test]
    fn output_meaning_follows_action_flags() {
        let row = ActionSpec::new("etcd.x", ChangeScope::Nothing, OnResume::Rerun, "X.");
        let output = Value::map([
            ("cluster_id", Value::str("00000000000000c1")),
            ("equal", Value::Bool(true)),
        ]);
        let stored = ActionTraits::from(&row);
        assert_eq!(
            (stored.built_cluster_id(&output), row.data_consistency_result(&output)),
            (None, None)
        );
        assert_eq!(stored.survivor_choice(&sample_choice_output()), None);
        let row =
            ActionSpec { builds_cluster: true, verifies_data: true, selects_survivor: true, ..row };
        let stored = ActionTraits::from(&row);
        assert_eq!(stored.built_cluster_id(&output), Some(EtcdId(0xc1)));
        assert_eq!(row.data_consistency_result(&output), Some(true));
        assert!(stored.survivor_choice(&sample_choice_output()).is_some());
    }

    #[test]
    fn stored_times_regain_their_type() {
        let row = ActionSpec::new("host.x", ChangeScope::Service, OnResume::Rerun, "X.");
        let output = Type::record([("at", Type::Time), ("text", Type::Str)]);
        let stored = ActionTraits::from(&ActionSpec { output, ..row });
        let (at, text) = (Value::Time(1_800_000_000_000), Value::str("2027-01-15T08:00:00.000Z"));
        let output = Value::map([("at", at), ("text", text)]);
        assert_eq!(stored.decode_output(&output.to_json()), Some(output));
    }

    #[test]
    fn member_argument_requires_member_type() {
        let row = |ty| {
            let spec = ActionSpec::new("etcd.x", ChangeScope::Nothing, OnResume::Rerun, "X.");
            let arg = ArgSpec { name: "member", ty, required: true, help: "X." };
            ActionTraits::from(&ActionSpec { args: vec![arg], ..spec })
        };
        let args = serde_json::json!({"member": "m1"});
        assert_eq!(row(ArgType::Member).member_argument(&args), Some("m1"));
        assert_eq!(row(ArgType::Text).member_argument(&args), None);
    }

    #[test]
    fn note_and_digest_require_matching_step() {
        let template = Template::compile("x", &Schema::default()).unwrap();
        let note = StepKind::RecordNote(template);
        let output = serde_json::json!({"note": "n", "digest": "d"});
        assert_eq!((note.recorded_note(&output), note.approval_digest(&output)), (Some("n"), None));
    }
}
