//! `etcd.may_start`: a member's turn to be started while nobody leads.

use std::collections::BTreeSet;

use crate::dispatch::action::{Action, Doing, On, arg, done, member};
use quorate_domain::{
    etcd::recovery::election::{Election, End, Outvotes},
    rules::{
        action::{ActionSpec, ArgSpec, ArgType, Call, Changes, Done, ErrorKind, Failure, OnResume},
        expr::Value,
    },
};

/// `etcd.may_start`.
#[derive(Debug)]
pub(super) struct MayStart(ActionSpec);

impl MayStart {
    pub(super) fn new() -> Self {
        let names = |name, help| arg(name, ArgType::List(Box::new(ArgType::Text)), help);
        Self(ActionSpec {
            args: vec![
                member(),
                names("voters", "All voters."),
                arg("logs", ArgType::Any, "Per member, under `log`, the output of its etcd.log."),
                names("running", "The voters that may run."),
                names("serving", "Those of them that answer."),
                ArgSpec {
                    required: false,
                    ..names("hanging", "Those of them that hang, as their hosts show.")
                },
                names("down", "Those that are to be started; the better log goes first."),
                names("whole", "Those that have all that is known to be acknowledged."),
                names("heeded", "Those that may have more than that."),
            ],
            ..ActionSpec::new(
                "etcd.may_start",
                Changes::Nothing,
                OnResume::Rerun,
                "Fails where, with the member, voters that lack what another one has would be a quorum: as not_in_sync where those before it can elect a leader, else as conflict.",
            )
        })
    }
}

impl Action for MayStart {
    fn spec(&self) -> &ActionSpec {
        &self.0
    }

    fn act<'a>(&'a self, on: On<'a>, _before: &'a Value) -> Doing<'a, Done> {
        Box::pin(async move { judge(on.call) })
    }
}

/// It asks nobody: all that it needs is in the call.
pub fn judge(call: &Call) -> Result<Done, Failure> {
    let names = |name: &str| -> BTreeSet<&str> {
        let all = call.args.get(name).and_then(Value::as_list).into_iter().flatten();
        all.filter_map(Value::as_str).collect()
    };
    let logs = call.args.get("logs").and_then(Value::as_map).into_iter().flatten();
    let logs = logs.filter_map(|(name, steps)| {
        let number = |field| steps.get("log")?.get(field)?.as_int();
        Some((&**name, End { term: number("term")?, index: number("index")? }))
    });
    let election = Election {
        voters: names("voters").len(),
        logs: logs.collect(),
        running: names("running"),
        serving: names("serving"),
        hanging: names("hanging"),
        down: names("down"),
        whole: names("whole"),
        heeded: names("heeded"),
    };
    let name = call.text("member").unwrap_or_default();
    let Err(Outvotes { holder, is_next }) = election.admits(name) else { return Ok(done(false)) };
    let (what, way) = match holder {
        Some(holder) if election.running.contains(holder) => (
            format!("what {holder} may alone have"),
            format!(
                "{holder} runs: see why it is not elected (`quorate run etcd-leaderless`), and restart it if it hangs. Stop whoever runs and is cut off from it: that one is not counted then"
            ),
        ),
        Some(holder) => (
            format!("what {holder} may alone have"),
            format!("Bring {holder} back first, or give it up"),
        ),
        None => (
            "what was acknowledged".to_owned(),
            "One may have been emptied or rolled back: bring back a member that has it all"
                .to_owned(),
        ),
    };
    let why = format!(
        "{name} is not started: with it, members that are not seen to have {what} could elect one of their own, and that would be lost"
    );
    Err(if is_next {
        let message =
            format!("{why}. It is started once the others have a leader. If they get none: {way}");
        Failure::new(ErrorKind::NotInSync, message)
    } else {
        Failure::new(ErrorKind::Conflict, format!("{why}. {way}"))
    })
}
