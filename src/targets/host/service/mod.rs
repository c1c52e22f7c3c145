//! A member's service: whether its process runs, by whoever manages it and by what it holds; and what
//! starts, stops and masks it.
//!
//! Nobody outside knows which manager it is, and nobody here what a run does with it.

pub(super) mod blank;
mod command;
mod holder;
pub(super) mod joiner;
mod static_pod;
pub(super) mod systemd;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

pub(crate) use self::holder::{hidden, stranger};
pub(super) use self::holder::{must_be_own, must_be_unused};
use super::{process, storage::files};
use quorate_domain::{
    base::id::RunId,
    etcd::probe::evidence::Process,
    inventory::{Member, Service},
    rules::{
        action::{ErrorKind, Failure},
        expr::Value,
    },
};

/// Limit of one `status` command.
pub(super) const STATUS: Duration = Duration::from_secs(10);
/// Limit of a start or stop command: below the limits that a step would have, so that its failure
/// says which command hung.
pub(super) const COMMAND: Duration = Duration::from_secs(50);
/// Between two looks at a process that comes or goes.
pub(super) const POLL: Duration = Duration::from_millis(50);
/// Before a status command that named an unseen process is asked again: time enough for whoever
/// watches a process that just died to take note.
const AGAIN: Duration = Duration::from_millis(200);

/// An etcd that dies of its settings or of its data has mostly done so by then.
pub(super) const YOUNG: Duration = Duration::from_secs(3);

/// What its manager says of a member when it is asked once.
pub(super) enum Says {
    /// Nothing runs.
    Nothing,
    /// Nothing runs yet, or any more: it is being started or ended, or is to be started again after a crash.
    Changes,
    /// It names a process that /proc shows.
    Runs(Process),
    /// It names a process that /proc does not show: it died a moment ago, or it is out of our sight.
    Unseen(u32),
}

/// How a member stands.
pub(super) enum Found {
    /// Nothing runs, and nobody is about to change that.
    Down,
    /// Nothing runs, and its manager is at work on it.
    Changes,
    /// It runs.
    Runs(Process),
}

impl Found {
    /// Its process.
    pub(super) fn process(self) -> Option<Process> {
        match self {
            Self::Runs(process) => Some(process),
            Self::Down | Self::Changes => None,
        }
    }
}

/// The member's process. Whoever is asked and fails does not say that nothing runs; nor does one that goes
/// on naming a process which we do not see.
pub(crate) async fn status(member: &Member, limit: Duration) -> Result<Option<Process>, Failure> {
    found(member, limit).await.map(Found::process)
}

/// The same, with what is about to happen.
pub(super) async fn found(member: &Member, limit: Duration) -> Result<Found, Failure> {
    settled(member, limit, says(member, limit)).await
}

/// The same, where a start that our block will refuse counts for nothing. A stop still takes that start back.
pub(super) async fn found_unless_held(member: &Member) -> Result<Found, Failure> {
    Ok(match (found(member, STATUS).await?, &member.service) {
        (Found::Changes, Service::Systemd(unit)) if systemd::is_held_down(unit).await? => {
            Found::Down
        }
        (found, _) => found,
    })
}

/// [`status`] for a look.
pub(crate) async fn status_again(
    member: &Member,
    limit: Duration,
) -> Result<Option<Process>, Failure> {
    let Service::Systemd(unit) = &member.service else { return status(member, limit).await };
    settled(member, limit, systemd::says_again(unit, limit)).await.map(Found::process)
}

async fn settled(
    member: &Member,
    limit: Duration,
    first: impl Future<Output = Result<Says, Failure>>,
) -> Result<Found, Failure> {
    let began = Instant::now();
    let first = match first.await? {
        Says::Nothing => return Ok(Found::Down),
        Says::Changes => return Ok(Found::Changes),
        Says::Runs(process) => return Ok(Found::Runs(process)),
        Says::Unseen(pid) => pid,
    };
    tokio::time::sleep(AGAIN).await;
    // Both together keep the limit, but for what a command needs to answer at all.
    let left = limit.saturating_sub(began.elapsed()).max(AGAIN);
    match says(member, left).await? {
        Says::Nothing => Ok(Found::Down),
        Says::Changes => Ok(Found::Changes),
        Says::Runs(process) => Ok(Found::Runs(process)),
        Says::Unseen(pid) => Err(unseen(
            member,
            if pid == first { "on two checks" } else { "on a second check" },
            pid,
        )),
    }
}

