//! Decodes what commit 35097a75 stored (store schema 1).
//!
//! Schema 1 records carry version 1, as some later records do, so they are recognised by the fields that they lack.
//! They are converted each time they are read and never rewritten, so an interrupted upgrade leaves nothing half
//! migrated.

mod actions;

use std::{sync::Arc, time::Duration};

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use crate::{
    base::time::{Time, format_duration, parse_duration},
    etcd::{
        probe::evidence::LastKnownState,
        recovery::loss::{Loss, LossUpperBound, SurvivingData},
    },
    rules::{
        codes, document,
        expr::{Schema, Type},
        playbook::{model::Playbook, parse},
        vocabulary,
        yaml::{documents, read::DiagnosticSink},
    },
};

/// The longest that a read of etcd could take under schema 1. That schema stored only when a read ended, so the start
/// is estimated by subtracting this.
const READ_DURATION_MAX: Duration = Duration::from_secs(10);

/// Converts the body of a schema 1 record to the current format. Returns `None` if it is not one.
pub(super) fn upgrade_record(kind: &str, body: &str) -> Option<String> {
    let mut fields: Map<String, Json> = serde_json::from_str(body).ok()?;
    match kind {
        "run_started" => upgrade_plan(fields.get_mut("plan")?.as_object_mut()?)?,
        "approval_asked" => {
            let ask = fields.get_mut("ask")?.as_object_mut()?;
            let loss = upgrade_loss(ask.get("loss_lower")?, ask.get("loss_upper")?, 0)?;
            add_new_field(ask, "loss", loss)?;
            add_new_field(ask, "show", json!(["evidence", "loss", "commands"]))?;
        }
        "loss_recorded" => {
            let seen = fields.get("last_seen_revision")?.as_i64();
            let seen = seen.or(fields.get("retained_revision")?.as_i64())?;
            let loss = upgrade_loss(fields.get("lower")?, fields.get("upper")?, seen)?;
            add_new_field(&mut fields, "loss", loss)?;
            add_new_field(&mut fields, "excluded", json!({}))?;
        }
        "undo_started" | "finalizer_started" => add_new_field(&mut fields, "attempt", json!(1))?,
        "undo_failed" | "finalizer_failed" => add_new_field(&mut fields, "last", json!(true))?,
        "step_disproved" => add_new_field(&mut fields, "finding", json!("the step had no effect"))?,
        "run_resumed" => add_new_field(&mut fields, "retry", json!([]))?,
        _ => return None,
    }
    Some(Json::Object(fields).to_string())
}

/// Converts a cluster's last known voters and revision from schema 1. Without them, a cluster that has lost quorum
/// could not be repaired.
pub fn upgrade_last_known_state(body: &str) -> Option<LastKnownState> {
    #[derive(Deserialize)]
    struct LegacyReads {
        at: Time,
        recent: Vec<(Time, i64)>,
    }
    let LegacyReads { at, recent } = serde_json::from_str(body).ok()?;
    let mut fields: Map<String, Json> = serde_json::from_str(body).ok()?;
    let voters = fields.get_mut("voters")?.as_object_mut()?;
    add_new_field(voters, "began", json!(at.before(READ_DURATION_MAX)))?;
    let revisions = recent.iter().map(|(_, revision)| *revision);
    let highest = revisions.fold(voters.get("revision")?.as_i64()?, i64::max);
    let reads = recent.iter().map(|(at, revision)| json!([at.before(READ_DURATION_MAX), revision]));
    add_new_field(&mut fields, "reads", reads.collect())?;
    add_new_field(&mut fields, "highest", json!(highest))?;
    add_new_field(&mut fields, "busiest", json!({"evenly": 0, "at_once": 0}))?;
    serde_json::from_value(Json::Object(fields)).ok()
}

/// Adds a field. Returns `None` if the body already has the field, and so is not from schema 1.
fn add_new_field(fields: &mut Map<String, Json>, name: &str, value: Json) -> Option<()> {
    fields.insert(name.to_owned(), value).is_none().then_some(())
}

fn upgrade_loss(lower: &Json, upper: &Json, last_seen: i64) -> Option<Json> {
    let upper = LossUpperBound::Estimated { most: upper.as_u64() };
    let unknown = Loss::with_unknown_bounds(&SurvivingData::default());
    Some(json!(Loss { lower: lower.as_u64()?, upper, last_seen, ..unknown }))
}

/// Schema 1 stored only the playbook's text. Today's plans also hold its compiled steps.
fn upgrade_plan(plan: &mut Map<String, Json>) -> Option<()> {
    let playbook = compile_stored_playbook(plan.get("text")?.as_str()?)?;
    add_new_field(plan, "destroys", json!(playbook.destroys))?;
    add_new_field(plan, "timeout", json!(format_duration(playbook.timeout)))?;
    add_new_field(plan, "is_legacy", json!(true))?;
    add_new_field(plan, "steps", json!(playbook.steps))?;
    add_new_field(plan, "verify", json!(playbook.verify))?;
    for value in plan.get_mut("params")?.as_object_mut()?.values_mut() {
        if let Some(text) = value.get("duration").and_then(Json::as_str) {
            *value =
                json!({"duration": u64::try_from(parse_duration(text).ok()?.as_millis()).ok()?});
        }
    }
    Some(())
}

/// The variables of a stored playbook, which may compare `permanence` with values that it no longer has.
fn variables(params: Type) -> Schema {
    let mut schema = vocabulary::playbook_schema(params);
    schema.bindings.values_mut().for_each(allow_any_permanence);
    schema
}

fn allow_any_permanence(ty: &mut Type) {
    if *ty == Type::Word(vocabulary::PERMANENCE_KINDS) {
        *ty = Type::Str;
    } else if let Type::Map(values) = ty {
        allow_any_permanence(Arc::make_mut(values));
    } else if let Type::Record(fields) = ty {
        Arc::make_mut(fields).values_mut().for_each(allow_any_permanence);
    }
}

/// Compiles a stored playbook. Violations of safety rules that were added after it ran are ignored, so that its run
/// stays readable.
fn compile_stored_playbook(text: &str) -> Option<Playbook> {
    let mut sink = DiagnosticSink::new("plan", text);
    let (documents, _) = documents(text);
    let head = document::read_header(&documents.first()?.root, &mut sink)?;
    let callees = parse::call::Callees::default();
    let catalogue = actions::catalogue();
    let playbook =
        parse::parse_with_hooks(&head, text, &catalogue, &callees, &mut [], variables, &mut sink)?;
    let drops_step = |id| [codes::BAD_EXPRESSION.id, codes::BAD_ARGUMENT.id].contains(&id);
    (!sink.finish().iter().any(|found| drops_step(found.id))).then_some(playbook)
}
