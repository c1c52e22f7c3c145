//! Checks that the data and the tools belong to the same minor version of etcd.
//!
//! Opening a data directory with another minor version changes it irreversibly. This check therefore comes before etcd
//! is started on a temporary copy of the data, and before any restore. For an unresponsive member that still has its
//! data, the last known version is used.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::{
    base::{id::MemberName, text},
    etcd::probe::{
        evidence::{DataState, LastKnownState, MemberEvidence, QuiescedMembers},
        observation::Observation,
    },
};

/// The tools on each member's host, for the hosts that reported them.
pub type Toolsets = BTreeMap<MemberName, Toolset>;

/// The tools that a repair starts on the members' data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Toolset {
    /// `etcd`, for scratch copies.
    pub etcd: Tool,
    /// `etcdutl`, for restores.
    pub etcdutl: Tool,
}

impl Toolset {
    /// Assigns this toolset to each of the members.
    pub fn assign_to_members<'m>(
        &self,
        members: impl IntoIterator<Item = &'m MemberName>,
    ) -> Toolsets {
        members.into_iter().map(|name| (name.clone(), self.clone())).collect()
    }

    /// Checks that the tools have the same minor version as `data_version`, the etcd version that wrote the data.
    /// `owner` names the data's owner in the error message.
    pub fn check_matches_version(&self, data_version: &str, owner: &str) -> Result<(), String> {
        let Some((major, minor)) = minor_of(data_version) else { return Ok(()) };
        check_rebuildable((major, minor))?;
        for (key, Tool { path, version }) in [("etcd", &self.etcd), ("etcdutl", &self.etcdutl)] {
            if version != MEMBER_IMAGE_VERSION && minor_of(version) != Some((major, minor)) {
                return Err(format!(
                    "etcd.tools.{key} ({}) is {version}, but etcd {major}.{minor} wrote the data of {owner}. A \
                     different minor version would change the data irreversibly. Install {key} {major}.{minor} on \
                     that host and set etcd.tools.{key} to its path.",
                    path.display()
                ));
            }
        }
        Ok(())
    }
}

/// An etcd binary on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tool {
    /// The path of the binary.
    pub path: PathBuf,
    /// The version that it reports, such as `3.5.16`.
    pub version: String,
}

/// The oldest minor version that a rebuild supports.
const OLDEST_SUPPORTED_MINOR: (u32, u32) = (3, 5);

/// Fails for a version of etcd that has no `etcdutl`.
pub fn check_rebuildable((major, minor): (u32, u32)) -> Result<(), String> {
    if (major, minor) >= OLDEST_SUPPORTED_MINOR {
        return Ok(());
    }
    Err(format!("Rebuilds need etcd 3.5 or later, but this is etcd {major}.{minor}. Upgrade etcd."))
}

/// The placeholder version of tools that come from the members' own container image. It matches every version.
pub const MEMBER_IMAGE_VERSION: &str = "that of the members";

/// Checks that the members with data share one known, supported minor version, and that the tools on their hosts match
/// it.
pub fn check_version_compatibility(
    probe: &Observation,
    quiesced: &QuiescedMembers,
    last_known: Option<&LastKnownState>,
    tools: Option<&Toolsets>,
) -> Result<(), String> {
    let mut members_by_minor: BTreeMap<(u32, u32), Vec<String>> = BTreeMap::new();
    let (mut unreported, mut with_data) = (Vec::new(), Vec::new());
    for (name, readings) in &probe.evidence.members {
        let reported = reported_version(quiesced.get(name).unwrap_or(readings));
        let has_data =
            probe.judgement.members.get(name).is_some_and(|m| m.data == Some(DataState::Present));
        let last_seen_version =
            last_known.and_then(|stored| stored.versions.get(name)).filter(|_| has_data);
        let version = reported.map(|version| (version, ""));
        match version.or(last_seen_version.map(|version| (version.as_str(), ", as last seen"))) {
            Some((version, note)) => {
                let minor = minor_of(version)
                    .ok_or_else(|| format!("{name} reports an invalid version: {version:?}."))?;
                let label = format!("{name} ({version}{note})");
                with_data.push((name, &readings.host, label.clone()));
                members_by_minor.entry(minor).or_default().push(label);
            }
            None if has_data => {
                unreported.push(name);
                with_data.push((
                    name,
                    &readings.host,
                    format!("{name} (version unknown, assumed to match the other members)"),
                ));
            }
            None => {}
        }
    }
    check_single_supported_minor(&members_by_minor, &unreported)?;
    let Some(((major, minor), tools)) = members_by_minor.keys().next().zip(tools) else {
        return Ok(());
    };
    with_data.into_iter().try_for_each(|(name, host, label)| {
        let Some(tools) = tools.get(name) else { return Ok(()) };
        tools
            .check_matches_version(&format!("{major}.{minor}"), &label)
            .map_err(|why| format!("{host}: {why}"))
    })
}