/// What to do about a process that is named and never shown.
pub(super) fn unseen(member: &Member, when: &str, pid: u32) -> Failure {
    let name = &member.name;
    let (who, stale) = match &member.service {
        Service::Command(_) => (
            format!("the status command of {name} reports"),
            " If the process has exited (a stale pid file), make the command print nothing in that case.",
        ),
        Service::Systemd(unit) => (format!("systemd unit {} of {name} reports", unit.name), ""),
        Service::StaticPod(_) | Service::StatefulSet(_) => {
            (format!("the pod of {name} reports"), "")
        }
    };
    let message = format!(
        "{who} process {pid} {when}, but it is not in /proc, so the member's state is unknown.{stale} If the process \
         is hidden (another pid namespace, or /proc mounted with hidepid), run quorate where it is visible"
    );
    Failure::new(ErrorKind::Tool, message)
}

/// Beside the volume of a pod only the lock on its database tells whether it runs, and nothing starts it.
fn not_by_a_host(member: &Member) -> Failure {
    let message =
        format!("{} is a StatefulSet pod, so host service actions do not apply to it", member.name);
    Failure::new(ErrorKind::Invalid, message).before_any_change()
}

/// Asks once.
pub(super) async fn says(member: &Member, limit: Duration) -> Result<Says, Failure> {
    match &member.service {
        Service::Command(commands) => command::says(&member.name, commands, limit).await,
        Service::Systemd(unit) => systemd::says(unit, limit).await,
        Service::StatefulSet(_) => Ok(Says::Nothing),
        Service::StaticPod(home) => static_pod::says(member, home, limit).await,
    }
}

/// Has it started with these arguments in force. That a process runs is not yet known then, and where
/// this fails one may run all the same.
pub(super) async fn start(
    member: &Member,
    args: &BTreeMap<String, String>,
    limit: Duration,
) -> Result<(), Failure> {
    match &member.service {
        Service::Command(commands) => {
            let flags = args.iter().map(|(name, value)| format!("--{name}={value}"));
            command::start(commands, flags, limit).await
        }
        Service::Systemd(unit) => systemd::start(unit, args, limit).await,
        Service::StatefulSet(_) => Err(not_by_a_host(member)),
        Service::StaticPod(home) => static_pod::start(member, home, args).await,
    }
}

/// Where a start would tell it to be a cluster of its own; what a command will do, nobody can read.
pub(super) async fn forces(member: &Member) -> Result<Option<String>, Failure> {
    match &member.service {
        Service::Command(_) | Service::StatefulSet(_) => Ok(None),
        Service::Systemd(unit) => systemd::forces(unit).await,
        Service::StaticPod(home) => static_pod::forces(home).await,
    }
}

/// What is to be said where a start would have it run on other data than the inventory names, or on none that is here.
pub(super) async fn repointed(member: &Member) -> Result<Option<String>, Failure> {
    let mut places = vec![member.data_dir.join("member/wal")];
    places.extend(member.wal_dir.clone());
    let link = files::looked(&member.data_dir, STATUS, move |_| {
        Ok(places.iter().find_map(|place| broken_link(place)))
    });
    if let Some(link) = link.await? {
        return Ok(Some(format!(
            "{} is a broken symlink. Mount the volume that it points to",
            link.display()
        )));
    }
    let Service::Systemd(unit) = &member.service else { return Ok(None) };
    systemd::repointed(unit, member).await
}

fn broken_link(path: &Path) -> Option<PathBuf> {
    let is_broken = |part: &&Path| part.is_symlink() && part.try_exists().is_ok_and(|is| !is);
    path.ancestors().find(is_broken).map(Path::to_owned)
}

