//! What an agent supports, so that a server never sends it a request that it would misread.
//!
//! A feature is the name of a request (`examine`), an action (`etcd.restore`), one of its arguments (`etcd.restore:by`)
//! or a keyword value (`etcd.restore:by=force`). A change that an older agent would misread needs a new name. A change
//! to the wire messages or to `AgentClusterConfig` needs a new protocol version.

use quorate_domain::rules::action::{ActionSpec, ArgType, Call};

/// When an agent that lacks a request or an action counts as outdated. Using the feature there fails in any case, and
/// asks for an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    Always,
    /// Only if the server is one of several replicas.
    WithReplicas,
    Never,
}

/// All features of an action.
pub(crate) fn action_features(spec: &ActionSpec) -> Vec<String> {
    let mut features = vec![spec.name.to_owned()];
    for arg in &spec.args {
        features.push(format!("{}:{}", spec.name, arg.name));
        if let ArgType::Word(words) = arg.ty {
            features.extend(words.iter().map(|word| format!("{}:{}={word}", spec.name, arg.name)));
        }
    }
    features
}

/// The features that one call of an action uses.
pub(crate) fn call_features(spec: &ActionSpec, call: &Call) -> Vec<String> {
    let mut features = vec![spec.name.to_owned()];
    for arg in spec.args.iter().filter(|arg| call.args.contains_key(arg.name)) {
        features.push(match (&arg.ty, call.text(arg.name)) {
            (ArgType::Word(_), Some(word)) => format!("{}:{}={word}", spec.name, arg.name),
            _ => format!("{}:{}", spec.name, arg.name),
        });
    }
    features
}
