//! `quorate why`: finds what its argument names, and prints the page that explains it.

use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::{
    CliError,
    args::OutputArgs,
    ask::{ensure_all_shards_listed, expand_id, print_if_changed},
    client::BlockingApiClient,
    out::CliOutput,
    output,
};
use quorate_domain::base::text;
use quorate_explain::{ClusterView, WhySubject, WhyView};

/// The most clusters that are named if several have a node of the same name.
const CANDIDATES_MAX: &str = "5";

/// What the argument of `why` names.
enum Target {
    /// An incident, run, loss record or alert, by its full id.
    Record(String),
    /// A cluster, as the server describes it.
    Cluster(Json),
    /// A node of this cluster.
    Node(Json, String),
}

/// Explains an id, an alert, a node, or the most urgent problem of a cluster.
pub(super) fn run_why(
    asker: &BlockingApiClient,
    name: &str,
    shown: &OutputArgs,
    full: bool,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let target = find_target(asker, &expand_id(asker, name)?)?;
    let is_cluster = matches!(target, Target::Cluster(_));
    let id = match target {
        Target::Record(id) => id,
        Target::Cluster(json) => {
            let Some(id) = decode::<ClusterView>(json.clone())?.explained_by else {
                let page = |view| output::problems::render_cluster_problems(&view, full);
                return print_if_changed(json, shown, out, page).map(drop);
            };
            id
        }
        Target::Node(json, node) => {
            let cluster: ClusterView = decode(json.clone())?;

            let mut problems =
                cluster.problems.iter().filter(|problem| problem.is_about_node(&node));
            let open =
                cluster.run_details.iter().find(|run| run.subject.get("node") == Some(&node));
            let id = problems.find_map(|problem| problem.explained_by.clone());
            let Some(id) = id.or(open.map(|run| run.id.to_string())) else {
                let page = |view| output::problems::render_node_problems(&view, &node, full);
                return print_if_changed(json, shown, out, page).map(drop);
            };
            id
        }
    };
    let page = |view: WhyView| output::why::render_why(&view, is_cluster, full);
    print_if_changed(asker.get(&["why", &id], &[])?, shown, out, page).map(drop)
}

/// Tries a name as an id, a cluster, the beginning of an alert's fingerprint and a node, in this order.
fn find_target(asker: &BlockingApiClient, name: &str) -> Result<Target, CliError> {
    if WhySubject::parse(name).is_some() {
        return Ok(Target::Record(name.into()));
    }
    if let Some((cluster, node)) = name.split_once('/') {
        let json = asker.get(&["clusters", cluster], &[])?;
        if json["nodes"][node].is_null() {
            return Err(CliError::No(format!("quorate has not seen a node {node} in {cluster}.")));
        }
        return Ok(Target::Node(json, node.into()));
    }
    let no_cluster = match asker.get(&["clusters", name], &[]) {
        Err(CliError::No(message)) => message,
        cluster => return cluster.map(Target::Cluster),
    };
    if name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let alert = match asker.get(&["alerts", name], &[]) {
            Err(CliError::No(_)) => Json::Null,
            alert => alert?,
        };
        if let Some(print) =
            alert["fingerprint"].as_str().filter(|it| WhySubject::parse(it).is_some())
        {
            return Ok(Target::Record(print.into()));
        }
    }
    let page = asker.get(&["clusters"], &[("node", name), ("limit", CANDIDATES_MAX)])?;
    let items = page["items"].as_array().into_iter().flatten();
    match items.filter_map(|one| one["name"].as_str()).collect::<Vec<_>>()[..] {
        [] => {
            ensure_all_shards_listed(&page)?;
            Err(CliError::No(format!(
                "{} No node has that name either.",
                text::sentence(&no_cluster)
            )))
        }
        [cluster] => Ok(Target::Node(asker.get(&["clusters", cluster], &[])?, name.into())),
        ref several => Err(CliError::Usage(format!(
            "Several clusters have a node {name}, such as {}. Name one: quorate why {}/{name}",
            text::list(several),
            several[0]
        ))),
    }
}

fn decode<T: DeserializeOwned>(json: Json) -> Result<T, CliError> {
    serde_json::from_value(json).map_err(|error| {
        CliError::Unreachable(format!("unexpected response from the server: {error}"))
    })
}