/// Warns of `joiners` whose host has an older etcd minor version than the survivor's. The rebuilt cluster would reject
/// them.
pub fn older_joiners_warning<'m>(
    tools: &Toolsets,
    survivor: &MemberName,
    joiners: impl Iterator<Item = &'m MemberName>,
) -> Option<String> {
    let survivor_minor = minor_of(&tools.get(survivor)?.etcd.version)?;
    let older = joiners.filter_map(|name| {
        let version = &tools.get(name)?.etcd.version;
        (minor_of(version)? < survivor_minor).then(|| format!("{name} ({version})"))
    });
    let (older, (major, minor)) = (older.collect::<Vec<_>>().join(", "), survivor_minor);
    (!older.is_empty()).then(|| {
        format!(
            "The rebuilt cluster will run etcd {major}.{minor} and reject older members, but etcd.tools.etcd is older \
             on the host of {older}. If the service there uses that binary, install {major}.{minor} first. Otherwise \
             the member cannot join and the run is parked."
        )
    })
}

/// The version that a member reports on its client port, or else on its peer port.
fn reported_version(readings: &MemberEvidence) -> Option<&str> {
    let version = readings.client.value().map(|status| &status.version);
    version.or_else(|| readings.peer.value().map(|peer| &peer.version)).map(String::as_str)
}

fn check_single_supported_minor(
    minors: &BTreeMap<(u32, u32), Vec<String>>,
    unreported: &[&MemberName],
) -> Result<(), String> {
    if minors.is_empty() && !unreported.is_empty() {
        return Err(format!(
            "The etcd version that wrote the data of {} is unknown. Start one such member once, so that its peer \
             port reports the version.",
            text::list(unreported)
        ));
    }
    if let Some(((major, minor), members)) =
        minors.iter().find(|(minor, _)| **minor < OLDEST_SUPPORTED_MINOR)
    {
        return Err(format!(
            "etcd {major}.{minor} runs on {}, but this repair needs 3.5 or newer.",
            text::list(members)
        ));
    }
    if minors.len() > 1 {
        let found = minors
            .iter()
            .map(|((major, minor), names)| format!("{major}.{minor} on {}", names.join(", ")));
        return Err(format!(
            "The members run different minor versions: {}. Finish the upgrade manually.",
            found.collect::<Vec<_>>().join(" and ")
        ));
    }
    Ok(())
}

/// An etcd bug that affects clusters created with `--force-new-cluster`.
#[derive(Debug)]
struct ForceNewClusterBug {
    /// The first fixed patch release of each affected minor version. Unlisted versions are not affected.
    fixed: &'static [((u32, u32), u32)],
    /// The bug's effect.
    harm: &'static str,
    /// The URL of the bug report.
    source: &'static str,
}

/// The known bugs. Minor versions below [`OLDEST_SUPPORTED_MINOR`] never got the fixes.
const FORCE_NEW_CLUSTER_BUGS: &[ForceNewClusterBug] = &[ForceNewClusterBug {
    fixed: &[((3, 5), 22), ((3, 6), 1)],
    harm: "may drop applied entries and reuse their indexes, so the member silently diverges from members that \
           join later",
    source: "https://github.com/etcd-io/etcd/issues/20055",
}];

/// Checks that `--force-new-cluster` is safe in this version of etcd.
pub fn check_force_new_cluster((major, minor, patch): (u32, u32, u32)) -> Result<(), String> {
    if (major, minor) < OLDEST_SUPPORTED_MINOR {
        return Err(format!(
            "this repair needs 3.5 or newer to use --force-new-cluster, but found etcd {major}.{minor}"
        ));
    }
    let is_affected_by = |bug: &&ForceNewClusterBug| {
        bug.fixed
            .iter()
            .any(|(fixed_minor, fixed)| *fixed_minor == (major, minor) && patch < *fixed)
    };
    FORCE_NEW_CLUSTER_BUGS.iter().find(is_affected_by).map_or(Ok(()), |ForceNewClusterBug { fixed, harm, source }| {
        let fixed = fixed.iter().map(|((major, minor), patch)| format!("{major}.{minor}.{patch}"));
        let fixed = fixed.collect::<Vec<_>>().join(" and ");
        Err(format!("with --force-new-cluster etcd {major}.{minor}.{patch} {harm} ({source}; fixed in {fixed})"))
    })
}

