//! Simulates thousands of cluster-hours, and checks that the invariants detect deliberate bugs.

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use super::{Fault, InjectedEngineBug, Report, Script, run_simulation, shrink};
use quorate_domain::rules::{self, Rules};
use quorate_targets::dispatch::catalogue::catalogue;

/// The most simulations spent on shrinking a failing script.
const SHRINK_RUNS_MAX: u32 = 150;

/// The rules as they are shipped.
fn shipped_rules() -> Arc<Rules> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../rules");
    let folders = ["responses", "playbooks"].map(|folder| root.join(folder));
    let files = folders.iter().flat_map(|folder| fs::read_dir(folder).unwrap());
    let files: Vec<(String, String)> = files
        .map(|entry| entry.unwrap().path())
        .map(|path| (path.display().to_string(), fs::read_to_string(path).unwrap()))
        .collect();
    let (loaded, found) = rules::load(&files, &catalogue());
    assert!(!rules::has_errors(&found), "{found:#?}");
    Arc::new(loaded)
}

/// Runs a script, and treats a panic as a violated invariant.
fn run_catching_panics(
    script: &Script,
    rules: &Arc<Rules>,
    sabotage: InjectedEngineBug,
) -> Result<Report, String> {
    let life = catch_unwind(AssertUnwindSafe(|| run_simulation(script, rules, sabotage)));
    life.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("seed {}: a panic: {}", script.seed, text.unwrap_or_default()))
    })
}

/// The seeds 1 to `fixed`, followed by `fresh` seeds derived from the test run's seed.
fn seeds(fixed: u64, fresh: u64) -> Vec<u64> {
    let first = 1_000_000 + crate::test_seed::seed();
    println!("seeds 1 to {fixed}, and {fresh} from {first} on");
    (1..=fixed).chain(first..first + fresh).collect()
}

/// The directory of scripts that once failed. It is created at the first failure.
fn regressions_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("lives/regressions")
}

/// Shrinks a failing script and saves it in `folder`.
fn shrink_and_save(
    script: &Script,
    rules: &Arc<Rules>,
    sabotage: InjectedEngineBug,
    folder: &Path,
) -> PathBuf {
    let small = shrink(script.clone(), SHRINK_RUNS_MAX, |less| {
        run_catching_panics(less, rules, sabotage).is_err()
    });
    let file = folder.join(format!("{}-of-{}.json", small.seed, small.clusters.len()));
    fs::create_dir_all(folder).unwrap();
    fs::write(&file, serde_json::to_string(&small).unwrap() + "\n").unwrap();
    file
}

/// Loads the scripts that were saved in `folder`.
fn load_saved_scripts(folder: &Path) -> Vec<Script> {
    let files = fs::read_dir(folder).into_iter().flatten();
    let texts = files.map(|file| fs::read(file.unwrap().path()).unwrap());
    texts.map(|text| serde_json::from_slice(&text).unwrap()).collect()
}

/// Runs all scripts on two threads. A failing script is shrunk and saved.
fn run_all_scripts(scripts: &[Script]) -> Report {
    let (rules, next) = (shipped_rules(), AtomicUsize::new(0));
    let total = Mutex::new(Report::default());
    let worker = || {
        while let Some(script) = scripts.get(next.fetch_add(1, Ordering::Relaxed)) {
            match run_catching_panics(script, &rules, InjectedEngineBug::None) {
                Ok(report) => total.lock().unwrap().add(&report),
                Err(broken) => {
                    let file = shrink_and_save(
                        script,
                        &rules,
                        InjectedEngineBug::None,
                        &regressions_dir(),
                    );
                    let small = fs::read_to_string(&file).unwrap();
                    panic!(
                        "{broken}\nmade smaller and kept as {}; commit it:\n{small}",
                        file.display()
                    );
                }
            }
        }
    };
    thread::scope(|scope| (0..2).map(|_| scope.spawn(worker)).for_each(drop));
    let report = total.into_inner().unwrap();
    println!("{report:#?}");
    report
}

/// At least 95 of 100 permanently lost majorities are rebuilt, despite faults in quorate itself. Covers requirements A1, E1 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn lost_majorities_are_recovered() {
    let scripts: Vec<Script> =
        seeds(50, 5).into_iter().map(|seed| Script::with_majority_losses(seed, 2)).collect();
    let report = run_all_scripts(&scripts);
    assert!(report.losses >= 100, "{report:#?}");
    assert!(report.recovered.min(report.rebuilt) * 100 >= report.losses * 95, "{report:#?}");
}

