//! A service of systemd.
//!
//! # Design
//!
//! `systemctl mask` does nothing for units in /etc (it says so, or says that it did), `start` waits for a
//! quorum and gives up, `stop` kills, and says that it went well while the process lives on. So a start is
//! kept from everybody by an assertion that fails ([`drop_in`]), and start and stop are only ordered; what
//! became of them is read from the processes ([`shown`]).

mod arguments;
mod drop_in;
mod next_start;
mod running;
mod shown;
mod text;

use std::{collections::BTreeMap, path::Path, time::Duration};

pub(in crate::host) use self::shown::{Shown, show, systemctl};
use self::{
    drop_in::{DropIn, blocks, patience},
    next_start::NextStart,
    running::Last,
};
use super::{COMMAND, STATUS, Says, Settings, Verb, joiner, short_run};
use crate::host::{
    process::{child::Bond, command::run},
    storage::files,
};
use quorate_domain::{
    base::id::RunId,
    inventory::{Member, Unit},
    rules::action::{ErrorKind, Failure},
};

/// Asks once whether a process runs.
pub(super) async fn says(unit: &Unit, limit: Duration) -> Result<Says, Failure> {
    says_by(show(unit, limit).await?, limit).await
}

/// The same for a look, which comes every few seconds: see [`running`].
pub(super) async fn says_again(unit: &Unit, limit: Duration) -> Result<Says, Failure> {
    match running::last(unit, limit).await? {
        Last::Holds(shown) => match says_by(shown, limit).await? {
            runs @ Says::Runs(_) => Ok(runs),
            Says::Nothing | Says::Changes | Says::Unseen(_) => says(unit, limit).await,
        },
        Last::Outdated(reloaded) => {
            let shown = show(unit, limit).await?;
            if let Some(reloaded) = reloaded {
                running::keep(unit, shown.clone(), reloaded, limit).await;
            }
            says_by(shown, limit).await
        }
    }
}

async fn says_by(shown: Shown, limit: Duration) -> Result<Says, Failure> {
    let mut says = shown.says(limit).await?;
    if let Says::Runs(process) = &mut says {
        // it runs, whether or not the unit's files can be read
        process.forces = forces_by(shown, String::new(), limit).await.unwrap_or_default();
    }
    Ok(says)
}

/// Where a start would tell it to be a cluster of its own. A start has systemd read the unit's files anew,
/// so this does, too.
pub(super) async fn forces(unit: &Unit) -> Result<Option<String>, Failure> {
    drop_in::reload().await?;
    forces_by(show(unit, STATUS).await?, inherited(STATUS).await?, STATUS).await
}

/// The same where its files were changed and systemd has not read them: the stop of a repair has it do so.
pub(in crate::host) async fn forces_unread(unit: &Unit) -> Result<Option<String>, Failure> {
    let is_unread = show(unit, STATUS).await?.get("NeedDaemonReload") == "yes";
    if is_unread { forces(unit).await } else { Ok(None) }
}

/// The variables that systemd gives to all its units. No reload tells of a change, and so no look reads them.
async fn inherited(limit: Duration) -> Result<String, Failure> {
    let argv = ["systemctl", "show-environment"].map(str::to_owned);
    Ok(run(&argv, Bond::Read, limit).await?.succeeded(&argv)?.stdout)
}

async fn forces_by(
    shown: Shown,
    inherited: String,
    limit: Duration,
) -> Result<Option<String>, Failure> {
    let at = Path::new("/etc/systemd/system").join(shown.id());
    files::looked(&at, limit, move |_| Ok(NextStart::of(shown, &inherited).forces())).await
}

/// What is to be said where a start would have it run on other data than the inventory names. A start has
/// systemd read the unit's files anew, so this does where they were changed.
pub(super) async fn repointed(unit: &Unit, member: &Member) -> Result<Option<String>, Failure> {
    let mut shown = show(unit, STATUS).await?;
    if shown.get("NeedDaemonReload") == "yes" {
        drop_in::reload().await?;
        shown = show(unit, STATUS).await?;
    }
    repointed_by(shown, member, STATUS).await
}

