//! The action declarations that a run needs. They are copied from the catalogue of actions when a playbook is parsed,
//! and stored with the plan.
//!
//! A run keeps using this copy after an upgrade changes the catalogue. The copy has no help text, only what affects
//! behaviour: for example, the argument types, how an interrupted call is resumed, and whether the action takes a
//! member out of service.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{
    base::small::SmallMap,
    rules::{
        action::{ActionSpec, ArgType, ChangeScope, OnResume},
        expr::Type,
    },
};

/// An action's safety properties, as stored with a run's plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a declaration of its own")]
pub struct ActionTraits {
    /// The part of the cluster that the action changes.
    pub changes: ChangeScope,
    /// Whether the action cannot be rolled back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_final")]
    pub has_no_rollback: bool,
    /// How a resumed run handles an interrupted call.
    pub on_resume: OnResume,
    /// Whether the action takes its member out of service. Once the step starts, verdicts use the member's earlier
    /// readings, so that the run's own change does not count as a fault.
    #[serde(rename = "holds", default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_member_out_of_service: bool,
    /// Whether the action starts its member. Once it completes, verdicts use the member's live readings again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "releases")]
    pub returns_member_to_service: bool,
    /// Whether a call with an unknown outcome may be repeated automatically. This does not apply during a rollback,
    /// which must not assume that the call had no effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "repeats")]
    pub is_safe_to_repeat: bool,
    /// Whether the action builds a new cluster, whose ID is the output's `cluster_id`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "builds")]
    pub builds_cluster: bool,
    /// Whether the action promotes the learner named by its `id` argument.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub promotes: bool,
    /// Whether the action stops, masks or moves a member that may be serving.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fences: bool,
    /// Whether the action affects only a service that holds no data. Whatever state a call leaves the service in, the
    /// next run can detect that state and continue from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stateless: bool,
    /// Whether the output names the survivor that a repair starts from.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "chooses")]
    pub selects_survivor: bool,
    /// Whether the action supplies a backup instead of a survivor.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "replaces_survivor")]
    pub supplies_backup: bool,
    /// Whether the action keeps the state that a restore replaces.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_state: bool,
    /// Whether the output contains measurements to record, such as a backup's size.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "measures")]
    pub has_measurements: bool,
    /// What the action does with backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_role: Option<crate::etcd::backups::BackupRole>,
    /// The output field that holds the size of a member's data, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "size_in")]
    pub data_size_field: Option<String>,
    /// The output field whose text expressions can read as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "json_in")]
    pub json_field: Option<String>,
    /// Whether the action only affects notifications, so that its failure never fails or parks a run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_incidental")]
    pub only_affects_notifications: bool,
    /// The declared arguments, by name.
    #[serde(default, skip_serializing_if = "SmallMap::is_empty")]
    #[serde(rename = "takes")]
    pub declared_args: SmallMap<String, StoredArgSpec>,
    /// The output fields that are times. JSON stores them as strings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "times")]
    pub time_fields: Vec<String>,
}

impl From<&ActionSpec> for ActionTraits {
    fn from(spec: &ActionSpec) -> Self {
        let declared = spec.args.iter().map(|arg| {
            let declared =
                StoredArgSpec { ty: StoredArgType::from(&arg.ty), required: arg.required };
            (arg.name.to_owned(), declared)
        });
        Self {
            changes: spec.changes,
            has_no_rollback: spec.has_no_rollback,
            on_resume: spec.on_resume,
            takes_member_out_of_service: spec.takes_member_out_of_service,
            returns_member_to_service: spec.returns_member_to_service,
            is_safe_to_repeat: spec.is_safe_to_repeat,
            builds_cluster: spec.builds_cluster,
            promotes: spec.promotes,
            fences: spec.fences,
            stateless: spec.stateless,
            selects_survivor: spec.selects_survivor,
            supplies_backup: spec.supplies_backup,
            keeps_state: spec.keeps_state,
            has_measurements: spec.has_measurements,
            backup_role: spec.backup_role,
            data_size_field: spec.data_size_field.map(str::to_owned),
            json_field: spec.json_field.map(str::to_owned),
            only_affects_notifications: spec.only_affects_notifications,
            declared_args: declared.collect(),
            time_fields: time_field_names(&spec.output),
        }
    }
}

fn time_field_names(output: &Type) -> Vec<String> {
    let Type::Record(fields) = output else { return Vec::new() };
    let times = fields.iter().filter(|(_, ty)| **ty == Type::Time);
    times.map(|(name, _)| name.to_string()).collect()
}

/// The stored declaration of one argument. It is serialised as its type, with `?` appended if optional: `member?`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredArgSpec {
    /// The argument's type.
    pub ty: StoredArgType,
    /// Whether the argument is required.
    pub required: bool,
}

