//! What quorate adds to a unit: drop-ins of its own, put in force and read back. A unit's own files are
//! never touched, and what is taken away leaves nothing behind.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    shown::{Shown, show, systemctl},
    text::{values, word},
};
use crate::host::{
    service::STATUS,
    storage::files::{self, blocking},
};
use quorate_domain::{
    base::id::RunId,
    inventory::Unit,
    rules::action::{ErrorKind, Failure},
};

/// A drop-in of ours. Each sorts behind whatever else there is: the last one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DropIn {
    /// Nobody starts the member. Unlike a mask it works for units in /etc, too.
    Block,
    /// What the next starts are given. It must outlive a reboot: without it an empty member that is to join
    /// would be a cluster of its own.
    Arguments,
    /// systemd waits for as long as it takes, and never kills. Gone with a reboot.
    Patience,
}

impl DropIn {
    /// Where it stands.
    pub(super) fn path(self, unit: &str) -> PathBuf {
        let (root, name) = match self {
            Self::Block => ("/etc", "block"),
            Self::Arguments => ("/etc", "arguments"),
            Self::Patience => ("/run", "patience"),
        };
        PathBuf::from(format!("{root}/systemd/system/{unit}.d/zzzz-quorate-{name}.conf"))
    }
}

/// A condition that no machine meets. An assertion, for it fails whoever starts the unit; a condition
/// would skip the start and say that all is well. It names its run: whoever finds it later must know that no
/// person put it there. systemd 257 tries no assertion before a restart of its own.
pub(super) fn block(run: RunId) -> String {
    format!(
        "\
# quorate keeps this member from being started, for a repair has taken its data out or will: {run}.
# `quorate runs` shows whether it is at work. If no quorate knows it: remove this file, `systemctl daemon-reload`.
[Unit]
AssertPathExists=!/
[Service]
Restart=no
"
    )
}

/// Which run's block is in force; what an older quorate wrote names none.
pub(super) async fn blocked_by(shown: &Shown) -> Result<Option<String>, Failure> {
    if !blocks(shown).await? {
        return Ok(None);
    }
    let path = DropIn::Block.path(shown.id());
    let text = blocking(move |_| read([path.as_path()].into_iter())).await?.concat();
    let mut words = text.split(|c: char| !(c.is_ascii_alphanumeric() || "_-".contains(c)));
    let run = words.find_map(RunId::parse).map(|run| run.to_string());
    Ok(Some(run.unwrap_or_else(|| "an unidentified run".to_owned())))
}

/// A member that waits for a quorum would be ended every 90 s, and one that ends slowly killed: that loses
/// writes. As soon as the member is ready it takes this back by itself, whatever became of quorate.
pub(super) fn patience(unit: &str) -> String {
    let path = DropIn::Patience.path(unit);
    let dir = path.parent().unwrap_or(Path::new("/run"));
    let script = format!(
        "rm -f '{}'; rmdir '{}' 2>/dev/null; systemctl daemon-reload",
        path.display(),
        dir.display()
    );
    format!(
        "\
# While quorate repairs this member systemd waits for as long as it takes, and does not kill it.
# The member removes this file as soon as it is ready; a reboot does, too.
[Service]
TimeoutStartSec=infinity
SendSIGKILL=no
ExecStartPost=-+/bin/sh -c {}
",
        word(&script)
    )
}

/// Writes it for the next reload: after one, [`put`] needs none of its own. Whether it was not there before.
pub(super) async fn prepare(shown: &Shown, what: DropIn, text: String) -> Result<bool, Failure> {
    let path = what.path(shown.id());
    blocking(move |_| Ok(replace(&path, &text)?.0)).await
}

/// Whether the text is new there, and what stood there.
fn replace(path: &Path, text: &str) -> Result<(bool, Option<String>), Failure> {
    let before = fs::read_to_string(path).ok();
    let is_new = before.as_deref() != Some(text);
    if is_new {
        write(path, text)?;
    }
    Ok((is_new, before))
}

