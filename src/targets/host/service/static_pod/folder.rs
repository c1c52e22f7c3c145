//! Manages a member's files in and beside the kubelet's manifest folder. All functions block on file I/O.
//!
//! The member's own manifest is only ever renamed. While the member has argument overrides, that manifest stays beside
//! the folder and a copy takes its place.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use super::manifest::{COPY_HEADER, StaticPodManifest};
use crate::host::{
    node::manifests::{ensure_no_duplicate_manifest, moved_out_path},
    storage::files::{self, exists, io_failure, read_optional_file, remove_created_path, rename},
};
use quorate_domain::{
    base::id::RunId,
    rules::action::{ErrorKind, Failure},
};

/// Which manifest is in the kubelet's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ActiveManifest {
    Nothing,
    /// The member's own manifest, or one that someone has written since.
    Own,
    /// quorate's copy with argument overrides.
    Copy,
}

/// The paths of one manifest: in the kubelet's folder, and moved out of it.
#[derive(Debug)]
pub(super) struct ManifestPaths {
    /// The path in the kubelet's folder.
    home: PathBuf,
    /// The path of the member's own manifest while it is moved out.
    kept: PathBuf,
}

impl ManifestPaths {
    pub(super) fn for_manifest(home: &Path) -> Self {
        Self { home: home.to_owned(), kept: moved_out_path(home) }
    }

    /// The file that blocks a start. It contains the ID of the run that wrote it.
    pub(super) fn mask_file(&self) -> PathBuf {
        self.kept.with_added_extension("mask")
    }

    /// Where quorate's copy of the manifest (the one with argument overrides) is kept after it leaves the kubelet's
    /// folder, until the original is back. If quorate crashes in between, this file shows that the member was being
    /// restarted, not stopped.
    fn retired_copy_path(&self) -> PathBuf {
        self.kept.with_added_extension("retired")
    }

    pub(super) fn active_manifest(&self) -> Result<ActiveManifest, Failure> {
        Ok(match read_optional_file(&self.home)? {
            None => ActiveManifest::Nothing,
            // quorate's modified copy starts with `COPY_HEADER`. If the original is gone, the copy is treated as the
            // member's own manifest.
            Some(text) if text.starts_with(COPY_HEADER) && exists(&self.kept)? => {
                ActiveManifest::Copy
            }
            Some(_) => ActiveManifest::Own,
        })
    }

    /// Whether the manifest in the folder starts the member with exactly these overrides.
    pub(super) fn starts_with_args(
        &self,
        args: &BTreeMap<String, String>,
    ) -> Result<bool, Failure> {
        Ok(match self.active_manifest()? {
            ActiveManifest::Nothing => false,
            ActiveManifest::Own => args.is_empty(),
            ActiveManifest::Copy => {
                let wanted = self.read_original()?.render_with_args(args, &self.home)?;
                let present = read_optional_file(&self.home)?.unwrap_or_default();
                let [wanted, present] =
                    [wanted, present].map(|text| StaticPodManifest::parse(&text, &self.home));
                !args.is_empty() && wanted?.has_spec_of(&present?)
            }
        })
    }

    /// Whether the member has no manifest, in the folder or moved out.
    pub(super) fn is_missing(&self) -> Result<bool, Failure> {
        Ok(!exists(&self.home)? && !exists(&self.kept)?)
    }

    /// The time since a manifest was added to or removed from the folder; `Duration::MAX` if unknown.
    pub(super) fn time_since_folder_change(&self) -> Duration {
        let changed = self.home.parent().and_then(|dir| fs::metadata(dir).ok()?.modified().ok());
        changed.and_then(|at| at.elapsed().ok()).unwrap_or(Duration::MAX)
    }

    /// The member's own manifest, whether in the folder or moved out.
    pub(super) fn read_original(&self) -> Result<StaticPodManifest, Failure> {
        let file =
            if self.active_manifest()? == ActiveManifest::Own { &self.home } else { &self.kept };
        let Some(text) = read_optional_file(file)? else {
            let message = format!(
                "there is no manifest at {}: it was removed, or `service.static_pod` is wrong. If the member has its \
                 data, put the manifest back. If the member must rejoin, put the manifest at {}, where the kubelet \
                 will not start it too early",
                self.home.display(),
                self.kept.display()
            );
            return Err(Failure::new(ErrorKind::NotFound, message));
        };
        StaticPodManifest::parse(&text, file)
    }