async fn repointed_by(
    shown: Shown,
    member: &Member,
    limit: Duration,
) -> Result<Option<String>, Failure> {
    let (dir, log) = (member.data_dir.clone(), member.wal_dir.clone());
    files::looked(&member.data_dir, limit, move |_| {
        Ok(NextStart::of(shown, "").repointed(&dir, log.as_deref()))
    })
    .await
}

/// The certificate and the key with which it would call its peers, where its settings show them.
pub(super) async fn peer_identity(
    unit: &Unit,
    member: &Member,
) -> Result<Option<(Vec<u8>, Vec<u8>)>, Failure> {
    let shown = show(unit, STATUS).await?;
    files::looked(&member.data_dir, STATUS, move |_| Ok(NextStart::of(shown, "").peer_identity()))
        .await
}

/// Whether our block stands, whatever a person has put beside it.
pub(super) async fn is_blocked(unit: &Unit) -> Result<bool, Failure> {
    blocks(&show(unit, STATUS).await?).await
}

/// Whether nothing runs in it, and our block will refuse any start that waits for its turn.
pub(super) async fn is_held_down(unit: &Unit) -> Result<bool, Failure> {
    let shown = show(unit, STATUS).await?;
    let rests = matches!(shown.get("ActiveState"), "inactive" | "failed");
    Ok(rests && blocks(&shown).await? && shown.processes(STATUS).await?.is_empty())
}

/// All processes in it: a stop tells each of them to end.
pub(super) async fn processes(unit: &Unit) -> Result<Vec<u32>, Failure> {
    show(unit, STATUS).await?.processes(STATUS).await
}

/// Why none runs, in words that may follow a sentence; empty where that cannot be told.
pub(super) async fn why(unit: &Unit) -> String {
    show(unit, STATUS).await.map(|shown| shown.why()).unwrap_or_default()
}

/// Whether its last start was systemd's own, after an end.
pub(super) async fn was_restarted(unit: &Unit) -> bool {
    show(unit, STATUS).await.is_ok_and(|shown| shown.was_restarted())
}

/// Has the next starts get these arguments, or the unit's own where there are none; whether that changed
/// anything.
pub(super) async fn set_args(
    unit: &Unit,
    args: &BTreeMap<String, String>,
) -> Result<bool, Failure> {
    if !args.is_empty() {
        prepare_start(unit).await?;
    }
    let changed = arguments::put(unit, args).await?;
    // The last that a repair does to a member. Whoever starts one that is down will be patient anew.
    if args.is_empty() && matches!(says(unit, STATUS).await?, Says::Nothing) {
        drop_in::take(unit, DropIn::Patience).await?;
    }
    Ok(changed)
}

/// A member that is down gets arguments in order to be started: one reload then does for them and for our patience.
async fn prepare_start(unit: &Unit) -> Result<(), Failure> {
    let shown = show(unit, STATUS).await?;
    let is_down = matches!(shown.says(STATUS).await, Ok(Says::Nothing));
    if is_down && arguments::possible(unit, &shown).await.is_ok() {
        drop_in::prepare(&shown, DropIn::Patience, patience(shown.id())).await?;
    }
    Ok(())
}

/// Makes a directory for the user that the unit runs as, where it names one. `install` asks the system who that
/// is, which a static program cannot.
pub(super) async fn make_for(unit: &Unit, dir: &Path) -> Result<(), Failure> {
    let shown = show(unit, STATUS).await?;
    let user = shown.get("User");
    if user.is_empty() || shown.get("DynamicUser") == "yes" {
        return Ok(());
    }
    let dir = dir.to_string_lossy();
    let argv = ["install", "-d", "-m", "700", "-o", user, "--", &dir].map(str::to_owned);
    run(&argv, Bond::Command, STATUS).await?.succeeded(&argv).map(drop)
}

