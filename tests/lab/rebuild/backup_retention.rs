//! Which backups stay through extra runs, failed uploads, full disks and the loss of the store.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use quorate::domain::{
    base::{id::RunId, time::Time},
    etcd::retention::run_start,
};
use serde_json::{Value, json};

use super::{
    bucket::{S3_SETTINGS_POINTER, run_until},
    server_backups::endpoints_setup,
};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcdBuilder, LabQuorate, LabS3Server, QuorateSetup,
        eventually, eventually_some,
    },
    steps::{
        CLUSTER, await_healthy_at_revision, await_member_at, await_revision, await_run,
        await_verdict, cli_stdout, runs,
    },
};

const BACKUP_DIR_POINTER: &str = "/clusters/0/etcd/backups/dir";
const SCHEDULE_POINTER: &str = "/clusters/0/schedule";
const MIB: u64 = 1 << 20;

fn kept_dir(backups: &Path) -> PathBuf {
    backups.join("kept").join(CLUSTER)
}

/// The runs whose backups are in a directory, oldest first.
fn backups_in(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let runs =
        files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".db")?.into()));
    runs.collect::<BTreeSet<String>>().into_iter().collect()
}

fn id_of(run: &Value) -> String {
    run["id"].as_str().unwrap().to_owned()
}

#[track_caller]
fn back_up(quorate: &LabQuorate) -> String {
    id_of(&run_until(quorate, &["etcd-backup"], "succeeded"))
}

/// The output of a command, without line breaks or repeated spaces.
#[track_caller]
fn one_line(quorate: &LabQuorate, args: &[&str]) -> String {
    quorate.cli(args).stdout.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn output_of(program: &str, args: &[&str], path: &Path) -> String {
    let output = Command::new(program).args(args).arg(path).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Mounts a disk with plenty of space in the test's own namespace.
fn mount_disk(dir: &Path) {
    fs::create_dir_all(dir).unwrap();
    output_of("mount", &["-ttmpfs", "-osize=2g,mode=700", "small"], dir);
}

/// Resizes a disk so that it has this much free space.
fn leave_free(dir: &Path, bytes: u64) {
    let used = output_of("df", &["-B1", "--output=used"], dir);
    let used: u64 = used.lines().nth(1).unwrap().trim().parse().unwrap();
    output_of("mount", &[&format!("-oremount,size={}", used + bytes)], dir);
}

fn size_of_backup(dir: &Path, run: &str) -> u64 {
    fs::metadata(dir.join(format!("{run}.db"))).unwrap().len()
}

#[test]
#[ignore = "tier: full"]
fn manual_backups_do_not_shorten_the_period() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let quorate = endpoints_setup(&etcd)
        .set(SCHEDULE_POINTER, json!({"etcd-backup": "20s"}))
        .set("/clusters/0/etcd/backups/keep", json!(2))
        .start();
    let dir = kept_dir(&quorate.path("backups"));
    eventually(GENEROUS_TIMEOUT, "two scheduled backups succeed", || {
        runs(&quorate).iter().filter(|run| run["state"] == "succeeded").count() >= 2
    });
    let manual = [(); 4].map(|()| back_up(&quorate));
    let left = backups_in(&dir);
    let start = |run: &str| run_start(RunId::parse(run).unwrap());
    assert!(start(&manual[3]).since(start(&left[0])) >= Duration::from_secs(20), "{left:?}");
    assert!(left.ends_with(&manual[2..]) && left.len() <= 4, "{left:?}");
}

#[test]
#[ignore = "tier: full"]
fn failed_upload_is_retried_without_a_snapshot() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(1).start());
    s3.deny(&["s3:PutObject"], "*");
    let mut quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .with_agents()
        .set(S3_SETTINGS_POINTER, s3.settings())
        .set(SCHEDULE_POINTER, json!({"etcd-backup": "2m"}))
        .start();
    let dir = kept_dir(&etcd.dir().join("backups")).join("m1");
    let first = id_of(&await_run(&quorate, &["failed"]));
    assert!(one_line(&quorate, &["clusters", CLUSTER]).contains("The newest backup was taken"));
    assert!(one_line(&quorate, &["why", CLUSTER]).contains("is not in the bucket"));
    quorate.kill9();
    s3.deny(&["s3:PutObjectAcl"], "*");
    quorate.start();
    eventually_some(2 * GENEROUS_TIMEOUT, "a retry succeeds", || {
        runs(&quorate).into_iter().find(|run| run["state"] == "succeeded")
    });
    assert_eq!(s3.keys(), ["db", "json"].map(|end| format!("etcd/{CLUSTER}/{first}.{end}")));
    assert_eq!(backups_in(&dir), [first]);
}