/// Tells it to end, never by SIGKILL; whether that went well. Of all failures only a timeout leaves open
/// whether it was told.
pub(super) async fn stop(member: &Member) -> Result<bool, Failure> {
    match &member.service {
        Service::Command(commands) => command::stop(commands).await,
        Service::Systemd(unit) => systemd::stop(unit).await.map(|()| true),
        Service::StatefulSet(_) => Err(not_by_a_host(member)),
        Service::StaticPod(home) => static_pod::stop(member, home).await.map(|()| true),
    }
}

/// Whom its stop tells to end, this process among them: a script may have started the member, and end
/// before it does.
pub(super) async fn told_by_stop(member: &Member, pid: u32) -> Result<Vec<u32>, Failure> {
    let mut pids = match &member.service {
        Service::Command(_) | Service::StaticPod(_) | Service::StatefulSet(_) => Vec::new(),
        Service::Systemd(unit) => systemd::processes(unit).await?,
    };
    if !pids.contains(&pid) {
        pids.push(pid);
    }
    Ok(pids)
}

/// Keeps it from being started by anybody; whether there was anything to do. `masked` is what was read before.
pub(super) async fn mask(
    member: &Member,
    masked: Option<bool>,
    run: RunId,
) -> Result<bool, Failure> {
    match &member.service {
        Service::Command(_) if masked == Some(true) => Ok(false),
        Service::Command(commands) => command::mask(commands.mask.as_ref()).await,
        Service::Systemd(unit) => Ok(systemd::mask(unit, run).await? && masked != Some(true)),
        Service::StatefulSet(_) => Err(not_by_a_host(member)),
        Service::StaticPod(home) => Ok(static_pod::mask(home, run).await? && masked != Some(true)),
    }
}

/// Which other run than this one keeps it from being started. One at a time works on a cluster: that one has left
/// it so, and no person wants it off.
pub(super) async fn left_by(member: &Member, run: RunId) -> Result<Option<String>, Failure> {
    let by = match &member.service {
        Service::Command(_) | Service::StatefulSet(_) => None,
        Service::Systemd(unit) => systemd::blocked_by(unit).await?,
        Service::StaticPod(home) => static_pod::blocked_by(home).await?,
    };
    Ok(by.filter(|by| *by != run.to_string()))
}

/// Shortens a run ID that was read from a block or mask file, for use in a message.
fn short_run(run: String) -> String {
    RunId::parse(&run).map_or(run, RunId::short)
}

/// Takes away what a run left on a member that runs; in words, what that was.
pub(crate) async fn sweep(member: &Member) -> Result<Option<String>, Failure> {
    match &member.service {
        Service::Command(_) | Service::StatefulSet(_) => Ok(None),
        Service::Systemd(unit) => systemd::sweep(unit).await,
        Service::StaticPod(home) => static_pod::sweep(home).await,
    }
}

/// Takes that back; whether there was anything to do. `masked` is what was read before: commands are
/// believed, but systemd tells only what it has loaded, and a file of ours may wait for the next reload.
pub(super) async fn unmask(member: &Member, masked: Option<bool>) -> Result<bool, Failure> {
    match &member.service {
        Service::Command(_) if masked == Some(false) => Ok(false),
        Service::Command(commands) => command::mask(commands.unmask.as_ref()).await,
        Service::Systemd(unit) => systemd::unmask(unit).await,
        Service::StatefulSet(_) => Err(not_by_a_host(member)),
        Service::StaticPod(home) => static_pod::unmask(home).await,
    }
}

/// Whether a person put a mask on it that no command of the inventory puts back.
pub(super) async fn masked_by_hand(member: &Member) -> Result<bool, Failure> {
    match &member.service {
        Service::Command(_) | Service::StaticPod(_) | Service::StatefulSet(_) => Ok(false),
        Service::Systemd(unit) => systemd::masked_by_hand(unit).await,
    }
}

/// Has a mask of ours stand for such a one, so that its manager reads the service again.
pub(super) async fn take_over(member: &Member, run: RunId) -> Result<(), Failure> {
    match &member.service {
        Service::Command(_) | Service::StaticPod(_) | Service::StatefulSet(_) => Ok(()),
        Service::Systemd(unit) => systemd::take_over(unit, run).await,
    }
}