/// No sequence of faults violates an invariant or leaves work stuck. Only cluster-hours with a fault count towards the
/// minimum, and every kind of fault must occur.
#[test]
#[ignore = "tier: full"]
fn random_faults_keep_invariants() {
    let mut scripts = load_saved_scripts(&regressions_dir());
    scripts.extend(seeds(110, 4).into_iter().map(|seed| Script::with_random_faults(seed, 2, 24)));
    let report = run_all_scripts(&scripts);
    assert!(report.hours >= 5_000, "{report:#?}");
    let never: Vec<_> = Fault::ALL.iter().filter(|one| !report.faults.contains_key(one)).collect();
    assert!(never.is_empty(), "never struck: {never:?}");
}

/// Runs a few scripts with lost majorities and with random faults, short enough for CI. No invariant may be violated,
/// and at least one rebuild and one kill of quorate must occur.
#[test]
#[ignore = "tier: ci"]
fn short_simulation_keeps_invariants() {
    let scripts =
        |seed| [Script::with_majority_losses(seed, 2), Script::with_random_faults(seed, 2, 12)];
    let report = run_all_scripts(&seeds(2, 1).into_iter().flat_map(scripts).collect::<Vec<_>>());
    assert!(report.rebuilt > 0 && report.kills > 0, "{report:#?}");
}

/// 24 clusters on one server lose their majority within an hour, and every kill or suspend affects all of them. They
/// are rebuilt as reliably as a single cluster. Covers requirements A1, E1 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn simultaneous_losses_are_recovered() {
    let scripts: Vec<Script> =
        seeds(2, 1).into_iter().map(|seed| Script::with_majority_losses(seed, 24)).collect();
    let report = run_all_scripts(&scripts);
    // The two fixed seeds alone kill quorate more than 24 times, so this holds even if the random seed adds no kills.
    assert!(report.losses >= 72 && report.kills > 24, "{report:#?}");
    assert!(report.recovered.min(report.rebuilt) * 100 >= report.losses * 95, "{report:#?}");
}

/// Each deliberate engine bug is detected within the first few simulations.
#[test]
#[ignore = "tier: full"]
fn invariants_detect_planted_bugs() {
    let rules = shipped_rules();
    let planted = [
        InjectedEngineBug::NeverActs,
        InjectedEngineBug::ActsBeforeCommit,
        InjectedEngineBug::ForgetsRecords,
        InjectedEngineBug::ForgetsAlerts,
    ];
    for sabotage in planted {
        let scripts = (1..=12).map(|seed| Script::with_majority_losses(seed, 2));
        let mut lives = scripts.map(|script| run_catching_panics(&script, &rules, sabotage));
        let found = lives.find_map(Result::err);
        assert!(found.is_some(), "{sabotage:?} was not noticed");
    }
}

/// Shrinking keeps the event that causes the failure, and little else.
#[test]
fn failing_script_is_shrunk() {
    use super::script::ScriptEvent;
    let script = Script::with_random_faults(7, 12, 24);
    let is_a_kill = |what: &ScriptEvent| matches!(what, ScriptEvent::Kill(_));
    let count =
        |script: &Script| script.events.iter().filter(|event| is_a_kill(&event.what)).count();
    assert!(count(&script) > 1 && script.events.len() > 20);
    let small = shrink(script, 10_000, |less| count(less) > 0);
    assert_eq!((count(&small), small.events.len()), (1, 1));
    assert!(small.calm_from.as_secs() < 12 * 3600, "{:?}", small.calm_from);
}

#[test]
#[ignore = "tier: full"]
fn saved_script_fails_until_fixed() {
    let (rules, folder) = (shipped_rules(), tempfile::tempdir().unwrap());
    shrink_and_save(
        &Script::with_majority_losses(1, 1),
        &rules,
        InjectedEngineBug::NeverActs,
        folder.path(),
    );
    let [script] = load_saved_scripts(folder.path()).try_into().unwrap();
    assert_eq!(script.events.len(), 1);
    assert!(run_catching_panics(&script, &rules, InjectedEngineBug::NeverActs).is_err());
    run_catching_panics(&script, &rules, InjectedEngineBug::None).unwrap();
}