    /// Like `read_original`, but fails if another file in the folder defines the same pod.
    pub(super) fn read_unique_original(&self) -> Result<StaticPodManifest, Failure> {
        let own = self.read_original()?;
        ensure_no_duplicate_manifest(&self.home).map(|()| own)
    }

    /// Removes the active manifest from the folder. If someone wrote a new manifest while the original was moved out,
    /// the new one is used from now on, and the original is renamed to `*.superseded-*` for operators.
    pub(super) fn move_out(&self) -> Result<(), Failure> {
        ensure_no_duplicate_manifest(&self.home)?;
        remove_created_path(&self.retired_copy_path())?;
        match self.active_manifest()? {
            ActiveManifest::Nothing => Ok(()),
            ActiveManifest::Copy => remove_created_path(&self.home).map(drop),
            ActiveManifest::Own => {
                if exists(&self.kept)? {
                    let old = format!("superseded-{}", uuid::Uuid::now_v7());
                    rename(&self.kept, &self.kept.with_extension(old))?;
                }
                rename(&self.home, &self.kept)
            }
        }
    }

    /// Removes quorate's copy of the manifest, which has argument overrides, from the kubelet's folder. Returns whether
    /// the member's own manifest should replace it.
    pub(super) fn retire_copy(&self) -> Result<bool, Failure> {
        match self.active_manifest()? {
            ActiveManifest::Copy => {
                remove_created_path(&self.retired_copy_path())?;
                rename(&self.home, &self.retired_copy_path()).map(|()| true)
            }
            ActiveManifest::Nothing => exists(&self.retired_copy_path()),
            // Someone overwrote quorate's copy with a new manifest. The copy's pod still runs, and the kubelet could
            // stop it at any time, so restart the member now.
            ActiveManifest::Own if exists(&self.kept)? => {
                self.move_out()?;
                files::write_atomic(&self.retired_copy_path(), "").map(|()| true)
            }
            ActiveManifest::Own => {
                remove_file_and_empty_dir(&self.retired_copy_path()).map(|_| false)
            }
        }
    }

    /// Moves the original manifest back into the kubelet's folder, or installs `copy`, a version with overridden
    /// arguments. The member must have no manifest there.
    pub(super) fn move_in(&self, copy: Option<&str>) -> Result<(), Failure> {
        let Some(copy) = copy else {
            rename(&self.kept, &self.home)?;
            return remove_file_and_empty_dir(&self.retired_copy_path()).map(drop);
        };
        let next = self.kept.with_added_extension("next");
        files::write_atomic(&next, copy)?;
        let like = fs::metadata(&self.kept).map(|own| own.permissions());
        like.and_then(|like| fs::set_permissions(&next, like))
            .map_err(|error| io_failure("writing", &next, &error))?;
        rename(&next, &self.home)
    }

    pub(super) fn masking_run(&self) -> Result<Option<String>, Failure> {
        Ok(read_optional_file(&self.mask_file())?.map(|run| run.trim().to_owned()))
    }

    pub(super) fn mask(&self, run: RunId) -> Result<bool, Failure> {
        if self.is_missing()? {
            return Ok(false);
        }
        ensure_no_duplicate_manifest(&self.home)?;
        files::write_atomic(&self.mask_file(), &format!("{run}\n")).map(|()| true)
    }

    pub(super) fn unmask(&self) -> Result<bool, Failure> {
        remove_file_and_empty_dir(&self.mask_file())
    }
}

