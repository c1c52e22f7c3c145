//! Builds the seed corpora of the fuzz targets from the repository's rules and fixtures.

use std::{collections::BTreeSet, env, fs, path::Path};

use quorate_domain::rules::yaml::{Node, YamlValue, documents};

/// Writes the seeds to the folder that `QUORATE_FUZZ_SEEDS` names, if it is set. libFuzzer reads its corpus after a
/// target's `init`, which calls this.
pub fn write_seeds<S: AsRef<[u8]>>(seeds: impl FnOnce() -> Vec<S>) {
    let Some(folder) = env::var_os("QUORATE_FUZZ_SEEDS") else { return };
    let seeds = seeds();
    assert!(!seeds.is_empty(), "the target has no seeds");
    for (index, seed) in seeds.into_iter().enumerate() {
        fs::write(Path::new(&folder).join(index.to_string()), seed).unwrap();
    }
}

/// The contents of the files with this extension below a folder of the repository.
pub fn read_files(folder: &str, extension: &str) -> Vec<String> {
    let mut pending = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(folder)];
    let mut texts = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|found| found == extension) {
            texts.push(fs::read_to_string(&path).unwrap());
        }
    }
    assert!(!texts.is_empty(), "{folder} has no {extension} files");
    texts
}

/// The shipped rules, the built-in phases and the editor's templates.
pub fn rule_files() -> Vec<String> {
    let folders = ["rules", "src/domain/rules/phases", "src/http/ui/templates"];
    folders.into_iter().flat_map(|folder| read_files(folder, "yaml")).collect()
}

/// The distinct string values in [`rule_files`].
pub fn rule_strings() -> BTreeSet<String> {
    let mut strings = BTreeSet::new();
    for document in rule_files().iter().flat_map(|text| documents(text).0) {
        let values = scalars(&document.root).into_iter().filter_map(Node::as_str);
        strings.extend(values.map(str::to_owned));
    }
    strings
}

/// The scalar values in a YAML tree.
pub fn scalars(node: &Node) -> Vec<&Node> {
    match &node.kind {
        YamlValue::Scalar(..) => vec![node],
        YamlValue::Seq(items) => items.iter().flat_map(scalars).collect(),
        YamlValue::Map(pairs) => pairs.iter().flat_map(|(_, value)| scalars(value)).collect(),
    }
}
