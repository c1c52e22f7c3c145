//! `quorate notify --test`: sends a message through each channel of a configuration, without a server.

use std::path::Path;

use super::{
    CliError,
    local::{block_on, require_valid_config},
    out::{CliOutput, format_table},
};
use crate::{app::notify_settings, config};
use quorate_domain::rules::diagnostic::Severity;
use quorate_targets::dispatch::catalogue::catalogue;

pub(super) fn send_test(file: &Path, out: &mut CliOutput) -> Result<(), CliError> {
    let mut opened = config::open(Some(file), Path::new("."), &catalogue());
    opened.checked.found.retain(|one| one.severity == Severity::Error); // `check` shows the warnings
    let (config, _) = require_valid_config(opened)?;
    block_on(async {
        let results = quorate_notify::send_test(&notify_settings(&config), &config.clusters).await;
        if results.is_empty() {
            return Err(CliError::No(
                "No notification channel is configured. Add one under `notify`.".into(),
            ));
        }
        let rows = results.iter().map(|(channel, result)| {
            vec![
                channel.clone(),
                result.as_ref().map_or_else(|why| format!("failed: {why}"), |()| "accepted".into()),
            ]
        });
        out.text(format_table(&["CHANNEL", "RESULT"], &rows.collect::<Vec<_>>()));
        if results.iter().all(|(_, result)| result.is_ok()) {
            Ok(())
        } else {
            Err(CliError::No(String::new()))
        }
    })
}