/// A member that gets ready at this very moment takes the file away before it is read back. It does so once
/// for each start.
async fn be_patient(unit: &Unit) -> Result<(), Failure> {
    let put = async || {
        let shown = show(unit, STATUS).await?;
        drop_in::put(unit, &shown, DropIn::Patience, patience(shown.id())).await
    };
    match put().await {
        Err(failure) if failure.kind == ErrorKind::Tool => put().await.map(drop),
        put => put.map(drop),
    }
}

/// Orders a start with these arguments.
pub(super) async fn start(
    unit: &Unit,
    args: &BTreeMap<String, String>,
    limit: Duration,
) -> Result<(), Failure> {
    arguments::put(unit, args).await?;
    be_patient(unit).await?;
    // Whoever failed often is not started any more; one that never did is none of its business.
    systemctl(&["reset-failed", "--", &unit.name], STATUS).await.ok();
    wake_sockets(unit).await;
    systemctl(&["start", "--no-block", "--", &unit.name], limit).await
}

/// A socket that is to start the member tries while nobody may, and soon fails for good. It is put back right
/// before the member is started: beside one that runs systemd refuses it, and earlier it would start the
/// member itself. The member serves without it, too.
async fn wake_sockets(unit: &Unit) {
    let Ok(shown) = show(unit, STATUS).await else { return };
    for name in shown.sockets() {
        let socket = Unit { name: name.to_owned(), ..unit.clone() };
        if show(&socket, STATUS).await.is_ok_and(|socket| socket.get("ActiveState") == "failed") {
            systemctl(&["reset-failed", "--", name], STATUS).await.ok();
            systemctl(&["start", "--no-block", "--", name], STATUS).await.ok();
        }
    }
}

/// Orders a stop. A timeout is only ever that of the order itself.
pub(super) async fn stop(unit: &Unit) -> Result<(), Failure> {
    be_patient(unit).await.map_err(|failure| {
        let message = format!("{} was not stopped: {}", unit.name, failure.message);
        Failure::new(ErrorKind::Tool, message)
    })?;
    // What requires the member goes on without it: stopped with it, nobody would start it again.
    let alone = "--job-mode=ignore-requirements";
    systemctl(&["stop", "--no-block", alone, "--", &unit.name], COMMAND).await?;
    // A member that was ready at this very moment took our patience back. It counts for a stop that is
    // under way, too, which a failure here does not undo.
    be_patient(unit).await.ok();
    Ok(())
}

/// Keeps the unit from being started; whether that took more than the mask of a person. One that would end
/// with a reboot is made to stay: the member's data may be out.
pub(super) async fn mask(unit: &Unit, run: RunId) -> Result<bool, Failure> {
    let shown = show(unit, STATUS).await?;
    if shown.get("UnitFileState") == "masked-runtime" {
        systemctl(&["mask", "--", &unit.name], STATUS).await?;
    }
    if shown.is_masked() {
        return Ok(false);
    }
    // One that runs is blocked in order to be stopped: one reload does for both. The stop reads it back.
    if is_at_rest(&shown) {
        drop_in::prepare(&shown, DropIn::Patience, patience(shown.id())).await.ok();
    }
    let blocked = block(unit, run).await;
    if blocked.is_err() {
        end_patience(unit).await.ok();
    }
    blocked.map(|()| true)
}

/// Whether it runs, and is neither starting nor told to end.
fn is_at_rest(shown: &Shown) -> bool {
    shown.get("ActiveState") == "active" && !shown.has_job()
}

/// One that was never stopped has no start with which it would take our patience back.
async fn end_patience(unit: &Unit) -> Result<(), Failure> {
    if is_at_rest(&show(unit, STATUS).await?) {
        drop_in::take(unit, DropIn::Patience).await?;
    }
    Ok(())
}

/// Takes our block away; whether it was there.
async fn unblock(unit: &Unit) -> Result<bool, Failure> {
    end_patience(unit).await?;
    drop_in::take(unit, DropIn::Block).await
}

/// The same where this run has put it, also beneath a mask of a person.
pub(in crate::host) async fn unblock_own(unit: &Unit, run: RunId) -> Result<bool, Failure> {
    let by = drop_in::blocked_by(&show(unit, STATUS).await?).await?;
    Ok(by.is_none_or(|by| by == run.to_string()) && unblock(unit).await?)
}