/// Puts such a one; with a mask of ours beside it or without.
pub(super) async fn mask_by_hand(member: &Member, and_ours: Option<RunId>) -> Result<(), Failure> {
    match &member.service {
        Service::Command(_) | Service::StaticPod(_) | Service::StatefulSet(_) => Ok(()),
        Service::Systemd(unit) => systemd::mask_by_hand(unit, and_ours).await,
    }
}

/// Whether somebody keeps it from being started; nothing where that cannot be told.
pub(crate) async fn masked(service: &Service, limit: Duration) -> Result<Option<bool>, Failure> {
    match service {
        Service::Command(commands) => command::masked(commands, limit).await,
        Service::Systemd(unit) => systemd::masked(unit, limit).await.map(Some),
        Service::StatefulSet(_) => Ok(None),
        Service::StaticPod(home) => static_pod::masked(home, limit).await.map(Some),
    }
}

/// What its manager knows that bears on its next start; nothing of what that cannot tell.
#[derive(Default)]
pub(super) struct Settings {
    /// See [`masked`].
    pub(super) masked: Option<bool>,
    /// Whether a person's mask keeps its manager from reading what it would be started with.
    pub(super) concealed: bool,
    /// Whether its manager has started it again after an end, or is about to; not one that it has itself ended as late.
    pub(super) restarts: bool,
    /// See [`left_by`].
    pub(super) left_by: Option<String>,
    /// Whether it is left alone at boot: somebody may want it off.
    pub(super) disabled: Option<bool>,
    /// What is to be said where it last ended with an error of its own.
    pub(super) failed: Option<String>,
    /// Why it could not join, or must not.
    pub(super) unjoinable: Option<String>,
    /// How many bytes of database it allows.
    pub(super) quota: Option<i64>,
}

/// Reads them, for this run.
pub(super) async fn settings(member: &Member, run: RunId) -> Result<Settings, Failure> {
    if let Service::Systemd(unit) = &member.service {
        return systemd::settings(unit, member, run).await;
    }
    let (masked, left_by) = (masked(&member.service, STATUS).await?, left_by(member, run).await?);
    Ok(Settings { masked, left_by, ..static_pod::settings(member).await.unwrap_or_default() })
}

/// Whether its manager has started this process a moment ago, in the place of one that crashed.
pub(super) async fn has_just_crashed(member: &Member, process: &Process) -> bool {
    let Service::Systemd(unit) = &member.service else { return false };
    process::age(process.pid).is_none_or(|age| age < YOUNG) && systemd::was_restarted(unit).await
}

/// Whether such a process ends while it is young, too; that is waited for. One restart is no crash: systemd also ends
/// a member that waits for its quorum for too long.
pub(super) async fn ends_again(member: &Member, process: &Process) -> Result<bool, Failure> {
    if !has_just_crashed(member, process).await {
        return Ok(false);
    }
    tokio::time::sleep(YOUNG.saturating_sub(process::age(process.pid).unwrap_or(YOUNG))).await;
    Ok(!matches!(says(member, STATUS).await?, Says::Runs(now) if now.pid == process.pid))
}

/// Why its manager could not start it now, where that is known.
pub(super) async fn unstartable(member: &Member) -> Option<String> {
    match &member.service {
        Service::Command(_) | Service::Systemd(_) | Service::StatefulSet(_) => None,
        Service::StaticPod(_) => static_pod::unstartable().await,
    }
}

/// Fails where a repair could not manage it, with what to do. It returns what else is to be known, in words
/// that may follow a sentence.
pub(crate) async fn fits(member: &Member, limit: Duration) -> Result<String, Failure> {
    match &member.service {
        Service::Command(_) | Service::StatefulSet(_) => Ok(String::new()),
        Service::Systemd(unit) => systemd::fits(unit, member, limit).await,
        Service::StaticPod(home) => static_pod::fits(home, limit).await.map(|()| String::new()),
    }
}

/// Why nothing runs, in words that may follow a sentence; empty where nobody can say.
pub(super) async fn why(member: &Member) -> String {
    match &member.service {
        Service::Command(_) | Service::StatefulSet(_) => String::new(),
        Service::Systemd(unit) => systemd::why(unit).await,
        Service::StaticPod(_) => static_pod::why().await,
    }
}

