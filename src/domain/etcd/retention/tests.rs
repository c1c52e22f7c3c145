//! Examples of the retention rule, and its properties over random sequences of events.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const HOUR: Duration = Duration::from_hours(1);

fn at(minute: u32) -> Time {
    Time(i64::from(minute) * 60_000)
}

fn run(minute: u32) -> RunId {
    RunId(uuid::Uuid::from_u128((u128::from(minute) * 60_000) << 80))
}

fn intact(minute: u32, revision: i64) -> StoredBackup {
    StoredBackup {
        run: run(minute),
        bytes: 10,
        state: BackupState::Intact { at: at(minute), revision },
    }
}

fn same_revision<const N: usize>(minutes: [u32; N]) -> [StoredBackup; N] {
    minutes.map(|minute| intact(minute, 100))
}

fn rule(minute: u32, keep: usize) -> Retention {
    Retention {
        run: run(minute),
        now: at(minute),
        keep,
        tiers: None,
        max_age: None,
        interval: None,
        rebuilds: Vec::new(),
        pins: Vec::new(),
    }
}

#[test]
fn only_intact_older_backups_count() {
    let mut backups = same_revision([9, 8, 7, 5, 3, 1]);
    backups[2].state = BackupState::Damaged;
    assert_eq!(rule(8, 1).expired(&backups), [7, 5, 3, 1].map(run));
    assert_eq!(rule(8, 2).expired(&backups), [3, 1].map(run));
    let max_age = Some(Duration::from_mins(5));
    assert_eq!(Retention { max_age, ..rule(8, 9) }.expired(&backups), [run(1)]);
    assert_eq!(Retention { rebuilds: vec![run(4)], ..rule(8, 2) }.expired(&backups), [run(1)]);
    backups[1] = intact(8, 1);
    assert_eq!(Retention { max_age, ..rule(8, 2) }.expired(&backups), []);
}

#[test]
fn fall_in_revision_outlasts_higher_revisions() {
    let backups = [intact(5, 1025), intact(4, 1000), intact(3, 1), intact(2, 21), intact(1, 20)];
    assert_eq!(rule(5, 1).expired(&backups), [4, 1].map(run));
}

#[test]
fn replaced_state_is_pinned_with_its_predecessor() {
    let backups = same_revision([9, 7, 5, 3, 1]);
    let rule = Retention { rebuilds: vec![run(5)], ..rule(9, 1) };
    assert_eq!(rule.expired(&backups), [7, 1].map(run));
    let reasons =
        [(3, PinReason::BeforeRebuild), (5, PinReason::ReplacedState), (9, PinReason::Newest)];
    assert_eq!(rule.pinned(&backups), reasons.map(|(minute, why)| (run(minute), why)).into());
}

/// Takes a backup at each of these minutes, and applies the tiers after each.
fn keep_with_tiers(tiers: KeepTiers, minutes: impl Iterator<Item = u32>) -> Vec<StoredBackup> {
    let mut backups = Vec::new();
    for minute in minutes {
        backups.insert(0, intact(minute, 100));
        let expired = Retention { tiers: Some(tiers), ..rule(minute, 7) }.expired(&backups);
        backups.retain(|backup| !expired.contains(&backup.run));
    }
    backups
}

#[test]
fn tiers_keep_the_first_of_each_period() {
    const DAY: u32 = 24 * 60;
    let tiers = KeepTiers { hourly: 24, daily: 7, weekly: 4, monthly: 2 };
    // The last backup is on Tuesday, 10 February 1970, at 05:10.
    let backups = keep_with_tiers(tiers, (0..=40 * 24 + 5).map(|hour| hour * 60 + 10));
    let hours = (39 * 24 + 6..=40 * 24 + 5).rev().map(|hour| hour * 60 + 10);
    let days = [39, 38, 37, 36, 35, 34, 32, 31, 25, 18, 0].map(|day| day * DAY + 10);
    let kept: Vec<_> = backups.iter().map(|backup| backup.run).collect();
    assert_eq!(kept, hours.chain(days).map(run).collect::<Vec<_>>());

    let rule = Retention { tiers: Some(tiers), ..rule(40 * DAY + 310, 7) };
    let freed = rule.to_free(&backups, 10 * 33).unwrap();
    assert_eq!((freed[0], freed[32]), (run(39 * DAY + 370), run(10)), "the finest tier goes first");
}

