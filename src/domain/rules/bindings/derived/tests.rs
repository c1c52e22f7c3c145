//! Tests the derived fields on small sets of readings.

use serde_json::{Value as Json, json};

use super::*;

/// The variables with their derived fields. A `null` reading is unknown.
fn derive(variables: &Json) -> Json {
    let variables = Value::from_json(variables).unwrap();
    let entries = variables.as_map().unwrap().iter();
    let mut variables = entries.map(|(name, value)| (name.to_string(), value.clone())).collect();
    add_to(&mut variables);
    Value::map(variables).to_json()
}

/// The variable `etcd` with these voters and members. Only the host `up` is reachable.
fn etcd(voters: &Json, members: &Json) -> Json {
    let hosts = json!({"up": {"reachable": true}, "off": {"reachable": false}});
    derive(&json!({"etcd": {"voters": voters, "members": members}, "hosts": hosts}))["etcd"].take()
}

/// The names of the derived lists that contain the member `m`, in a cluster whose other member is a live voter.
fn lists_of(is_voter: bool, member: &Json) -> String {
    let voters = if is_voter { json!(["a", "m"]) } else { json!(["a"]) };
    let etcd = etcd(&voters, &json!({"a": {"alive": true}, "m": member}));
    let names = ETCD.iter().map(|field| field.name).filter(|name| *name != "operational");
    let names = names.filter(|name| etcd[name].as_array().unwrap().contains(&json!("m")));
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn voters_are_classified() {
    for (member, expected) in [
        (
            json!({"alive": true, "follows": true, "leader": true}),
            "leaders following alive not_lost",
        ),
        (json!({"alive": true, "follows": false}), "not_following alive unresponsive not_lost"),
        (json!({"alive": true, "follows": false, "replaced": "x"}), "not_following alive not_lost"),
        (
            json!({"alive": false, "data": "present"}),
            "not_following down with_data exited not_lost",
        ),
        (json!({"alive": false, "data": "empty"}), "not_following down not_lost"),
        (
            json!({"alive": false, "data": "present", "permanence": "attested"}),
            "not_following down with_data lost",
        ),
        (json!({"host": "up", "started": true}), "not_following not_lost reachable"),
        (json!({"host": "up", "started": false}), "not_following not_lost reachable joinable"),
    ] {
        assert_eq!(lists_of(true, &member), expected, "{member}");
    }
}

#[test]
fn databases_and_disks_are_classified() {
    let mib = |count: i64| count << 20;
    for (member, expected) in [
        (json!({"size_bytes": mib(1000), "used_bytes": mib(550)}), " fragmented"),
        (json!({"size_bytes": mib(1000), "used_bytes": mib(551)}), ""),
        (json!({"size_bytes": mib(100), "used_bytes": mib(1)}), ""),
        (json!({"size_bytes": mib(1000), "used_bytes": mib(950)}), ""),
        (json!({"size_bytes": mib(1000), "used_bytes": mib(951)}), " unfragmented"),
        (json!({"size_bytes": 20_480, "used_bytes": 4096}), " unfragmented"),
        (json!({"size_bytes": 801, "used_bytes": 800, "quota_bytes": 1000}), " near_quota"),
        (json!({"size_bytes": mib(1000)}), ""),
        (json!({"size_bytes": 801, "quota_bytes": 1000}), " near_quota"),
        (json!({"size_bytes": 800, "quota_bytes": 1000}), ""),
        (json!({"fsync_ms": 50}), " slow_disks"),
        (json!({"fsync_ms": 1, "commit_ms": 100}), " slow_disks"),
        (json!({"fsync_ms": 25, "commit_ms": 1}), ""),
        (json!({"fsync_ms": 24, "commit_ms": 49}), " fast_disks"),
        (json!({"fsync_ms": 1}), ""),
    ] {
        assert_eq!(
            lists_of(true, &member),
            format!("not_following not_lost{expected}"),
            "{member}"
        );
    }
}

#[test]
fn non_voters_are_classified() {
    for (member, expected) in [
        (json!({"host": "up"}), "reachable non_voters joinable"),
        (json!({"host": "up", "started": true, "alive": true}), "reachable non_voters"),
        (json!({"host": "off"}), "non_voters"),
        (json!({"host": "off", "learner": true, "serving": true}), "non_voters promotable"),
        (json!({"host": "off", "learner": true, "serving": false}), "non_voters"),
        (json!({"host": "", "learner": true, "serving": true}), ""),
    ] {
        assert_eq!(lists_of(false, &member), expected, "{member}");
    }
}

#[test]
fn unknown_readings_qualify_for_nothing() {
    for (member, expected) in [
        (json!({"host": "unprobed", "started": false}), "not_following not_lost"),
        (json!({"host": "up"}), "not_following not_lost reachable"),
        (json!({"data": "present"}), "not_following with_data not_lost"),
        (json!({"alive": false}), "not_following down not_lost"),
        (json!({"alive": true}), "not_following alive not_lost"),
    ] {
        assert_eq!(lists_of(true, &member), expected, "{member}");
    }
}

#[test]
fn power_lists_need_a_silent_host() {
    let host = |power: &str| json!({"reachable": false, "power": power, "keep_off": false});
    for (alive, host, expected) in [
        (None, host("off"), "powered_off"),
        (Some(false), host("off"), "powered_off"),
        (None, host("on"), "silent"),
        (None, host("changing"), ""),
        (Some(true), host("on"), ""),
        (None, json!({"reachable": true, "power": "on", "keep_off": false}), ""),
        (None, json!({"reachable": false, "power": "off", "keep_off": true}), ""),
        (None, json!({"reachable": false, "power": "on", "keep_off": true}), ""),
        (None, json!({"reachable": false, "power": "off"}), ""),
        (None, json!({"reachable": false, "keep_off": false}), ""),
    ] {
        let members = json!({"m": {"host": "h", "alive": alive}, "learner": {"host": "h"}});
        let etcd = json!({"voters": ["m"], "members": members});
        let variables = derive(&json!({"etcd": etcd, "hosts": {"h": host}}));
        for list in ["powered_off", "silent"] {
            let members = if list == expected { json!(["m"]) } else { json!([]) };
            assert_eq!(variables["etcd"][list], members, "{list}: {alive:?} {host}");
        }
    }
}

#[test]
fn joining_needs_every_other_voter() {
    for alive in [json!(false), Json::Null] {
        let etcd = etcd(&json!(["a"]), &json!({"a": {"alive": alive}, "m": {"host": "up"}}));
        assert_eq!(etcd["joinable"], json!([]), "{alive}");
    }
}

#[test]
fn unknown_voters_make_lists_unknown() {
    let etcd = etcd(&Json::Null, &json!({"m": {"host": "up", "alive": true}}));
    let names = ETCD.iter().map(|field| field.name).filter(|name| *name != "operational");
    let known: Vec<_> = names.filter(|name| etcd.get(name).is_some()).collect();
    assert_eq!(known, ["reachable", "promotable"]);
}

#[test]
fn operational_needs_a_known_verdict() {
    for (verdict, expected) in [(Some("degraded"), true), (Some("single"), false), (None, false)] {
        let variables = derive(&json!({"etcd": {"verdict": verdict, "members": {}}}));
        assert_eq!(variables["etcd"]["operational"], expected, "{verdict:?}");
    }
}

#[test]
fn unknown_api_server_is_not_ready() {
    let servers = json!([
        {"host": "ready", "ready": true, "kept_away": false},
        {"host": "down", "ready": false, "kept_away": false},
        {"host": "cordoned", "ready": false, "kept_away": true},
        {"host": "unknown", "kept_away": false},
    ]);
    let variables = derive(&json!({"api": {"servers": servers}}));
    assert_eq!(variables["api"]["not_ready"], json!(["down", "unknown"]));
    assert_eq!(derive(&json!({"api": {}})), json!({"api": {}}));
}

#[test]
fn stored_variables_are_completed() {
    let etcd = json!({"voters": ["m"], "members": {"m": {"host": "up"}}});
    let mut stored = BTreeMap::from([
        ("etcd".to_owned(), Value::from_json(&etcd).unwrap()),
        ("hosts".to_owned(), Value::from_json(&json!({"up": {"reachable": true}})).unwrap()),
    ]);
    stored = with_derived_fields(&stored).into_owned();
    stored.remove("hosts");
    assert_eq!(with_derived_fields(&stored)["etcd"].to_json()["reachable"], json!(["m"]));
}

#[test]
fn old_records_gain_capabilities() {
    for (layout, expected) in [
        ("static_pods", json!(["control_members", "read_data", "host_access"])),
        ("statefulset", json!(["control_members", "read_data"])),
    ] {
        let cluster = Value::from_json(&json!({"etcd": {"layout": layout}})).unwrap();
        let stored = BTreeMap::from([("cluster".to_owned(), cluster)]);
        assert_eq!(
            with_derived_fields(&stored)["cluster"].to_json()["etcd"]["capabilities"],
            expected
        );
    }
}