async fn block(unit: &Unit, run: RunId) -> Result<(), Failure> {
    drop_in::put(unit, &show(unit, STATUS).await?, DropIn::Block, drop_in::block(run))
        .await
        .map(drop)
}

/// Which run of quorate keeps it from being started; nothing where none does, or where a person masked it: that
/// stands above whatever a run left beside it.
pub(super) async fn blocked_by(unit: &Unit) -> Result<Option<String>, Failure> {
    let shown = show(unit, STATUS).await?;
    if shown.is_masked() { Ok(None) } else { drop_in::blocked_by(&shown).await }
}

/// Takes away what a run left on a member that runs; in words, what that was.
pub(super) async fn sweep(unit: &Unit) -> Result<Option<String>, Failure> {
    let run = blocked_by(unit).await?;
    let was_blocked = unblock(unit).await?;
    let had_args = arguments::put(unit, &BTreeMap::new()).await?;
    let run = run.map_or_else(|| "a run".to_owned(), short_run);
    Ok(match (was_blocked, had_args) {
        (false, false) => None,
        (true, _) => Some(format!("removed a start block left by {run}")),
        (false, true) => Some("removed argument overrides left by a run".into()),
    })
}

/// Takes that back, and a mask that a person had put; whether there was anything.
pub(super) async fn unmask(unit: &Unit) -> Result<bool, Failure> {
    let had = unblock(unit).await?;
    let is_masked = masked_by_hand(unit).await?;
    if is_masked {
        lift(unit).await?;
    }
    Ok(had || is_masked)
}

/// Whether a person masked it.
pub(super) async fn masked_by_hand(unit: &Unit) -> Result<bool, Failure> {
    Ok(show(unit, STATUS).await?.is_masked())
}

async fn lift(unit: &Unit) -> Result<(), Failure> {
    systemctl(&["unmask", "--", &unit.name], STATUS).await?;
    systemctl(&["unmask", "--runtime", "--", &unit.name], STATUS).await
}

/// Has our block stand for a person's mask, behind which systemd does not read the unit.
pub(super) async fn take_over(unit: &Unit, run: RunId) -> Result<(), Failure> {
    block(unit, run).await?;
    lift(unit).await
}

/// Masks it as a person does, so that it outlives a reboot; with our block beside it or without.
pub(super) async fn mask_by_hand(unit: &Unit, and_block: Option<RunId>) -> Result<(), Failure> {
    systemctl(&["mask", "--", &unit.name], STATUS).await?;
    match and_block {
        Some(run) => block(unit, run).await,
        None => unblock(unit).await.map(drop),
    }
}

/// Whether a start is refused to everybody, by our block or by a mask.
pub(super) async fn masked(unit: &Unit, limit: Duration) -> Result<bool, Failure> {
    let shown = show(unit, limit).await?;
    Ok(shown.is_masked() || blocks(&shown).await?)
}

/// With one question: each is a program that has to be started.
pub(super) async fn settings(
    unit: &Unit,
    member: &Member,
    run: RunId,
) -> Result<Settings, Failure> {
    let shown = show(unit, STATUS).await?;
    let by = if shown.is_masked() { None } else { drop_in::blocked_by(&shown).await? };
    let refused = arguments::possible(unit, &shown).await.err().filter(|_| !shown.is_masked());
    let next = shown.clone();
    let (name, forces, quota) = files::blocking(move |_| {
        let next = NextStart::of(next, "");
        Ok((next.name(), next.forces(), next.quota()))
    })
    .await?;
    let is_root = matches!(shown.get("User"), "" | "root");
    let bare = if is_root { None } else { joiner::shut_out(member).await };
    Ok(Settings {
        quota,
        unjoinable: refused
            .map(|failure| failure.message)
            .or_else(|| joiner::objection(member, name, forces))
            .or(bare),
        masked: Some(shown.is_masked() || by.is_some()),
        concealed: shown.is_masked(),
        restarts: (shown.get("SubState").starts_with("auto-restart") || shown.was_restarted())
            && shown.get("Result") != "timeout",
        left_by: by.filter(|by| *by != run.to_string()),
        disabled: Some(shown.get("UnitFileState") == "disabled"),
        failed: shown.failed(),
    })
}

