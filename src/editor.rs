//! Connects the web UI's playbook editor to the checker, the scenario player and the backtest.
//!
//! This is the server's only use of the `trial` module. Scenarios run on a simulated cluster and a separate store.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use crate::{
    config::{Config, builtin::document_kinds_and_names, draft::RuleFiles},
    trial::{Backtest, ScenarioResult, configured_cluster, run_scenario_until},
};
use quorate_domain::{
    base::time::format_duration,
    inventory::Cluster,
    rules::{
        Rules, action::Catalogue, diagnostic::Severity, playbook::model::Playbook,
        scenario::Scenario,
    },
};
use quorate_engine::format_error_chain;
use quorate_explain::draft::{
    BacktestView, ChangedDecision, DRAFT_NAME, Draft, DraftCheckView, ScenarioView,
};
use quorate_http::{editor::RuleTools, error::Refusal};
use quorate_store::{Store, StreamName};

/// Journal entries that a backtest reads at a time, so that it does not delay commits.
const BACKTEST_BATCH: u16 = 512;

/// The editor's tools for one version of the loaded rules.
#[derive(Debug)]
pub(crate) struct RuleEditor {
    files: RuleFiles,
    texts: OnceLock<BTreeMap<String, String>>,
    /// The file of each document, by its kind and name.
    origins: OnceLock<BTreeMap<(String, String), String>>,
    loaded: Arc<Rules>,
    clusters: Vec<Arc<Cluster>>,
    catalogue: Catalogue,
    store: Arc<dyn Store>,
}

impl RuleEditor {
    /// Reads the rule files. No later call opens any.
    pub(crate) fn open(
        config: &Config,
        loaded: Arc<Rules>,
        catalogue: Catalogue,
        store: Arc<dyn Store>,
    ) -> Self {
        Self {
            files: RuleFiles::read(config),
            texts: OnceLock::new(),
            origins: OnceLock::new(),
            loaded,
            clusters: config.clusters.clone(),
            catalogue,
            store,
        }
    }

    fn valid_rules(&self, draft: &Draft) -> Result<Rules, Refusal> {
        let (rules, found) = self.files.load_with_draft(draft, &self.catalogue);
        match found.iter().find(|one| one.severity == Severity::Error) {
            Some(error) => Err(Refusal::unusable(format!("Fix the errors first: {error}"))),
            None => Ok(rules),
        }
    }

    fn is_changed(&self, playbook: &Playbook) -> bool {
        self.loaded
            .playbooks
            .get(&playbook.name)
            .is_none_or(|loaded| loaded.digest != playbook.digest)
    }

    /// Whether the draft can influence a scenario's response or one of its playbooks.
    fn draft_affects_scenario(
        &self,
        defined: &DraftDocuments,
        scenario: &Scenario,
        rules: &Rules,
    ) -> bool {
        let ladder =
            rules.responses.get(&scenario.response).into_iter().flat_map(|one| &one.ladder);
        let mut playbooks = ladder.filter_map(|rung| rules.playbooks.get(&rung.playbook));
        scenario.file == DRAFT_NAME
            || defined.has_kind("Hook")
            || defined.has_kind("Override")
            || defined.has("Response", scenario.response.as_str())
            || playbooks.any(|playbook| {
                let mut names = playbook.summary.called.keys().chain([&playbook.name]);
                self.is_changed(playbook)
                    || names.any(|name| defined.has("Playbook", name.as_str()))
            })
    }
}

/// The kind and name of each document of a draft.
struct DraftDocuments(Vec<(String, String)>);

impl DraftDocuments {
    fn has(&self, kind: &str, name: &str) -> bool {
        self.0.iter().any(|head| head.0 == kind && head.1 == name)
    }

    fn has_kind(&self, kind: &str) -> bool {
        self.0.iter().any(|head| head.0 == kind)
    }
}

impl RuleTools for RuleEditor {
    fn files(&self) -> &BTreeMap<String, String> {
        self.texts.get_or_init(|| self.files.all_files().into_iter().collect())
    }

    fn file_of(&self, kind: &str, name: &str) -> Option<&str> {
        let origins = self.origins.get_or_init(|| {
            let mut files: Vec<_> = self.files().iter().collect();
            // A user's document replaces the built-in one of its name.
            files.sort_by_key(|(file, _)| !file.starts_with("<built-in>"));
            let documents = files.into_iter().flat_map(|(file, text)| {
                document_kinds_and_names(text).into_iter().map(|key| (key, file.clone()))
            });
            documents.collect()
        });
        origins.get(&(kind.to_owned(), name.to_owned())).map(String::as_str)
    }

