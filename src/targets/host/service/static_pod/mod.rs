//! A member that is a static pod of its host's kubelet, as kubeadm makes them.
//!
//! # Design
//!
//! A kubelet knows no stop and no mask: it runs what stands in its folder. So a stop takes the manifest out, only a
//! start puts one in, and a mask is a note that forbids the start ([`folder`]). A member whose manifest is in
//! use is never down, only about to be started.
//!
//! Nothing here needs an API server: it is down with its etcd. A kubelet that has reached none since its own
//! start ends no pod, and begins no other one of the same name (kubernetes#105543). So we tell the process to end
//! ourselves, and a pod with other arguments has another name ([`manifest`]). The kubelet is never restarted.

mod folder;
mod manifest;

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use self::{
    folder::{Folder, InUse},
    manifest::Manifest,
};
use super::{POLL, STATUS, Says, Verb, short_run};
use crate::host::{
    node::{
        manifests::{NOTICES, kept},
        runtime,
    },
    process::{self, member_flags},
    storage::files::{self, blocking},
};
use quorate_domain::{
    base::id::RunId,
    etcd::probe::evidence::Process,
    inventory::{Member, Service},
    rules::action::{ErrorKind, Failure},
};

/// By then a kubelet that was about to start a pod when its manifest went has made the pod's sandbox, and has
/// forgotten one that it had rejected: it tidies every 2 s.
const BEGINS: Duration = Duration::from_secs(4);
/// How long a process has to end before its own manifest is put back: a kubelet's usual grace, and some more.
const ENDS: Duration = Duration::from_secs(40);

/// Something about the folder of a manifest, within a limit.
async fn looked<T: Send + 'static>(
    home: &Path,
    limit: Duration,
    work: impl FnOnce(&Folder) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let folder = Folder::of(home);
    files::looked(home, limit, move |_| work(&folder)).await
}

/// A change of it.
async fn changed<T: Send + 'static>(
    home: &Path,
    work: impl FnOnce(&Folder) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let folder = Folder::of(home);
    blocking(move |_| work(&folder)).await
}

/// Its process, by the host's own list: that answers also where the kubelet or the runtime hangs.
async fn process(member: &Member, limit: Duration) -> Result<Option<Process>, Failure> {
    let own = member.clone();
    files::looked(Path::new("/proc"), limit, move |_| {
        for found in process::of_program("etcd").into_iter().rev() {
            if is_in_a_container(&found)? && is_of(&own, &found) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    })
    .await
}

/// Our scratch copies are not, and may call themselves as the member does.
fn is_in_a_container(process: &Process) -> Result<bool, Failure> {
    let its = format!("/proc/{}/ns/mnt", process.pid);
    match fs::read_link(&its) {
        Ok(its) => Ok(fs::read_link("/proc/self/ns/mnt").is_ok_and(|ours| ours != its)),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(files::failure("reading", Path::new(&its), &error))
        }
        Err(_) => Ok(false), // it has ended
    }
}

/// A host may run the etcd of other clusters, under the same name and on the same path of their containers.
fn is_of(member: &Member, process: &Process) -> bool {
    let peers = member_flags::setting(process, "initial-advertise-peer-urls").unwrap_or_default();
    let place = |dir: &Path| fs::metadata(dir).ok().map(|dir| (dir.dev(), dir.ino()));
    let has_its_data = || {
        let dir = member_flags::setting(process, "data-dir");
        let dir = dir.and_then(|dir| place(&member_flags::seen_by(process, Path::new(&dir))));
        dir.is_some() && dir == place(&member.data_dir)
    };
    peers.split(',').any(|peer| peer == member.peer) || has_its_data()
}

/// Asks once whether a process runs.
pub(super) async fn says(member: &Member, home: &Path, limit: Duration) -> Result<Says, Failure> {
    // before the process is looked for: one that begins in between is not missed by both
    let stands = looked(home, limit, |folder| {
        Ok((folder.in_use()?, folder.changed_ago(), folder.own().ok()))
    });
    let (in_use, ago, own) = stands.await?;
    if let Some(mut process) = process(member, limit).await? {
        process.forces = own.and_then(|own| own.forces(home));
        return Ok(Says::Runs(process));
    }
    let may_begin = in_use != InUse::Nothing
        || ago < BEGINS
        || (ago < NOTICES && !runtime::has_ended(own.as_ref().map_or("", Manifest::name)).await);
    Ok(if may_begin { Says::Changes } else { Says::Nothing })
}

