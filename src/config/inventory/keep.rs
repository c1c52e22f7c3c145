//! Reads the `keep` of backups: a number, or tiers.

use quorate_domain::{
    etcd::retention::KeepTiers,
    inventory::Backups,
    rules::{
        codes,
        keys::{Keys as _, keys},
        yaml::{
            Node, YamlValue,
            read::{DiagnosticSink, count},
        },
    },
};

/// The range of `keep` and of each of its tiers.
pub(super) const BACKUP_COUNT_RANGE: std::ops::RangeInclusive<u32> = 1..=1000;

keys! {
    pub(super) struct TierKeys {
        /// The number of hours whose first backup is kept.
        hourly: Option<u32> = optional(BACKUP_COUNT_RANGE);
        /// The number of days whose first backup is kept. Days are in UTC.
        daily: Option<u32> = optional(BACKUP_COUNT_RANGE);
        /// The number of weeks whose first backup is kept.
        weekly: Option<u32> = optional(BACKUP_COUNT_RANGE);
        /// The number of months whose first backup is kept.
        monthly: Option<u32> = optional(BACKUP_COUNT_RANGE);
    }
}

#[derive(Clone, Copy, Debug)]
pub(in crate::config) struct Keep {
    pub(super) count: usize,
    pub(super) tiers: Option<KeepTiers>,
}

impl Default for Keep {
    fn default() -> Self {
        Self { count: Backups::defaults_for_dir("").keep, tiers: None }
    }
}

pub(super) fn read(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Keep> {
    let YamlValue::Map(entries) = &node.kind else {
        let count = count(node, &BACKUP_COUNT_RANGE, sink)? as usize;
        return Some(Keep { count, tiers: None });
    };
    if entries.is_empty() {
        let help = "write a number, or tiers such as `{hourly: 24, daily: 7, weekly: 4}`";
        sink.add_help(&codes::MISSING_KEY, &node.span, "`keep` has no tier", help);
    }
    let keys = TierKeys::read(node, sink)?;
    let [hourly, daily, weekly, monthly] =
        [keys.hourly, keys.daily, keys.weekly, keys.monthly].map(|it| it.unwrap_or(0) as usize);
    Some(Keep { tiers: Some(KeepTiers { hourly, daily, weekly, monthly }), ..Keep::default() })
}
