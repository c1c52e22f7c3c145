//! General actions for users' playbooks: they list, read, change or delete objects, read a log or run a Job.

pub(crate) mod delete;
pub(crate) mod events;
pub(super) mod get;
pub(super) mod job;
pub(in crate::kubernetes) mod kind;
pub(crate) mod list;
pub(super) mod logs;
pub(crate) mod patch;
pub(in crate::kubernetes) mod protected;
pub(crate) mod scale;
pub(crate) mod selection;
pub(super) mod subject;

#[cfg(test)]
mod tests;