/// Puts it in force; whether it was not before. `shown` was read just now.
pub(super) async fn put(
    unit: &Unit,
    shown: &Shown,
    what: DropIn,
    text: String,
) -> Result<bool, Failure> {
    let path = what.path(shown.id());
    let at = path.clone();
    let (is_new, before) = blocking(move |_| replace(&at, &text)).await?;
    let is_loaded = has(shown, &path) && shown.get("NeedDaemonReload") != "yes";
    if !is_new && is_loaded {
        return Ok(false);
    }
    if let Err(failure) = reload().await {
        // Else it would take force with whatever reload comes next, when nobody expects it.
        let put_back = move |_: &_| match before {
            Some(before) => write(&path, &before),
            None => remove(&path).map(drop),
        };
        blocking(put_back).await?;
        return Err(failure);
    }
    let shown = show(unit, STATUS).await?;
    // It reads them for a masked unit, too, if not what the unit itself says.
    if matches!(shown.get("LoadState"), "loaded" | "masked") && has(&shown, &path) {
        return Ok(true);
    }
    take(unit, what).await?;
    let message = format!(
        "systemd did not load {} (the unit's load state is {}), so the file was removed again",
        path.display(),
        shown.get("LoadState")
    );
    Err(Failure::new(ErrorKind::Tool, message))
}

/// Takes it away; whether it was there.
pub(super) async fn take(unit: &Unit, what: DropIn) -> Result<bool, Failure> {
    let shown = show(unit, STATUS).await?;
    let path = what.path(shown.id());
    let at = path.clone();
    let (text, was_there) = blocking(move |_| Ok((fs::read_to_string(&at), remove(&at)?))).await?;
    let changes = was_there || has(&shown, &path);
    if changes && let Err(failure) = reload().await {
        // Else the block would end with whatever reload comes next, when nobody expects it.
        if let (DropIn::Block, Ok(text)) = (what, text) {
            blocking(move |_| write(&path, &text)).await?;
        }
        return Err(failure);
    }
    Ok(changes)
}

/// Has systemd read its files anew. It refuses for a moment while it executes itself anew, as in an upgrade.
pub(super) async fn reload() -> Result<(), Failure> {
    let mut pauses = [200, 1000, 3000].map(Duration::from_millis).into_iter();
    loop {
        match (systemctl(&["daemon-reload"], STATUS).await, pauses.next()) {
            (Err(failure), Some(pause)) if failure.kind != ErrorKind::Timeout => {
                tokio::time::sleep(pause).await;
            }
            (result, _) => return result,
        }
    }
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let dir = path.parent().unwrap_or(Path::new("/"));
    fs::create_dir_all(dir).map_err(|error| files::failure("creating", dir, &error))?;
    files::write_atomic(path, text).inspect_err(|_| {
        fs::remove_dir(dir).ok(); // with anything in it it stays
    })
}

/// Whether it was there.
fn remove(path: &Path) -> Result<bool, Failure> {
    let was_there = files::remove_own(path)?;
    // with the drop-ins of somebody else in it it stays
    path.parent().map(fs::remove_dir).transpose().ok();
    Ok(was_there)
}

fn has(shown: &Shown, path: &Path) -> bool {
    shown.drop_ins().any(|one| one == path)
}

/// Whether our block is in force: systemd has read it, and nothing behind it that takes it back.
pub(super) async fn blocks(shown: &Shown) -> Result<bool, Failure> {
    let path = DropIn::Block.path(shown.id());
    let behind = shown.drop_ins().skip_while(|one| **one != *path).map(Path::to_owned);
    let behind: Vec<PathBuf> = behind.collect();
    if behind.is_empty() {
        return Ok(false);
    }
    blocking(move |_| {
        if !files::exists(&path)? {
            return Ok(false); // gone with the next reload
        }
        // an empty one of any kind takes all assertions back
        let texts = read(behind.iter().skip(1).map(PathBuf::as_path))?;
        let taken_back = texts.iter().flat_map(|text| text.lines()).any(|line| {
            let setting = line.split_once('=').filter(|(_, value)| value.trim().is_empty());
            setting.is_some_and(|(name, _)| name.trim().starts_with("Assert"))
        });
        Ok(!taken_back)
    })
    .await
}

/// The texts of a unit's files.
pub(super) fn read<'p>(paths: impl Iterator<Item = &'p Path>) -> Result<Vec<String>, Failure> {
    let read = |path: &Path| {
        files::read_lossy(path).map_err(|error| files::failure("reading", path, &error))
    };
    paths.map(read).collect()
}

/// The command that the unit itself runs, without what we give it.
pub(super) async fn own_command(shown: &Shown) -> Result<Vec<String>, Failure> {
    let ours = DropIn::Arguments.path(shown.id());
    let files: Vec<PathBuf> =
        shown.files().filter(|one| **one != *ours).map(Path::to_owned).collect();
    let texts = blocking(move |_| read(files.iter().map(PathBuf::as_path))).await?;
    Ok(values(&texts, "Service", "ExecStart"))
}
