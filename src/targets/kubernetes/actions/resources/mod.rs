//! General actions for users' playbooks: they read or change an object of any kind, read a log or run a Job.

pub(super) mod get;
pub(super) mod job;
pub(in crate::kubernetes) mod kind;
pub(super) mod logs;
pub(crate) mod patch;
pub(super) mod protected;
pub(super) mod scale;
pub(super) mod subject;

#[cfg(test)]
mod tests;
