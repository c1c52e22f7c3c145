//! Decides which runs may work at the same time.
//!
//! A run needs the locks in its plan (`scope`), room under its response's `concurrency` and, if it disrupts nodes
//! unattended, room in the disruption budget (`budget`). It gets all of them at once, so there is no lock order and no
//! deadlock. Until then it waits in the queue, as an incident without a run, or as a run that was approved or started
//! manually.
//!
//! A run that has changed something holds its locks until it ends, and this follows from its journal. A run that has
//! changed nothing holds them only while it works: it queues again after an approval request, or a restart of quorate.

pub(in crate::cell) mod budget;
mod dispatch;
mod order;
mod request;
mod scope;
mod wait;

pub use self::{
    budget::DisruptionStatus,
    wait::{QueueEntry, QueueReason, Waiter},
};
pub(in crate::cell) use self::{
    order::RunQueue,
    request::{RepairPriority, RunRequest},
};
