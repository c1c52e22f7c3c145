//! `replicas`: each server process, then the checks of their health.

use super::{TextPage, Tone, doctor};
use quorate_explain::{ReplicaView, ReplicasView};

pub(in crate::cli) fn render_replicas(view: &ReplicasView) -> String {
    if view.findings.is_empty() {
        return "This server uses the embedded store, so it has no replicas.\n".into();
    }
    let row = |replica: &ReplicaView| {
        let role =
            replica.shard.as_ref().map_or("standby".into(), |shard| format!("leads {shard}"));
        vec![replica.address.clone(), role, replica.version.clone(), replica.configuration.clone()]
    };
    let (mut page, rows) = (TextPage::new(), view.replicas.iter().map(row).collect::<Vec<_>>());
    page.table(&["REPLICA", "ROLE", "VERSION", "CONFIGURATION"], &rows, |_| Tone::Plain);
    page.text.push('\n');
    doctor::write_findings(&mut page, &view.findings, &[]);
    page.text
}