/// Has its manager give its next starts these arguments; whether that changed anything. Commands get them
/// with each start.
pub(super) async fn set_args(
    member: &Member,
    args: &BTreeMap<String, String>,
) -> Result<bool, Failure> {
    match &member.service {
        Service::Command(_) => Ok(false),
        Service::Systemd(unit) => systemd::set_args(unit, args).await,
        Service::StatefulSet(_) => Err(not_by_a_host(member)),
        Service::StaticPod(home) => static_pod::set_args(member, home, args).await,
    }
}

/// Makes its data directory, and the one above a log of its own, where that is missing or a new volume, and its manager tells whose it has to be: on a
/// new disk all is root's.
pub(crate) async fn make_data_dir(member: &Member) -> Result<(), Failure> {
    let Service::Systemd(unit) = &member.service else { return Ok(()) };
    // etcd makes a log beside its place, and then renames it; first, for the data may come to lie on that volume, too
    let above_log = member.wal_dir.as_deref().and_then(Path::parent);
    let above_log = above_log.filter(|dir| !dir.starts_with(&member.data_dir));
    for dir in above_log.into_iter().chain([member.data_dir.as_path()]) {
        let (at, is_own) = (dir.to_owned(), dir == member.data_dir);
        if files::blocking(move |_| {
            Ok(!files::exists(&at)? || super::storage::mounts::is_unused(&at, is_own))
        })
        .await?
        {
            systemd::make_for(unit, dir).await?;
        }
    }
    Ok(())
}

/// What is done to a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Start,
    Stop,
    Mask,
    Unmask,
    SetArgs,
    ResetArgs,
}

/// What a person would type to do it; nothing where it does nothing.
pub(super) fn typed(member: &Member, verb: Verb) -> Option<String> {
    let commands = match &member.service {
        Service::Command(commands) => commands,
        Service::Systemd(unit) => return Some(systemd::typed(unit, verb)),
        Service::StatefulSet(_) => return None,
        Service::StaticPod(home) => return Some(static_pod::typed(home, verb)),
    };
    let argv = match verb {
        Verb::Start => Some(&commands.start),
        Verb::Stop => Some(&commands.stop),
        Verb::Mask => commands.mask.as_ref(),
        Verb::Unmask => commands.unmask.as_ref(),
        Verb::SetArgs | Verb::ResetArgs => None,
    };
    argv.map(|argv| process::command::typed(argv))
}

/// Fails unless the member's process is gone and stays so, by its manager and by the lock that etcd holds on
/// its database.
pub(crate) async fn must_be_gone(member: &Member) -> Result<(), Failure> {
    /// A start that another unit orders is under way for a moment, also where it comes to nothing.
    const REFUSED_WITHIN: Duration = Duration::from_secs(3);
    let (began, is_unit) = (Instant::now(), matches!(member.service, Service::Systemd(_)));
    let how = loop {
        match found_unless_held(member).await? {
            Found::Down => return must_be_unused(member).await,
            Found::Changes if is_unit && began.elapsed() < REFUSED_WITHIN => {
                tokio::time::sleep(REFUSED_WITHIN / 30).await;
            }
            Found::Changes => break "is starting or stopping".to_owned(),
            Found::Runs(process) => break format!("is still running (process {})", process.pid),
        }
    };
    let message = format!("{} {how}, so its data was not touched", member.name);
    Err(Failure::new(ErrorKind::Conflict, message))
}

/// A process as it is journalled before it is started or stopped.
pub(super) fn seen(process: Option<&Process>) -> impl Iterator<Item = (&'static str, Value)> {
    let pid = process.map(|process| ("pid", Value::Int(process.pid.into())));
    [("running", Value::Bool(process.is_some()))].into_iter().chain(pid)
}

/// The same before it is stopped: one that crashed and is to be started again is no member that is down.
pub(super) fn seen_up(found: &Found) -> impl Iterator<Item = (&'static str, Value)> {
    let (is_up, pid) = match found {
        Found::Down => (false, None),
        Found::Changes => (true, None),
        Found::Runs(process) => (true, Some(("pid", Value::Int(process.pid.into())))),
    };
    [("running", Value::Bool(is_up))].into_iter().chain(pid)
}