fn takes_files(folder: &Path) -> rustix::io::Result<()> {
    rustix::fs::access(folder, rustix::fs::Access::WRITE_OK)?;
    let disk = rustix::fs::statvfs(folder)?;
    // root's reserve does not count: what fills a disk as root, as a log does, takes that next
    if disk.f_blocks > 0 && disk.f_bavail == 0 { Err(rustix::io::Errno::NOSPC) } else { Ok(()) }
}

/// Fails where a repair could not manage it. It is asked while no run is at work: what a run would have taken
/// away, somebody has to. It returns what else is to be known, in words that may follow a sentence.
pub(super) async fn fits(unit: &Unit, member: &Member, limit: Duration) -> Result<String, Failure> {
    let shown = show(unit, limit).await?;
    let id = shown.id();
    let left = [DropIn::Block, DropIn::Arguments].map(|what| what.path(id));
    let message = if !rustix::process::geteuid().is_root() {
        format!(
            "quorate is not running as root on this host, so it cannot stop or mask {id}. Set `become: [sudo, -n]` for \
             this host, and allow `quorate agent` in its sudoers"
        )
    } else if let Some(left) = shown.drop_ins().find(|one| left.iter().any(|path| path == one)) {
        let run = drop_in::blocked_by(&shown).await?;
        let run = run.map_or_else(|| "a run".to_owned(), short_run);
        format!(
            "{run} left the drop-in {left} in place. This is expected if `quorate runs` shows that the run is still \
             active. Otherwise, the next repair of this member removes it, or you can run `rm {left} && systemctl \
             daemon-reload`. If the cluster was rebuilt without this member, do not start it: it would form a separate \
             cluster",
            left = left.display()
        )
    } else if shown.is_masked() {
        format!("{id} is masked and cannot be started. Run `systemctl unmask {id}`")
    } else if shown.get("UnitFileState") == "disabled" {
        format!("{id} is disabled and will not start at boot. Run `systemctl enable {id}`")
    } else if let Some(key) =
        ["RefuseManualStart", "RefuseManualStop"].iter().find(|key| shown.get(key) == "yes")
    {
        format!("{id} has {key}=yes, so systemd would refuse a repair. Remove that setting")
    } else if let Some(folder) = left[0].ancestors().skip(1).find(|folder| folder.exists())
        && let Err(error) = takes_files(folder)
    {
        format!(
            "{} cannot be written ({error}), so a repair could not block {id} from starting. Free up disk space, or \
             mount the file system read-write",
            folder.display()
        )
    } else if let Some(place) = forces_by(shown.clone(), inherited(limit).await?, limit).await? {
        format!("{id} would be started with --force-new-cluster ({place}). Remove the flag")
    } else if let Some(why) = repointed_by(shown.clone(), member, limit).await? {
        why
    } else {
        arguments::possible(unit, &shown).await?;
        return Ok(shown.bound());
    };
    Err(Failure::new(ErrorKind::Invalid, message))
}

/// What a person would type.
pub(super) fn typed(unit: &Unit, verb: Verb) -> String {
    let name = &unit.name;
    let (block, args) = (DropIn::Block.path(name), DropIn::Arguments.path(name));
    let (block, args) = (block.display(), args.display());
    match verb {
        Verb::Start => format!("systemctl start --no-block {name}"),
        Verb::Stop => {
            format!("systemctl stop --job-mode=ignore-requirements {name} [never with SIGKILL]")
        }
        Verb::Mask => format!("write {block}: AssertPathExists=!/; systemctl daemon-reload"),
        Verb::Unmask => format!(
            "rm {block}; systemctl daemon-reload; systemctl unmask {name} [if an operator masked it]"
        ),
        Verb::SetArgs => format!("write {args}; systemctl daemon-reload"),
        Verb::ResetArgs => format!("rm {args}; systemctl daemon-reload"),
    }
}