/// The tiers of `init` and the presets take over from seven daily backups, on any day of the week. The disk needs space
/// for four: the two weekly ones, the newest, and the one that is being taken.
#[test]
fn shipped_tiers_cover_the_period_of_daily_backups() {
    const DAY: u32 = 24 * 60;
    let tiers = Some(KeepTiers { hourly: 6, daily: 7, weekly: 2, monthly: 0 });
    for (slots, upgrade) in [4, 7, 99].into_iter().flat_map(|it| (7..14).map(move |day| (it, day)))
    {
        let upgrade = upgrade * DAY + 900;
        let mut backups: Vec<_> = (0..slots.min(7)).map(|n| intact(upgrade - n * DAY, 1)).collect();
        let period = at(upgrade).since(run_start(backups.last().unwrap().run));
        for minute in (1..21 * 24).map(|hour| upgrade + hour * 60) {
            let rule = Retention { tiers, ..rule(minute, 7) };
            let is_full = backups.len() == slots as usize;
            let freed = rule.to_free(&backups, if is_full { 10 } else { 0 }).unwrap();
            backups.retain(|backup| !freed.contains(&backup.run));
            backups.insert(0, intact(minute, 1));
            let expired = rule.expired(&backups);
            backups.retain(|backup| !expired.contains(&backup.run));
            let covered = at(minute).since(run_start(backups.last().unwrap().run));
            assert!(covered >= period && backups.len() <= 14, "{slots} {minute}: {backups:?}");
        }
    }
}

#[test]
fn tiers_outlast_a_burst_of_manual_backups() {
    let tiers = KeepTiers { hourly: 3, ..KeepTiers::default() };
    let backups = keep_with_tiers(tiers, [0, 60, 120].into_iter().chain(121..130));
    assert_eq!(backups, same_revision([129, 128, 127, 120, 60, 0]));
}

#[test]
fn unreadable_backups_never_expire() {
    for (is_transient, expired) in [(false, vec![run(4), run(1)]), (true, vec![run(1)])] {
        let mut backups = same_revision([5, 4, 3, 2, 1]);
        backups[2].state = BackupState::Unreadable { is_transient };
        assert_eq!(rule(5, 1).expired(&backups), expired);
    }
}

#[test]
fn pin_outlasts_count_age_and_full_disk() {
    let backups = same_revision([9, 7, 5, 3, 1]);
    let rule = Retention { pins: vec![at(3)], max_age: Some(Duration::ZERO), ..rule(9, 1) };
    assert_eq!(rule.expired(&backups), [7, 5, 1].map(run));
    assert_eq!(rule.to_free(&backups, 30), Some(vec![run(1), run(5), run(7)]));
    assert_eq!(rule.to_free(&backups, 31), None);
}

#[test]
fn extra_backups_are_freed_first() {
    let backups = same_revision([122, 121, 120, 60, 0]);
    let rule = Retention { interval: Some(HOUR), ..rule(123, 7) };
    assert_eq!(rule.to_free(&backups, 0), Some(Vec::new()));
    assert_eq!(rule.to_free(&backups, 10), Some(vec![run(121)]));
    assert_eq!(rule.to_free(&backups, 11), Some(vec![run(121), run(0)]));
    assert_eq!(rule.to_free(&backups, 41), None, "the newest would have to go");
}

#[test]
fn scheduled_backups_alone_number_keep() {
    let rule = Retention { interval: Some(HOUR), ..rule(183, 3) };
    assert_eq!(rule.expired(&same_revision([183, 122, 61, 0])), [run(0)]);
}

/// A disk or a bucket.
#[derive(Default)]
struct Place {
    /// Newest first.
    backups: Vec<StoredBackup>,
    /// The last backup of each history that was ever stored here.
    last_of_history: BTreeMap<usize, RunId>,
}

impl Place {
    fn store(&mut self, backup: StoredBackup, history: usize, rule: &Retention) {
        self.backups.insert(0, backup);
        self.last_of_history.insert(history, backup.run);
        self.delete(&rule.expired(&self.backups));
    }

    fn delete(&mut self, runs: &[RunId]) {
        self.backups.retain(|backup| !runs.contains(&backup.run));
    }
}

