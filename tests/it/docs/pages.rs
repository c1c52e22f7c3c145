//! Checks every code block and link in the Markdown pages.

mod commands;
mod yaml;

use std::{
    fs,
    path::{Path, PathBuf},
};

use regex::Regex;

use crate::harness::repo_path;

/// A fenced code block.
#[derive(Debug)]
struct DocCodeBlock {
    /// The block's location, as `FILE:LINE`.
    place: String,
    language: String,
    text: String,
    /// True if the block is sample output written by the `docs/generate` script, false if it is written by hand.
    is_sample: bool,
}

fn pages_below(folder: &Path) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (name, path) = (entry.file_name().into_string().unwrap(), entry.path());
        let is_skipped = name.starts_with('.') && name != ".github" || name == "target";
        if entry.file_type().unwrap().is_dir() && !is_skipped {
            pages.extend(pages_below(&path));
        } else if path.extension().is_some_and(|end| end == "md") {
            pages.push(path);
        }
    }
    pages
}

/// Splits a page into its code blocks and the remaining prose.
fn split_code_and_prose(page: &Path) -> (Vec<DocCodeBlock>, String) {
    let (whole, name) =
        (fs::read_to_string(page).unwrap(), page.strip_prefix(repo_path("")).unwrap());
    let (mut blocks, mut prose, mut open) =
        (Vec::new(), String::new(), None::<(DocCodeBlock, usize)>);
    for (number, line) in (1..).zip(whole.lines()) {
        let bare = line.trim_start();
        let fence = bare.strip_prefix("```").or_else(|| bare.strip_prefix("~~~"));
        match (fence, &mut open) {
            (Some(language), None) => {
                let place = format!("{}:{number}", name.display());
                let is_sample =
                    prose.lines().next_back().is_some_and(|line| line.starts_with("<!-- sample: "));
                let block = DocCodeBlock {
                    place,
                    language: language.into(),
                    text: String::new(),
                    is_sample,
                };
                open = Some((block, line.len() - bare.len()));
            }
            (Some(_), Some(_)) => blocks.extend(open.take().map(|(block, _)| block)),
            (None, Some((block, indent))) => {
                block.text.extend([line.get(*indent..).unwrap_or_default(), "\n"]);
            }
            (None, None) => prose.extend([line, "\n"]),
        }
    }
    assert!(open.is_none(), "never closed: {open:?}");
    (blocks, prose)
}

fn all_code_blocks() -> impl Iterator<Item = DocCodeBlock> {
    pages_below(&repo_path("")).into_iter().flat_map(|page| split_code_and_prose(&page).0)
}

/// Whether a file in the repository contains `text`.
fn repo_file_contains(file: &str, text: &str) -> bool {
    fs::read_to_string(repo_path(file)).is_ok_and(|whole| whole.contains(text))
}

#[track_caller]
fn assert_no_faults(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn no_code_block_is_unchecked() {
    let is_known = |block: &DocCodeBlock| match block.language.as_str() {
        "yaml" | "sh" | "mermaid" => true,
        "text" => block.is_sample,
        _ => false,
    };
    let told = |block: DocCodeBlock| {
        format!("{}: use `yaml` or `sh`, or make it a sample for docs/generate", block.place)
    };
    assert_no_faults(
        &all_code_blocks().filter(|block| !is_known(block)).map(told).collect::<Vec<_>>(),
    );
}

#[test]
fn links_between_pages_resolve() {
    let (link, mut faults) = (Regex::new(r"\]\(([^):#]*)(?:#([^)]*))?\)").unwrap(), Vec::new());
    for page in pages_below(&repo_path("")) {
        for found in link.captures_iter(&split_code_and_prose(&page).1) {
            let file =
                if found[1].is_empty() { page.clone() } else { page.with_file_name(&found[1]) };
            let has = |anchor: &str| {
                // GitHub drops punctuation from a heading's anchor.
                let heads = split_code_and_prose(&file)
                    .1
                    .to_lowercase()
                    .replace(' ', "-")
                    .replace(['.', ',', '\''], "");
                heads.lines().any(|line| {
                    line.starts_with('#') && line.trim_start_matches(['#', '-']) == anchor
                })
            };
            if !file.exists() || found.get(2).is_some_and(|anchor| !has(anchor.as_str())) {
                faults.push(format!("{}: {}", page.display(), &found[0]));
            }
        }
    }
    assert_no_faults(&faults);
}

#[test]
fn links_in_workflows_resolve() {
    let link = Regex::new(r"/blob/\$\{\{ [^}]* \}\}/([^)#]*)").unwrap();
    let workflows = fs::read_dir(repo_path(".github/workflows")).unwrap();
    let text: String =
        workflows.map(|it| fs::read_to_string(it.unwrap().path()).unwrap()).collect();
    let files: Vec<_> = link.captures_iter(&text).map(|found| found[1].to_owned()).collect();
    assert!(!files.is_empty() && files.iter().all(|file| repo_path(file).exists()), "{files:?}");
}
