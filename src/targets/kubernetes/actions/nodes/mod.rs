//! Actions that change, delete or wait for a Node.

pub(super) mod cordon;
pub(super) mod delete;
pub(super) mod joining;
pub(in crate::kubernetes) mod pods_gone;
pub(in crate::kubernetes) mod subject;
pub(in crate::kubernetes) mod taint;
