//! Keeps a copy of the `etcd` program of a member's container, for hosts on which none is installed.
//!
//! The copy is taken while the member runs, because a member that needs a repair may not stay up long enough. It is
//! therefore the version that last opened the data.

use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::Path,
    time::Duration,
};

use super::{
    service,
    storage::{
        database::DATABASE_PATH,
        files::{self, blocking_read_with_timeout, io_failure},
    },
};
use quorate_domain::{
    inventory::Member,
    rules::action::{ErrorKind, Failure},
};

/// Updates the copy at `to` if the member runs, and fails if there is none.
pub(crate) async fn require_copy(
    member: &Member,
    to: &Path,
    limit: Duration,
) -> Result<(), Failure> {
    let process = service::running_process_cached(member, limit).await?;
    let (member, copy) = (member.clone(), to.to_owned());
    blocking_read_with_timeout(to, limit, move |_| {
        process.map_or(Ok(()), |process| update_copy(&member, process.pid, &copy))?;
        if files::exists(&copy)? {
            return Ok(());
        }
        let message = format!(
            "etcd is not at {}. quorate copies it from the container of {}, but has not seen that member run",
            copy.display(),
            member.name
        );
        Err(Failure::new(ErrorKind::Tool, message))
    })
    .await
}

/// Copies the program of the process `pid` to `to`, unless it is there already. Blocks on file I/O.
///
/// The agent will run the copy as root, and any pod can give a process the name and the arguments of the member. So the
/// process must also have the member's database open.
pub(super) fn update_copy(member: &Member, pid: u32, to: &Path) -> Result<(), Failure> {
    let process = Path::new("/proc").join(pid.to_string());
    let Ok(mut program) = File::open(process.join("exe")) else { return Ok(()) };
    let failed = |error| io_failure("copying etcd to", to, &error);
    let source = program.metadata().map_err(failed)?;
    let stamp = |file: &Metadata| (file.len(), file.modified().ok());
    if fs::metadata(to).is_ok_and(|copy| stamp(&copy) == stamp(&source)) {
        return Ok(());
    }
    let is_same_process =
        || fs::metadata(process.join("exe")).is_ok_and(|it| is_same_file(&it, &source));
    if !has_open(&process, &member.data_dir.join(DATABASE_PATH)) || !is_same_process() {
        return Ok(());
    }
    to.parent().map_or(Ok(()), files::make_dir)?;
    // The agent of an earlier connection may be copying too.
    let partial = to.with_added_extension(format!("partial-{}", std::process::id()));
    let mut write = || {
        let mut copy =
            File::options().write(true).create(true).truncate(true).mode(0o700).open(&partial)?;
        io::copy(&mut program, &mut copy)?;
        copy.set_modified(source.modified()?)?;
        copy.sync_all()?;
        fs::rename(&partial, to)
    };
    write().map_err(failed).inspect_err(|_| drop(fs::remove_file(&partial)))
}

fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// Whether the process with this directory in `/proc` has a file open.
fn has_open(process: &Path, file: &Path) -> bool {
    let (Ok(file), Ok(open)) = (fs::metadata(file), fs::read_dir(process.join("fd"))) else {
        return false;
    };
    open.flatten().any(|one| fs::metadata(one.path()).is_ok_and(|one| is_same_file(&one, &file)))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use quorate_domain::inventory::sample;

    #[test]
    fn only_the_holder_of_the_database_is_copied() {
        let dir = tempfile::tempdir().unwrap();
        let member = Member { data_dir: dir.path().into(), ..sample::member("m1") };
        let (database, to) = (dir.path().join(DATABASE_PATH), dir.path().join("tools/etcd"));
        fs::create_dir_all(database.parent().unwrap()).unwrap();
        fs::write(&database, "").unwrap();
        let copy_of = |program: &str, input: &Path| {
            let input = File::open(input).unwrap();
            let mut process = Command::new(program).args(["-f", "-"]).stdin(input).spawn().unwrap();
            update_copy(&member, process.id(), &to).unwrap();
            process.kill().and_then(|()| process.wait()).unwrap();
            fs::read(&to).ok()
        };
        let other = dir.path().join("other");
        fs::write(&other, "").unwrap();
        assert_eq!(copy_of("/usr/bin/tail", &other), None);
        assert_eq!(copy_of("/usr/bin/tail", &database), fs::read("/usr/bin/tail").ok());
    }
}
