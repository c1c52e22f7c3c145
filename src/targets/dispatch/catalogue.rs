//! Lists every action that a playbook can use.
//!
//! It is built from the registry. The engine resumes and guards an action only by its declaration.

use std::sync::LazyLock;

use super::action::Registry;
use crate::{actions, etcd, host, kubernetes};
use quorate_domain::rules::action::Catalogue;

/// All actions, by name.
pub fn catalogue() -> Catalogue {
    registry().catalogue()
}

/// All actions.
pub(crate) fn registry() -> &'static Registry {
    static ALL: LazyLock<Registry> = LazyLock::new(|| {
        let all = etcd::actions::all().into_iter();
        let all = all.chain(host::actions::all()).chain(kubernetes::actions::all());
        let all = all.chain(kubernetes::statefulset::actions::all()).chain(actions::all());
        Registry::of(all).expect("a test loads them, and a name is given once")
    });
    &ALL
}

#[cfg(test)]
mod tests;
