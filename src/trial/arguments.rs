//! Compares the journalled arguments and output of a step with those that a scenario expects.

use serde_json::Value as Json;

use quorate_domain::{
    rules::expr::Value,
    run::state::{Run, StepRun},
};

/// The arguments of the step with this name or path, or `null` if no such action has started. Of several such steps, as
/// in a loop, one that matches is preferred. Other arguments are left out if the step has all those in `wanted`.
pub(super) fn step_arguments(run: &Run, step: &str, wanted: &Json) -> Json {
    step_values(run, step, wanted, |row| Some(&row.args))
}

/// Like [`step_arguments`], for the output of a step that has succeeded.
pub(super) fn step_output(run: &Run, step: &str, wanted: &Json) -> Json {
    step_values(run, step, wanted, StepRun::output)
}

fn step_values(run: &Run, step: &str, wanted: &Json, of: fn(&StepRun) -> Option<&Json>) -> Json {
    let rows = run.steps.iter().filter(|(path, _)| path.name() == step || path.to_string() == step);
    let started = rows.filter_map(|(_, row)| of(row)).filter(|args| args.is_object());
    let Some(args) = started.max_by_key(|args| contains(args, wanted)) else { return Json::Null };
    let names = wanted.as_object().into_iter().flatten().map(|(name, _)| name);
    let selected = names.map(|name| Some((name.clone(), args.get(name)?.clone())));
    selected.collect::<Option<_>>().map_or_else(|| args.clone(), Json::Object)
}

/// Whether `got` matches `wanted`. A map may have more keys, but a list must have the same length.
pub(super) fn contains(got: &Json, wanted: &Json) -> bool {
    match (got, wanted) {
        (Json::Object(fields), Json::Object(subset)) => subset
            .iter()
            .all(|(key, value)| fields.get(key).is_some_and(|field| contains(field, value))),
        (Json::Array(items), Json::Array(values)) => {
            items.len() == values.len()
                && items.iter().zip(values).all(|(item, value)| contains(item, value))
        }
        // As in an expression, 1 equals 1.0.
        (Json::Number(_), Json::Number(_)) => Value::from_json(got) == Value::from_json(wanted),
        _ => got == wanted,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_maps_match_in_part() {
        let got = json!({"argv": ["a", "b"], "json": {"count": 1, "old": null}});
        for wanted in [json!({"json": {"count": 1.0}}), json!({"json": {"old": null}})] {
            assert!(contains(&got, &wanted), "{wanted}");
        }
        for wanted in
            [json!({"argv": ["a"]}), json!({"json": {"count": "1"}}), json!({"body": null})]
        {
            assert!(!contains(&got, &wanted), "{wanted}");
        }
    }
}
