//! The actions of the catalogue that are about a stateful set.
//!
//! Each says how the set is to be, and does what is missing of that: done again, it harms nothing. What they need of the
//! API is granted in the set's own namespace (`deploy/kubernetes/statefulset`), and is no part of `quorate rbac`.

mod pods;
mod whole;

use std::{fmt, path::PathBuf, time::Duration};

use crate::{
    dispatch::action::{Action, Doing, On},
    kubernetes::actions::nodes::subject::kubectl,
};
use quorate_domain::rules::{
    action::{ActionSpec, Changes, Done, Failure, OnResume},
    expr::Value,
};

/// All of them.
pub(crate) fn all() -> Vec<Box<dyn Action>> {
    let all = whole::all().into_iter().chain(pods::all());
    all.map(|one| Box::new(one) as Box<dyn Action>).collect()
}

/// One of them.
struct Verb {
    spec: ActionSpec,
    act: for<'a> fn(On<'a>) -> Doing<'a, Done>,
    /// What a person would type behind `kubectl`; `SET` and `POD` stand for those.
    typed: &'static [&'static str],
}

/// A row. Images are pulled and volumes attached within its limit.
fn row(name: &'static str, changes: Changes, help: &'static str) -> ActionSpec {
    let timeout = Duration::from_mins(5);
    ActionSpec { timeout, ..ActionSpec::new(name, changes, OnResume::Rerun, help) }
}

impl fmt::Debug for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.spec.name)
    }
}

impl Action for Verb {
    fn spec(&self) -> &ActionSpec {
        &self.spec
    }

    fn is_on_host(&self) -> bool {
        false
    }

    fn outlasts_restarts(&self) -> bool {
        true
    }

    fn lock(&self, _: On<'_>) -> Result<Option<PathBuf>, Failure> {
        Ok(None)
    }

    fn act<'a>(&'a self, on: On<'a>, _before: &'a Value) -> Doing<'a, Done> {
        (self.act)(on)
    }

    fn commands(&self, on: On<'_>) -> Vec<String> {
        let Some(set) = on.cluster.etcd.stateful_set() else { return Vec::new() };
        let (kubectl, pod) =
            (kubectl(&["-n", &set.namespace]), on.call.text("member").unwrap_or("<pod>"));
        let whole = format!("statefulset/{}", set.name);
        let typed = self.typed.iter().map(|words| words.replace("POD", pod).replace("SET", &whole));
        typed.map(|words| format!("{kubectl} {words}")).collect()
    }
}
