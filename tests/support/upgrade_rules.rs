//! The documented upgrade steps for the rules of earlier releases.

use std::{fs, path::Path};

/// Updates the `rules` folder that `release` shipped, in `dir`. Only the first release used syntax that is gone.
pub(crate) fn upgrade_rules(release: &str, dir: &Path) {
    if release != "35097a75" {
        return;
    }
    for (file, old, new) in [
        ("responses/etcd-quorum-lost.yaml", "\nspec:\n", "\nspec:\n  about: etcd\n"),
        ("responses/node-not-ready.yaml", "\nspec:\n", "\nspec:\n  about: node\n"),
        ("playbooks/etcd-rebuild-hosts.yaml", r#""host_off", "fenced", "#, ""),
    ] {
        let file = dir.join("rules").join(file);
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains(old), "{}", file.display());
        fs::write(&file, text.replace(old, new)).unwrap();
    }
}
