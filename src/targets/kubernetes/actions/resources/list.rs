//! `kubernetes.list` lists the objects that match a selection, with a few fields of each.

use serde_json::{Value as Json, json};

use super::{
    kind::{NAMED_KIND, Resource},
    selection::{Selection, selection_args},
    subject::{connect, invalid, kind_arg},
};
use crate::dispatch::action::{Action, ActionContext, optional_arg};
use quorate_domain::{
    base::text,
    rules::{
        action::{ActionSpec, ArgType, Call, CallSuccess, Failure, RequiredRbacRule, int_value},
        expr::{Type, Value},
    },
};

/// The size limit of all items as JSON, because they are journalled.
const ITEMS_BYTES_MAX: u64 = 2 << 20;
/// The fields that every item has.
const DEFAULT_FIELDS: [&str; 5] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "metadata.creationTimestamp",
    "status.phase",
];

pub(in crate::kubernetes::actions) fn action() -> Action {
    let fields = "More fields to keep of each item, such as `metadata.labels` or `spec.nodeName`. An item always has \
        its name, namespace, UID, creation time and `status.phase`.";
    let own =
        [kind_arg(), optional_arg("namespace", ArgType::Text, "The namespace. By default, all.")];
    let args = own.into_iter().chain(selection_args());
    let spec = ActionSpec::read_only(
        "kubernetes.list",
        "Lists up to 5,000 objects with up to 2 MiB of their fields, which are stored with the run. Secrets are \
         refused.",
    )
    .titled("List the {kind} objects {place}")
    .with_args(args.chain([optional_arg("fields", ArgType::list(ArgType::Text), fields)]).collect())
    .needs_literal("kind", |kind| Resource::parse(kind).map(drop))
    .with_output(Type::record([
        ("items", Type::list(Type::Any)),
        ("names", Type::list(Type::Str)),
        ("count", Type::Int),
    ]))
    .with_timeout(std::time::Duration::from_mins(2))
    .needs_permissions(&[RequiredRbacRule::new(NAMED_KIND, NAMED_KIND, &["list"])]);
    Action::new(spec, list_objects)
}

async fn list_objects(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let selection = Selection::from_call(on.call.text("kind").unwrap_or_default(), on.call)?;
    let mut listing = Listing::new(on.call);
    selection.for_each(&connect(on).await?, |object| listing.add(&object)).await?;
    Ok(listing.finish())
}

/// Builds the output of a list.
#[derive(Debug)]
pub struct Listing<'c> {
    fields: Vec<&'c str>,
    items: Vec<Value>,
    bytes: u64,
}

impl<'c> Listing<'c> {
    /// An empty list that keeps the call's `fields`.
    pub fn new(call: &'c Call) -> Self {
        let more = call.args.get("fields").and_then(Value::as_list).unwrap_or_default();
        let fields = DEFAULT_FIELDS.into_iter().chain(more.iter().filter_map(Value::as_str));
        Self { fields: fields.collect(), items: Vec::new(), bytes: 0 }
    }

    /// Adds an object. Fails if the output would be too large.
    pub fn add(&mut self, object: &Json) -> Result<(), Failure> {
        let mut item = json!({});
        for field in &self.fields {
            let value = field.split('.').fold(object, |parent, key| &parent[key]);
            if !value.is_null() {
                *field.split('.').fold(&mut item, |parent, key| &mut parent[key]) = value.clone();
            }
        }
        self.bytes += item.to_string().len() as u64;
        if self.bytes > ITEMS_BYTES_MAX {
            let limit = text::bytes(ITEMS_BYTES_MAX);
            return Err(invalid(format!(
                "the listed fields exceed {limit}. Name fewer `fields`, or narrow the selection"
            )));
        }
        self.items.extend(Value::from_json(&item));
        Ok(())
    }

    /// The step's result.
    pub fn finish(self) -> CallSuccess {
        let names = self.items.iter().filter_map(|item| item.get("metadata")?.get("name").cloned());
        let names = Value::list(names.collect());
        let count = int_value(self.items.len());
        let fields = [("names", names), ("count", count), ("items", Value::list(self.items))];
        CallSuccess::new(fields, false)
    }
}