/// Removes one of quorate's files, and its directory if that is then empty.
fn remove_file_and_empty_dir(file: &Path) -> Result<bool, Failure> {
    let was_there = remove_created_path(file)?;
    file.parent().map(fs::remove_dir).transpose().ok();
    Ok(was_there)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGINAL_MANIFEST: &str =
        "# by hand\nmetadata: {name: etcd}\nspec: {containers: [{command: [etcd]}]}\n";

    fn mk_folder(dir: &Path) -> ManifestPaths {
        fs::create_dir(dir.join("manifests")).unwrap();
        fs::write(dir.join("manifests/etcd.yaml"), ORIGINAL_MANIFEST).unwrap();
        ManifestPaths::for_manifest(&dir.join("manifests/etcd.yaml"))
    }

    fn install_override_copy(folder: &ManifestPaths) {
        folder.move_out().unwrap();
        let args = [("initial-cluster-state".to_owned(), "existing".to_owned())].into();
        folder
            .move_in(Some(
                &folder.read_original().unwrap().render_with_args(&args, &folder.home).unwrap(),
            ))
            .unwrap();
        assert_eq!(folder.active_manifest(), Ok(ActiveManifest::Copy));
    }

    /// Covers requirements E8, E22 (tests/README.md).
    #[test]
    fn original_manifest_is_restored_exactly() {
        let dir = tempfile::tempdir().unwrap();
        let folder = mk_folder(dir.path());
        assert_eq!(folder.retire_copy(), Ok(false));
        install_override_copy(&folder);
        assert_eq!(files::sorted_dir_entries(&dir.path().join("manifests")).unwrap().len(), 1);
        assert_eq!(folder.retire_copy(), Ok(true));
        assert_eq!(folder.retire_copy(), Ok(true), "also after a crash");
        folder.move_in(None).unwrap();
        assert_eq!(fs::read_to_string(&folder.home).unwrap(), ORIGINAL_MANIFEST);
        assert!(!dir.path().join(".quorate").exists());
    }

    #[test]
    fn installed_overrides_are_recognised() {
        let dir = tempfile::tempdir().unwrap();
        let folder = mk_folder(dir.path());
        let states = [None, Some("existing"), Some("new")];
        let matching = || {
            states.map(|state| {
                let args =
                    state.map(|state| ("initial-cluster-state".to_owned(), state.to_owned()));
                folder.starts_with_args(&args.into_iter().collect()).unwrap()
            })
        };
        assert_eq!(matching(), [true, false, false]);
        install_override_copy(&folder);
        assert_eq!(matching(), [false, true, false]);
        folder.move_out().unwrap();
        assert_eq!(matching(), [false; 3]);
    }

    #[test]
    fn unmask_does_not_start_stopped_pod() {
        let dir = tempfile::tempdir().unwrap();
        let folder = mk_folder(dir.path());
        install_override_copy(&folder);
        folder.retire_copy().unwrap();
        assert_eq!(folder.mask(RunId(uuid::Uuid::nil())), Ok(true));
        folder.move_out().unwrap();
        assert_eq!((folder.unmask(), folder.retire_copy()), (Ok(true), Ok(false)));
        assert_eq!(
            (folder.active_manifest(), folder.is_missing()),
            (Ok(ActiveManifest::Nothing), Ok(false))
        );
    }

    #[test]
    fn newer_manifest_replaces_the_original() {
        let dir = tempfile::tempdir().unwrap();
        let folder = mk_folder(dir.path());
        install_override_copy(&folder);
        let upgraded = ORIGINAL_MANIFEST.replace("by hand", "upgraded");
        fs::write(&folder.home, &upgraded).unwrap();
        assert_eq!(folder.retire_copy(), Ok(true), "it runs by the copy still");
        folder.move_in(None).unwrap();
        assert_eq!(fs::read_to_string(&folder.home).unwrap(), upgraded);
        let older = files::sorted_dir_entries(&dir.path().join(".quorate")).unwrap();
        assert_eq!(fs::read_to_string(&older[0]).unwrap(), ORIGINAL_MANIFEST);
    }

    /// Covers requirement E5 (tests/README.md).
    #[test]
    fn duplicate_manifest_blocks_stop_and_mask() {
        let dir = tempfile::tempdir().unwrap();
        let folder = mk_folder(dir.path());
        fs::write(folder.home.with_added_extension("bak"), ORIGINAL_MANIFEST).unwrap();
        for refused in [folder.move_out(), folder.mask(RunId(uuid::Uuid::nil())).map(drop)] {
            assert!(refused.unwrap_err().message.contains("etcd.yaml.bak defines the same pod"));
        }
        assert_eq!(
            (folder.active_manifest(), folder.masking_run()),
            (Ok(ActiveManifest::Own), Ok(None))
        );
    }
}
