//! `etcd.may_start`, which decides whether a member can safely be started while there is no leader.

use std::collections::BTreeSet;

use crate::dispatch::action::{
    Action, ActionContext, done_without_output, member_arg, required_arg,
};
use quorate_domain::{
    etcd::recovery::election::{Election, LogEnd, StartRefusal},
    rules::{
        action::{ActionSpec, ArgSpec, ArgType, Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

pub(super) fn action() -> Action {
    let names = |name, help| required_arg(name, ArgType::list(ArgType::Text), help);
    let spec = ActionSpec::read_only(
        "etcd.may_start",
        "Fails if starting the member would give a quorum to voters that lack another voter's writes. The \
         error is `not_in_sync` if the members started before it can elect a leader, and `conflict` otherwise.",
    )
    .with_args(vec![
        member_arg(),
        names("voters", "All voters."),
        required_arg("logs", ArgType::Any, "Each member's `etcd.log` output, under the key `log`."),
        names("running", "The voters that may be running."),
        names("serving", "The running voters that respond."),
        ArgSpec {
            required: false,
            ..names(
                "hanging",
                "The running voters that are hung, according to their hosts.",
            )
        },
        names(
            "down",
            "The voters to start. The one with the most recent WAL starts first.",
        ),
        names("whole", "The voters that have every write known to be acknowledged."),
        names("heeded", "The voters that may have further writes, which an election must not discard."),
    ]);
    Action::new(spec, may_start)
}

async fn may_start(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    evaluate_may_start(on.call)
}

/// Evaluates `etcd.may_start` from the call's arguments alone, without I/O.
pub fn evaluate_may_start(call: &Call) -> Result<CallSuccess, Failure> {
    let names = |name: &str| -> BTreeSet<&str> {
        let all = call.args.get(name).and_then(Value::as_list).into_iter().flatten();
        all.filter_map(Value::as_str).collect()
    };
    let logs = call.args.get("logs").and_then(Value::as_map).into_iter().flatten();
    let logs = logs.filter_map(|(name, steps)| {
        let number = |field| steps.get("log")?.get(field)?.as_int();
        Some((&**name, LogEnd { term: number("term")?, index: number("index")? }))
    });
    let election = Election {
        voters: names("voters").len(),
        logs: logs.collect(),
        running: names("running"),
        serving: names("serving"),
        hanging: names("hanging"),
        down: names("down"),
        complete: names("whole"),
        possibly_ahead: names("heeded"),
    };
    let name = call.text("member").unwrap_or_default();
    let Err(StartRefusal { holder, may_start_after_election: is_next }) =
        election.check_safe_to_start(name)
    else {
        return Ok(done_without_output(false));
    };
    let (what, advice) = match holder {
        Some(holder) if election.running.contains(holder) => (
            format!("writes that may exist only on {holder}"),
            format!(
                "{holder} is running. Find out why it is not elected with `quorate run etcd-leaderless --cluster \
                 CLUSTER --reason '…'`, and restart it if it is hung. Stop any running member that cannot reach \
                 {holder}, so that its vote no longer counts"
            ),
        ),
        Some(holder) => (
            format!("writes that may exist only on {holder}"),
            format!("Bring {holder} back first, or attest that it is permanently lost"),
        ),
        None => (
            "acknowledged writes".to_owned(),
            "A member may have been wiped or rolled back. Bring back a member that has all acknowledged writes"
                .to_owned(),
        ),
    };
    let why = format!(
        "{name} was not started because {what} could be lost: members not known to have them could elect a leader \
         among themselves"
    );
    Err(if is_next {
        let message = format!(
            "{why}. {name} will be started once the other members have a leader. If they do not elect one: {advice}"
        );
        Failure::new(ErrorKind::NotInSync, message)
    } else {
        Failure::new(ErrorKind::Conflict, format!("{why}. {advice}"))
    })
}
