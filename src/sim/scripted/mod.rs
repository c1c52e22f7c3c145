//! What a scenario scripts: Kubernetes objects, query results and replies.

pub(super) mod objects;
pub(super) mod queries;
pub(super) mod replies;