#[test]
#[ignore = "tier: full"]
fn server_prunes_just_enough_and_spares_the_journal() {
    let test = "rebuild::backup_retention::server_prunes_just_enough_and_spares_the_journal";
    HostNamespaces::run_test(1, test, |_| {
        let etcd = LabEtcdBuilder::with_members(1).start();
        let setup = endpoints_setup(&etcd);
        let disk = setup.dir().join("data");
        mount_disk(&disk);
        let quorate = setup.set(BACKUP_DIR_POINTER, json!(disk.join("backups"))).start();
        let dir = kept_dir(&disk.join("backups"));
        await_revision(&quorate, etcd.put_megabytes("m1", 8));
        let old = [(); 4].map(|()| back_up(&quorate));
        let size = size_of_backup(&dir, &old[3]);

        leave_free(&disk, 64 * MIB - 3 * size);
        let refused = run_until(&quorate, &["etcd-backup"], "failed");
        assert!(refused["failure"].to_string().contains("for the journal"), "{refused:#}");
        assert_eq!(backups_in(&dir), old, "backups were removed in vain");

        leave_free(&disk, 64 * MIB + size / 2);
        let new = back_up(&quorate);
        assert!(one_line(&quorate, &["runs", &new]).contains("Older backups removed: 1."));
        let mode = fs::metadata(dir.join(format!("{new}.db"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(backups_in(&dir), [&old[1..], &[new]].concat());
        output_of("umount", &["--lazy"], &disk);
    });
}

#[test]
#[ignore = "tier: full"]
fn survivor_is_saved_whenever_it_fits() {
    let test = "rebuild::backup_retention::survivor_is_saved_whenever_it_fits";
    HostNamespaces::run_test(1, test, |_| {
        let etcd = LabEtcdBuilder::with_members(3).start();
        let setup = endpoints_setup(&etcd);
        let disk = setup.dir().join("backups");
        mount_disk(&disk);
        let (quorate, dir) = (setup.start(), kept_dir(&disk));
        let revision = etcd.put_megabytes("m1", 8);
        await_member_at(&etcd, "m2", revision);
        await_healthy_at_revision(&quorate, revision);
        let only = back_up(&quorate);
        leave_free(&disk, size_of_backup(&dir, &only) * 3 / 2);
        run_until(&quorate, &["etcd-backup"], "failed");

        etcd.kill9("m1");
        etcd.kill9("m3");
        etcd.wait_leaderless("m2");
        let saved = run_until(&quorate, &["etcd-save-survivor", "--set", "member=m2"], "succeeded");
        assert_eq!(backups_in(&dir), [only, id_of(&saved)]);
        output_of("umount", &["--lazy"], &disk);
    });
}

#[test]
#[ignore = "tier: full"]
fn host_prunes_before_the_snapshot() {
    let test = "rebuild::backup_retention::host_prunes_before_the_snapshot";
    HostNamespaces::run_test(1, test, |_| {
        let etcd = LabEtcdBuilder::with_members(1).start();
        let disk = etcd.dir().join("backups");
        mount_disk(&disk);
        let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_agents().start();
        let dir = kept_dir(&disk).join("m1");
        await_revision(&quorate, etcd.put_megabytes("m1", 8));
        let old = [(); 3].map(|()| back_up(&quorate));
        let data = output_of("du", &["-sb"], &etcd.member("m1").data);
        let data: u64 = data.split('\t').next().unwrap().parse().unwrap();

        leave_free(&disk, 2 * data - size_of_backup(&dir, &old[0]) / 2);
        let new = back_up(&quorate);
        assert!(one_line(&quorate, &["runs", &new]).contains("Older backups removed: 1."));
        let mode = fs::metadata(dir.join(format!("{new}.db"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(backups_in(&dir), [&old[1..], &[new]].concat());

        leave_free(&disk, 3 * data + size_of_backup(&dir, &old[1]) / 2);
        let run = one_line(&quorate, &["runs", &back_up(&quorate)]);
        assert!(run.contains("for a repair. Older backups removed: 1."), "{run}");
        output_of("umount", &["--lazy"], &disk);
    });
}

#[test]
#[ignore = "tier: full"]
fn backups_return_after_the_store_is_moved_aside() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let setup = endpoints_setup(&etcd);
    let (store, aside) = (setup.dir().join("data"), setup.dir().join("data.broken"));
    let mut quorate = setup.set(BACKUP_DIR_POINTER, json!(store.join("backups"))).start();
    await_revision(&quorate, etcd.put_many("m1", "k", 5));
    let taken = [(); 3].map(|()| back_up(&quorate));
    quorate.sigterm();
    fs::rename(&store, &aside).unwrap();

    // The oldest now seems to be another server's.
    let (dir, moved) = (kept_dir(&store.join("backups")), kept_dir(&aside.join("backups")));
    let foreign = moved.join(format!("{}.json", taken[0]));
    fs::write(&foreign, fs::read_to_string(&foreign).unwrap().replace("/data/", "/other/"))
        .unwrap();
    quorate.start();
    eventually(GENEROUS_TIMEOUT, "the backups are back", || backups_in(&dir) == taken[1..]);
    assert_eq!(backups_in(&moved), taken);
    let file = format!("{}.db", taken[2]);
    let content = fs::read(moved.join(&file)).unwrap();
    fs::remove_dir_all(aside).unwrap();
    assert!(fs::read(dir.join(file)).unwrap().eq(&content), "the backup has changed");
}

#[test]
fn missing_backups_are_reported_and_a_pause_stops_none() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let mut quorate = endpoints_setup(&etcd).start();
    await_verdict(&quorate, "single");
    let doctor = one_line(&quorate, &["doctor", CLUSTER]);
    for warning in ["No backups are scheduled", "quorate has no record of a backup"] {
        assert!(doctor.contains(&format!("WARN backups {CLUSTER} {warning}")), "{doctor}");
    }
    assert!(one_line(&quorate, &["clusters", CLUSTER]).contains("no record of a backup"));

    cli_stdout(&quorate, &["pause", CLUSTER, "--reason", "without an end"]);
    quorate.sigterm();
    quorate.edit_config(|config| config["clusters"][0]["schedule"] = json!({"etcd-backup": "24h"}));
    quorate.start();
    await_run(&quorate, &["succeeded"]);
    for command in ["doctor", "clusters"] {
        let shown = one_line(&quorate, &[command, CLUSTER]);
        assert!(shown.contains("The newest backup was taken"), "{shown}");
        assert!(!shown.contains("WARN backups") && !shown.contains("no record of"), "{shown}");
    }
}

/// Copies of a first backup, dated back, stand for those of earlier days.
#[test]
#[ignore = "tier: full"]
fn tiers_keep_one_backup_of_each_day() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).with_agents();
    let quorate =
        setup.set("/clusters/0/etcd/backups/keep", json!({"hourly": 1, "daily": 3})).start();
    await_revision(&quorate, etcd.put_many("m1", "k", 5));
    let (first, dir) = (back_up(&quorate), kept_dir(&etcd.dir().join("backups")).join("m1"));
    let mut note: Value =
        serde_json::from_slice(&fs::read(dir.join(format!("{first}.json"))).unwrap()).unwrap();
    let today = run_start(RunId::parse(&first).unwrap()).0 / 86_400_000;
    let dated = [(3, 9), (2, 9), (2, 10), (1, 9), (1, 10)].map(|(days_ago, hour)| {
        let at = Time(((today - days_ago) * 24 + hour) * 3_600_000);
        let run = RunId(uuid::Uuid::from_u128(u128::try_from(at.0).unwrap() << 80)).to_string();
        (note["run"], note["at"]) = (json!(run), json!(at));
        fs::write(dir.join(format!("{run}.json")), note.to_string()).unwrap();
        fs::copy(dir.join(format!("{first}.db")), dir.join(format!("{run}.db"))).unwrap();
        run
    });
    let second = back_up(&quorate);
    let is_same_day = run_start(RunId::parse(&second).unwrap()).0 / 86_400_000 == today;
    let expected = [dated[1].clone(), dated[3].clone(), first, second];
    assert_eq!(backups_in(&dir), expected[usize::from(!is_same_day)..]);
}