    fn check(&self, draft: &Draft) -> DraftCheckView {
        let (rules, found) = self.files.load_with_draft(draft, &self.catalogue);
        let defined = DraftDocuments(document_kinds_and_names(&draft.text));
        let shown = rules.playbooks.values().map(|playbook| &**playbook).filter(|playbook| {
            defined.has("Playbook", playbook.name.as_str())
                || (defined.has_kind("Hook") && self.is_changed(playbook))
        });
        let original = draft.file.as_ref().and_then(|name| self.files().get(name));
        DraftCheckView::new(draft, original.map_or("", String::as_str), found, shown)
            .replacing(self.files.replaced_builtins(&defined.0))
    }

    fn run_scenarios(
        &self,
        draft: &Draft,
        deadline: Instant,
    ) -> Result<Vec<ScenarioView>, Refusal> {
        let (rules, defined) = (
            Arc::new(self.valid_rules(draft)?),
            DraftDocuments(document_kinds_and_names(&draft.text)),
        );
        let affected = rules
            .scenarios
            .iter()
            .filter(|scenario| self.draft_affects_scenario(&defined, scenario, &rules));
        affected
            .map(|scenario| {
                let entry = configured_cluster(scenario, &self.clusters);
                let played = run_scenario_until(scenario, entry, &rules, deadline)
                    .map_err(|error| unavailable(&error))?;
                Ok(scenario_view(scenario, played.as_ref()))
            })
            .collect()
    }

    fn backtest(&self, draft: &Draft, deadline: Instant) -> Result<BacktestView, Refusal> {
        let rules = self.valid_rules(draft)?;
        let mut backtest = Backtest::new(&rules);
        let read = tokio::time::timeout_at(
            deadline.into(),
            replay_into_backtest(self.store.as_ref(), &mut backtest),
        );
        tokio::runtime::Handle::current().block_on(read).map_err(|_| {
            Refusal::Unavailable(
                "The backtest timed out. Use `quorate backtest` for a large journal.".into(),
            )
        })??;
        let changed = backtest.otherwise.into_iter().map(|one| ChangedDecision {
            incident: one.incident.to_string(),
            subject: format!("{} {}", one.subject.response, one.subject),
            recorded: one.then,
            draft: one.now,
        });
        Ok(BacktestView {
            incidents: backtest.incidents,
            decisions: backtest.asked,
            changed: changed.collect(),
        })
    }
}

async fn replay_into_backtest(
    store: &dyn Store,
    backtest: &mut Backtest<'_>,
) -> Result<(), Refusal> {
    let streams = store.streams().await.map_err(|error| unavailable(&error))?;
    for head in streams.iter().filter(|head| matches!(head.stream, StreamName::Cluster(_))) {
        for start in (0..head.n).step_by(BACKTEST_BATCH.into()) {
            let positions = (start..head.n).take(BACKTEST_BATCH.into()).collect();
            for entry in
                store.read_at(&head.stream, positions).await.map_err(|error| unavailable(&error))?
            {
                backtest.process_entry(&entry).map_err(|error| unavailable(&error))?;
            }
        }
    }
    Ok(())
}

fn unavailable(error: &dyn std::error::Error) -> Refusal {
    Refusal::Unavailable(format_error_chain(error))
}

fn scenario_view(scenario: &Scenario, played: Option<&ScenarioResult>) -> ScenarioView {
    let failures = played.iter().flat_map(|played| &played.misses).map(|miss| {
        format!(
            "{}:{}: {}\nexpected: {}\nactual:   {}",
            scenario.file, miss.line, miss.when, miss.expected, miss.got
        )
    });
    let timeline = played.iter().flat_map(|played| &played.story).map(|(at, line)| {
        format!(
            "{} {}: {}",
            format_duration(Duration::from_secs(at.as_secs())),
            line.about,
            line.text
        )
    });
    ScenarioView {
        name: scenario.name.clone(),
        result: match played {
            Some(played) if played.misses.is_empty() => "passed",
            Some(_) => "failed",
            None => "timed_out",
        },
        failures: failures.collect(),
        timeline: timeline.collect(),
    }
}