/// The type of an argument: the storable form of [`ArgType`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredArgType {
    /// The name of a member in the run's plan.
    Member,
    /// The name of a host in the run's plan.
    Host,
    /// The name of a node in the run's plan.
    Node,
    /// An etcd ID of 16 hex digits.
    Id,
    /// A named location for a member's data, such as `old`.
    Place,
    /// One of these strings.
    Word(Vec<String>),
    /// Any string.
    Text,
    /// A command line: a program's absolute path and its arguments.
    Argv,
    /// An absolute path, usually from an earlier step's output.
    Path,
    /// A file on the server. A relative path starts at the configuration file's directory.
    ServerFile,
    /// An integer.
    Int,
    /// A list with items of this type.
    List(Box<StoredArgType>),
    /// A map from strings to values of this type.
    Map(Box<StoredArgType>),
    /// Any value.
    Any,
}

impl From<&ArgType> for StoredArgType {
    fn from(ty: &ArgType) -> Self {
        match ty {
            ArgType::Member => Self::Member,
            ArgType::Host => Self::Host,
            ArgType::Node => Self::Node,
            ArgType::Id => Self::Id,
            ArgType::Place => Self::Place,
            ArgType::Word(words) => {
                Self::Word(words.iter().map(|word| (*word).to_owned()).collect())
            }
            ArgType::Text => Self::Text,
            ArgType::Argv => Self::Argv,
            ArgType::Path => Self::Path,
            ArgType::ServerFile => Self::ServerFile,
            ArgType::Int => Self::Int,
            ArgType::List(inner) => Self::List(Box::new(Self::from(&**inner))),
            ArgType::Map(inner) => Self::Map(Box::new(Self::from(&**inner))),
            ArgType::Any => Self::Any,
        }
    }
}

impl fmt::Display for StoredArgType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member => f.write_str("member"),
            Self::Host => f.write_str("host"),
            Self::Node => f.write_str("node"),
            Self::Id => f.write_str("id"),
            Self::Place => f.write_str("place"),
            Self::Word(words) => write!(f, "word({})", words.join("|")),
            Self::Text => f.write_str("text"),
            Self::Argv => f.write_str("argv"),
            Self::Path => f.write_str("path"),
            Self::ServerFile => f.write_str("server_file"),
            Self::Int => f.write_str("int"),
            Self::List(inner) => write!(f, "list({inner})"),
            Self::Map(inner) => write!(f, "map({inner})"),
            Self::Any => f.write_str("any"),
        }
    }
}

/// A string that is not a valid argument type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid argument type")]
pub struct ArgTypeParseError(String);

impl FromStr for StoredArgType {
    type Err = ArgTypeParseError;

    fn from_str(text: &str) -> Result<Self, ArgTypeParseError> {
        let inside = |head: &str| text.strip_prefix(head)?.strip_suffix(')');
        let nested = |inner: &str| inner.parse().map(Box::new);
        Ok(match text {
            "member" => Self::Member,
            "host" => Self::Host,
            "node" => Self::Node,
            "id" => Self::Id,
            "place" => Self::Place,
            "text" => Self::Text,
            "argv" => Self::Argv,
            "path" => Self::Path,
            "server_file" => Self::ServerFile,
            "int" => Self::Int,
            "any" => Self::Any,
            _ => {
                if let Some(words) = inside("word(") {
                    Self::Word(words.split('|').map(str::to_owned).collect())
                } else if let Some(inner) = inside("list(") {
                    Self::List(nested(inner)?)
                } else if let Some(inner) = inside("map(") {
                    Self::Map(nested(inner)?)
                } else {
                    return Err(ArgTypeParseError(text.to_owned()));
                }
            }
        })
    }
}

impl Serialize for StoredArgSpec {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mark = if self.required { "" } else { "?" };
        to.collect_str(&format_args!("{}{mark}", self.ty))
    }
}

impl<'de> Deserialize<'de> for StoredArgSpec {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(from)?;
        let required = !text.ends_with('?');
        let shape = text.trim_end_matches('?').parse().map_err(de::Error::custom)?;
        Ok(Self { ty: shape, required })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shape_round_trips() {
        let words = || StoredArgType::Word(vec!["a".into(), "b_c".into()]);
        let list = |inner| StoredArgType::List(Box::new(inner));
        let shapes = [
            StoredArgType::Member,
            StoredArgType::Host,
            StoredArgType::Node,
            StoredArgType::Id,
            StoredArgType::Place,
            words(),
            StoredArgType::Text,
            StoredArgType::Argv,
            StoredArgType::Path,
            StoredArgType::ServerFile,
            StoredArgType::Int,
            list(words()),
            StoredArgType::Map(Box::new(list(StoredArgType::Any))),
        ];
        for shape in shapes {
            for required in [true, false] {
                let takes = StoredArgSpec { ty: shape.clone(), required };
                let json = serde_json::to_string(&takes).unwrap();
                assert_eq!(serde_json::from_str::<StoredArgSpec>(&json).unwrap(), takes, "{json}");
            }
        }
        assert!(
            "list(x)".parse::<StoredArgType>().is_err()
                && "wrd(a)".parse::<StoredArgType>().is_err()
        );
    }
}