/// How quorate learns that a history has ended.
#[derive(Clone, Copy, Debug)]
enum Ending {
    /// A probe raises a doubt.
    Doubt,
    Rebuild,
    /// The journal has no record, and only the lower revision of the next backup shows it.
    Unrecorded,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Wait(u32),
    Backup { is_uploaded: bool },
    RetryUpload,
    ResizeDatabase(u64),
    ResizeDisk(u64),
    EndHistory(Ending, i64),
    GiveUp(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let ending = prop_oneof![Just(Ending::Doubt), Just(Ending::Rebuild), Just(Ending::Unrecorded)];
    prop_oneof![
        3 => (1..600_u32).prop_map(Event::Wait),
        8 => any::<bool>().prop_map(|is_uploaded| Event::Backup { is_uploaded }),
        1 => Just(Event::RetryUpload),
        1 => (1..40_u64).prop_map(Event::ResizeDatabase),
        1 => (0..300_u64).prop_map(Event::ResizeDisk),
        2 => (ending, 1000..3000_i64).prop_map(|(how, revision)| Event::EndHistory(how, revision)),
        1 => (0..6_usize).prop_map(Event::GiveUp),
    ]
}

/// A cluster with a disk and a bucket, which follows the order of the backup playbook.
#[derive(Default)]
struct World {
    minute: u32,
    revision: i64,
    database: u64,
    capacity: u64,
    history: usize,
    pins: BTreeMap<usize, Time>,
    rebuilds: BTreeMap<usize, RunId>,
    given_up: BTreeSet<usize>,
    disk: Place,
    bucket: Place,
    pending_upload: Option<(StoredBackup, usize)>,
}

impl World {
    fn apply(&mut self, event: Event, settings: &Retention) {
        self.minute += 2;
        self.revision += 1;
        let rule = Retention {
            run: run(self.minute),
            now: at(self.minute),
            pins: self.pins.values().copied().collect(),
            rebuilds: self.rebuilds.values().copied().collect(),
            ..settings.clone()
        };
        match event {
            Event::Wait(minutes) => self.minute += minutes,
            Event::Backup { is_uploaded } => {
                self.back_up(&rule);
                if is_uploaded {
                    self.upload(rule);
                }
            }
            Event::RetryUpload => self.upload(rule),
            Event::ResizeDatabase(bytes) => self.database = bytes,
            Event::ResizeDisk(bytes) => self.capacity = bytes,
            Event::EndHistory(how, revision) => self.end_history(how, revision, settings),
            // Only a history whose end is recorded can be given up.
            Event::GiveUp(history) => {
                if self.pins.remove(&history).is_some() || self.rebuilds.remove(&history).is_some()
                {
                    self.given_up.insert(history);
                }
            }
        }
    }

    fn back_up(&mut self, rule: &Retention) {
        let used: u64 = self.disk.backups.iter().map(|backup| backup.bytes).sum();
        let lacking = (used + 2 * self.database).saturating_sub(self.capacity);
        let Some(chosen) = rule.to_free(&self.disk.backups, lacking) else { return };
        self.disk.delete(&chosen);
        let backup = StoredBackup { bytes: self.database, ..intact(self.minute, self.revision) };
        self.disk.store(backup, self.history, rule);
        self.pending_upload = Some((backup, self.history));
    }

    fn upload(&mut self, rule: Retention) {
        if let Some((backup, history)) = self.pending_upload.take() {
            self.bucket.store(backup, history, &Retention { run: backup.run, ..rule });
        }
    }

    fn end_history(&mut self, how: Ending, revision: i64, settings: &Retention) {
        let ended = self.history;
        (self.history, self.revision) = (ended + 1, revision);
        match how {
            Ending::Doubt => {
                self.pins.insert(ended, at(self.minute));
            }
            Ending::Rebuild => {
                self.rebuilds.insert(ended, run(self.minute));
            }
            // Nothing can protect a history unless the fall shows in a backup, so one follows at once.
            Ending::Unrecorded => {
                self.revision = -i64::from(self.minute) * 1000;
                let capacity = std::mem::replace(&mut self.capacity, u64::MAX);
                self.apply(Event::Backup { is_uploaded: true }, settings);
                self.capacity = capacity;
            }
        }
    }
}

proptest! {
    #[test]
    fn last_backup_of_each_history_survives(
        events in prop::collection::vec(event(), 1..100),
        keep in 1..5_usize,
        max_age in prop::option::of(Just(3 * HOUR)),
        interval in prop::option::of(Just(HOUR)),
    ) {
        let settings = Retention { max_age, interval, ..rule(0, keep) };
        let mut world = World { revision: 2000, database: 10, capacity: 100, ..World::default() };
        for event in events {
            world.apply(event, &settings);
            for place in [&world.disk, &world.bucket] {
                for (history, last) in &place.last_of_history {
                    let is_there = place.backups.iter().any(|backup| backup.run == *last);
                    prop_assert!(
                        is_there || world.given_up.contains(history),
                        "{event:?} deleted the last backup of history {history}"
                    );
                }
            }
        }
    }

    #[test]
    fn extra_runs_never_shorten_the_period(
        gaps in prop::collection::vec(prop_oneof![1..5_u32, 1..90_u32], 1..200),
        keep in 1..8_u32,
    ) {
        let (mut place, mut minute) = (Place::default(), 0);
        let first = gaps[0];
        for gap in gaps {
            minute += gap;
            let rule = Retention { interval: Some(HOUR), ..rule(minute, keep as usize) };
            place.store(intact(minute, minute.into()), 0, &rule);
            let covered = at(minute).since(run_start(place.backups.last().unwrap().run));
            prop_assert!(covered >= (HOUR * (keep - 1)).min(at(minute).since(at(first))));
            prop_assert!(place.backups.len() <= 2 * keep as usize);
        }
    }
}