/// Where a start would tell it to be a cluster of its own.
pub(super) async fn forces(home: &Path) -> Result<Option<String>, Failure> {
    Ok(looked(home, STATUS, Folder::own).await?.forces(home))
}

/// What bears on its join, where it is a static pod whose manifest can be read.
pub(super) async fn settings(member: &Member) -> Option<super::Settings> {
    let Service::StaticPod(home) = &member.service else { return None };
    let own = looked(home, STATUS, Folder::own).await.ok()?;
    let unjoinable = super::joiner::objection(member, own.member_name(), own.forces(home));
    Some(super::Settings { unjoinable, quota: own.quota(), ..Default::default() })
}

/// Puts its manifest in use, or a copy with these arguments.
pub(super) async fn start(
    member: &Member,
    home: &Path,
    args: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    if let Some(run) = looked(home, STATUS, Folder::masked_by).await? {
        let message =
            format!("{} was not started: it is masked by {}", member.name, short_run(run));
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let own = looked(home, STATUS, Folder::only).await?;
    let copy = (!args.is_empty()).then(|| own.with(args, home)).transpose()?;
    if copy.is_none() && process(member, STATUS).await?.is_some() {
        return Ok(()); // its kubelet was quicker
    }
    // also one that is in use: after its crashes a kubelet waits for up to five minutes
    stop(member, home).await?;
    put_in(member, home, &own, copy).await
}

async fn put_in(
    member: &Member,
    home: &Path,
    own: &Manifest,
    copy: Option<String>,
) -> Result<(), Failure> {
    let began = Instant::now();
    // beside what is left of the last pod a kubelet rejects the next one for its ports, and never tries again
    while !matches!(says(member, home, STATUS).await?, Says::Nothing) {
        if began.elapsed() >= ENDS {
            let message = format!(
                "{} was asked to stop but is still running. Its manifest was moved to {}",
                member.name,
                kept(home).display()
            );
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL).await;
        // a kubelet that saw the process end before it saw the manifest go has started another, and may never end it
        if looked(home, STATUS, Folder::in_use).await? == InUse::Nothing {
            terminate(member).await?;
        }
    }
    runtime::forget_crashes(own.name()).await;
    changed(home, move |folder| folder.put_in(copy.as_deref())).await
}

/// Takes its manifest out of use, and tells it to end.
pub(super) async fn stop(member: &Member, home: &Path) -> Result<(), Failure> {
    changed(home, Folder::take_out).await?;
    terminate(member).await
}

/// A kubelet does the same where it can; etcd minds the first signal only.
async fn terminate(member: &Member) -> Result<(), Failure> {
    let Some(Process { pid, .. }) = process(member, STATUS).await? else { return Ok(()) };
    blocking(move |_| process::signal_that(pid, process::ticks(pid), Signal::TERM)).await
}

/// Fails where a start could not be given these arguments. With none, a member that runs by a copy is started
/// anew by its own manifest: a pod takes no other arguments while it runs. Whether that changed anything.
pub(super) async fn set_args(
    member: &Member,
    home: &Path,
    args: &BTreeMap<String, String>,
) -> Result<bool, Failure> {
    if !args.is_empty() {
        return looked(home, STATUS, Folder::only).await?.with(args, home).map(|_| false);
    }
    if !changed(home, Folder::retire_copy).await? {
        return Ok(false);
    }
    terminate(member).await?;
    let log = member.wal_dir.clone().unwrap_or_else(|| member.data_dir.join("member/wal"));
    // without data its own arguments may make it a cluster of its own
    let may_run = move |folder: &Folder| Ok(folder.masked_by()?.is_none() && files::exists(&log)?);
    if looked(home, STATUS, may_run).await? {
        put_in(member, home, &looked(home, STATUS, Folder::own).await?, None).await?;
    } else {
        changed(home, Folder::take_out).await?;
    }
    Ok(true)
}

/// Forbids its start; whether that took anything. One whose manifest somebody took away is masked already.
pub(super) async fn mask(home: &Path, run: RunId) -> Result<bool, Failure> {
    changed(home, move |folder| folder.mask(run)).await
}

/// Takes that back; whether there was anything. Nothing is started by it.
pub(super) async fn unmask(home: &Path) -> Result<bool, Failure> {
    changed(home, Folder::unmask).await
}

/// Which run of quorate forbids its start.
pub(super) async fn blocked_by(home: &Path) -> Result<Option<String>, Failure> {
    looked(home, STATUS, Folder::masked_by).await
}

/// Whether a run forbids its start, or a person has taken its manifest away.
pub(super) async fn masked(home: &Path, limit: Duration) -> Result<bool, Failure> {
    looked(home, limit, |folder| Ok(folder.masked_by()?.is_some() || folder.is_missing()?)).await
}

/// Takes away the mask that a run left on a member that runs; in words, what that was.
pub(super) async fn sweep(home: &Path) -> Result<Option<String>, Failure> {
    let Some(run) = blocked_by(home).await? else { return Ok(None) };
    unmask(home).await?;
    Ok(Some(format!("removed a start block left by {}", short_run(run))))
}

/// Fails where a repair could not manage it, or a run has left something.
pub(super) async fn fits(home: &Path, limit: Duration) -> Result<(), Failure> {
    let stands = |folder: &Folder| Ok((folder.only()?, folder.in_use()?));
    let (own, in_use) = looked(home, limit, stands).await?;
    if let Some(why) = unstartable().await {
        return Err(Failure::new(
            ErrorKind::Invalid,
            format!("a repair could not start the member: {why}"),
        ));
    }
    let back = format!("mv -n {} {}", kept(home).display(), home.display());
    let message = match in_use {
        InUse::Own if own.founds_alone() => format!(
            "if this member loses its data, the kubelet will start it as a separate, empty cluster that accepts writes \
             under the same ID. Its --initial-cluster lists no other member, which is kubeadm's default on the first \
             node. Add --initial-cluster-state=existing to the command in {} (this restarts the member)",
            home.display()
        ),
        InUse::Own => return own.with(&BTreeMap::new(), home).map(drop),
        InUse::Copy => format!(
            "a run left argument overrides on this member. This is expected if `quorate runs` shows that the run is \
             still active. Otherwise, while the other members have quorum without it, run `rm {} && sleep 25 && \
             {back}` (this restarts the member)",
            home.display()
        ),
        InUse::Nothing => format!(
            "a run moved this member's manifest aside. This is expected if `quorate runs` shows that the run is still \
             active. Otherwise, the next repair of this member puts it back, or you can run `{back}`. Do not move it \
             back if the member has no data or the cluster was rebuilt without it: it would form a separate cluster"
        ),
    };
    Err(Failure::new(ErrorKind::Invalid, message))
}

/// Why nobody would start it, where that is known.
pub(super) async fn unstartable() -> Option<String> {
    let has_kubelet = blocking(|_| Ok(!process::of_program("kubelet").is_empty())).await;
    (has_kubelet == Ok(false))
        .then(|| "no kubelet runs on its host. Run `systemctl start kubelet`".into())
}

/// Why none runs, in words that may follow a sentence.
pub(super) async fn why() -> String {
    if let Some(why) = unstartable().await {
        return format!(". The pod cannot start because {why}");
    }
    let why = if runtime::answers().await {
        " in /var/log/pods, or the kubelet's logs if there are none"
    } else {
        ". No container runtime answers on its host. See `systemctl status containerd`"
    };
    why.to_owned()
}

/// What a person would type.
pub(super) fn typed(home: &Path, verb: Verb) -> String {
    let (mask, kept) = (Folder::of(home).mask_file(), kept(home));
    let (home, kept, mask) = (home.display(), kept.display(), mask.display());
    match verb {
        Verb::Start => format!(
            "put {kept} at {home} [with data: use `mv -n`; without data: use a copy that adds the arguments for \
             joining]"
        ),
        Verb::Stop => format!("mv -n {home} {kept}; kill -TERM <its process>"),
        Verb::Mask => format!("write {mask}"),
        Verb::Unmask => format!("rm {mask}"),
        Verb::SetArgs => {
            format!("record the arguments for the copy of {kept} that starts the member")
        }
        Verb::ResetArgs => format!("test -e {kept} && rm {home} && sleep 25 && mv {kept} {home}"),
    }
}