/// Whether two versions are valid, and differ at most in their patch release.
pub(crate) fn is_same_minor(one: &str, other: &str) -> bool {
    minor_of(one).is_some_and(|minor| minor_of(other) == Some(minor))
}

/// The major and minor number of a version: `(3, 5)` for `3.5.16`.
fn minor_of(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.trim_start_matches('v').split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::verdict::fixtures::{
        MemberReadingsBuilder, VerdictCase, empty_case, member_without_data, running_member,
        stopped_member,
    };

    fn toolsets_with_versions(etcd: &str, etcdutl: &str) -> Toolsets {
        let tool = |path: &str, version: &str| Tool { path: path.into(), version: version.into() };
        Toolset { etcd: tool("/opt/etcd", etcd), etcdutl: tool("/opt/etcdutl", etcdutl) }
            .assign_to_members(&["m1".into(), "m2".into(), "m3".into()])
    }

    /// Sets the versions that the members had when they were last healthy.
    fn with_last_known_versions(mut case: VerdictCase, versions: &[(&str, &str)]) -> VerdictCase {
        let row = case.observed.as_mut().unwrap();
        row.versions =
            versions.iter().map(|(name, version)| ((*name).into(), (*version).into())).collect();
        case
    }

    fn run_version_check(case: &VerdictCase, tools: Option<&Toolsets>) -> Result<(), String> {
        let (evidence, judgement) = (case.evidence.clone(), case.assess());
        let remembered = judgement.readings_to_retain(&evidence, &case.quiesced);
        let probe = Observation {
            evidence,
            retained_readings: remembered,
            judgement,
            survivor: None,
            loss: None,
            quarantined: Vec::new(),
        };
        check_version_compatibility(&probe, &case.quiesced, case.observed.as_ref(), tools)
    }

    #[track_caller]
    fn assert_version_refused(case: &VerdictCase, tools: Option<&Toolsets>, reported: &[&str]) {
        let why = run_version_check(case, tools).expect_err("it is refused");
        for reported in reported {
            assert!(why.contains(reported), "{reported}: {why}");
        }
    }

    fn lone_survivor_case(version: &str) -> VerdictCase {
        let lost = member_without_data(DataState::Missing);
        empty_case()
            .with_member("m1", running_member(100).with_version(version))
            .with_members(&["m2", "m3"], &lost)
    }

    fn uniform_members_case(readings: &MemberReadingsBuilder) -> VerdictCase {
        empty_case().with_members(&["m1", "m2", "m3"], readings)
    }

    /// Covers requirement E14 (tests/README.md).
    #[test]
    fn refuses_tools_of_another_minor() {
        let case = lone_survivor_case("3.5.16");
        assert_eq!(
            run_version_check(&case, Some(&toolsets_with_versions("3.5.30", "3.5.10"))),
            Ok(())
        );
        assert_eq!(run_version_check(&case, None), Ok(()), "not asked yet: another guard says so");
        let reported =
            ["etcd.tools.etcd ", "/opt/etcd)", "3.6.1", "3.5 wrote", "m1 (3.5.16)", "Install"];
        assert_version_refused(&case, Some(&toolsets_with_versions("3.6.1", "3.5.16")), &reported);
        let reported =
            ["etcd.tools.etcdutl", "/opt/etcdutl", "3.4.27", "m1 (3.5.16)", "Install etcdutl 3.5"];
        assert_version_refused(&case, Some(&toolsets_with_versions("3.5.16", "3.4.27")), &reported);
        assert_version_refused(
            &lone_survivor_case("3.10.0"),
            Some(&toolsets_with_versions("3.1.0", "3.1.0")),
            &["3.10 wrote"],
        );
    }

    /// Covers requirement E14 (tests/README.md).
    #[test]
    fn checks_tools_only_on_data_hosts() {
        let (mut all, mut other) =
            (toolsets_with_versions("3.5.16", "3.5.16"), toolsets_with_versions("3.6.1", "3.6.1"));
        let own = MemberName::from("m1");
        std::mem::swap(all.get_mut(&own).unwrap(), other.get_mut(&own).unwrap());
        assert_eq!(run_version_check(&lone_survivor_case("3.6.1"), Some(&all)), Ok(()));
        assert_version_refused(
            &lone_survivor_case("3.6.1"),
            Some(&other),
            &[": etcd.tools.etcd ", "is 3.5.16", "of m1"],
        );
        let unreported = with_last_known_versions(
            lone_survivor_case("3.6.1").with_member("m2", stopped_member()),
            &[],
        );
        assert_version_refused(&unreported, Some(&all), &["is 3.5.16", "of m2"]);
    }

    /// Covers requirement E14 (tests/README.md).
    #[test]
    fn warns_only_of_older_joiners() {
        let mut all = toolsets_with_versions("3.5.16", "3.5.16");
        all.get_mut("m1").unwrap().etcd.version = "3.6.1".into();
        all.get_mut("m2").unwrap().etcd.version = "3.6.0".into();
        let reported = older_joiners_warning(&all, &"m1".into(), all.keys()).unwrap();
        assert!(
            reported.contains("host of m3 (3.5.16). If") && reported.contains("install 3.6"),
            "{reported}"
        );
        assert_eq!(older_joiners_warning(&all, &"m3".into(), all.keys()), None);
    }

    /// Covers requirement E14 (tests/README.md).
    #[test]
    fn stopped_cluster_uses_stored_versions() {
        let seen = [("m1", "3.6.16"), ("m2", "3.6.16"), ("m3", "3.6.16")];
        let case = with_last_known_versions(uniform_members_case(&stopped_member()), &seen);
        assert_eq!(
            run_version_check(&case, Some(&toolsets_with_versions("3.6.1", "3.6.1"))),
            Ok(())
        );
        let reported = ["/opt/etcd", "3.5.16", "m1 (3.6.16, as last seen)"];
        assert_version_refused(&case, Some(&toolsets_with_versions("3.5.16", "3.6.1")), &reported);
        assert_version_refused(
            &uniform_members_case(&stopped_member()),
            None,
            &["etcd version that wrote", "m1, m2 and m3 is unknown", "Start one such member"],
        );
    }

    /// Covers requirement E14 (tests/README.md).
    #[test]
    fn ignores_versions_of_lost_members() {
        let seen = [("m1", "3.5.16"), ("m2", "3.6.1"), ("m3", "3.6.1")];
        let fits = toolsets_with_versions("3.5.16", "3.5.16");
        assert_eq!(
            run_version_check(
                &with_last_known_versions(lone_survivor_case("3.5.16"), &seen),
                Some(&fits)
            ),
            Ok(())
        );
        let case = with_last_known_versions(
            lone_survivor_case("3.5.16").with_member("m2", stopped_member()),
            &seen,
        );
        assert_version_refused(
            &case,
            Some(&fits),
            &["different minor versions", "m2 (3.6.1, as last seen)"],
        );
        assert_version_refused(&lone_survivor_case("3.4.23"), Some(&fits), &["3.4", "needs 3.5"]);
    }

    /// Covers requirement E14 (tests/README.md).
    #[test]
    fn force_refuses_buggy_etcd_versions() {
        for good in [(3, 5, 22), (3, 5, 30), (3, 6, 1), (3, 7, 0)] {
            assert_eq!(check_force_new_cluster(good), Ok(()), "{good:?}");
        }
        for (bad, reported) in [
            ((3, 5, 21), "fixed in 3.5.22 and 3.6.1"),
            ((3, 6, 0), "etcd-io/etcd/issues/20055"),
            ((3, 4, 40), "needs 3.5"),
        ] {
            let why = check_force_new_cluster(bad).unwrap_err();
            assert!(why.contains(reported), "{bad:?}: {why}");
        }
    }

    /// Covers requirements E14, E25 (tests/README.md).
    #[test]
    fn quiesced_member_keeps_its_version() {
        let case = uniform_members_case(&stopped_member())
            .with_quiesced_member("m1", running_member(100).with_version("3.6.1"));
        assert_version_refused(
            &case,
            Some(&toolsets_with_versions("3.5.16", "3.5.16")),
            &["m1 (3.6.1)"],
        );
        assert_eq!(
            run_version_check(&case, Some(&toolsets_with_versions("3.6.2", "3.6.2"))),
            Ok(())
        );
    }
}
