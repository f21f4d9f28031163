use serde_json::json;

use super::*;
use crate::components::health::facts::MemberFacts;

const NOW: &str = "2026-01-10T00:00:00Z";

fn hours_ago(hours: i64) -> Timestamp {
    NOW.parse::<Timestamp>().unwrap() - SignedDuration::from_hours(hours)
}

#[track_caller]
fn check(found: impl IntoIterator<Item = Condition>, expected: &[Reason]) {
    let found = Vec::from_iter(found.into_iter().filter_map(|it| Reason::from_name(&it.reason)));
    assert_eq!(found, expected);
}

fn ready_node() -> ApiFacts {
    ApiFacts {
        node: Some(json!({"conditions": [{"type": "Ready", "status": "True"}]})),
        ..ApiFacts::default()
    }
}

#[test]
fn full_namespace_is_named() {
    let found = api(&ApiFacts { full_namespaces: vec!["shop".into()], ..ready_node() }, hours_ago(0));
    assert_eq!(found[0].cause, "namespace shop has taken its share of the memory");
    check(found, &[Reason::NamespaceFull]);
}

#[test]
fn disk_without_space_or_inodes_is_full() {
    let healthy = || DiskFacts { free_bytes: 1 << 30, ..DiskFacts::default() };
    check(disk(&healthy()), &[]);
    check(disk(&DiskFacts { free_bytes: 4096, ..healthy() }), &[Reason::DiskFull]);
    check(disk(&DiskFacts { free_inodes: Some(0), ..healthy() }), &[Reason::DiskFull]);
    check(disk(&DiskFacts { is_read_only: true, ..healthy() }), &[Reason::DiskReadOnly]);
}

#[test]
fn full_or_read_only_volume_disks_give_one_warning() {
    let at = |path: &str| DiskFacts { path: path.into(), free_bytes: 1 << 30, ..DiskFacts::default() };
    check(volume_disks(&[at("/a")]), &[]);

    let disks =
        [at("/a"), DiskFacts { free_bytes: 0, ..at("/b") }, DiskFacts { is_read_only: true, ..at("/c") }];
    let condition = volume_disks(&disks).unwrap();
    assert_eq!(condition.cause, "the disk of /b is full; the disk of /c is read-only");
    check([condition], &[Reason::VolumeDiskUnwritable]);
}

#[test]
fn store_errors_size_and_members_give_conditions() {
    let healthy = || StoreFacts { quota_bytes: 100 << 20, has_quorum: true, ..StoreFacts::default() };
    let with_error = |error: &str| store(&StoreFacts { errors: vec![error.to_owned()], ..healthy() });
    check(store(&healthy()), &[]);
    check(with_error("memberID:1 alarm:NOSPACE "), &[Reason::StoreQuotaExceeded]);
    check(with_error("memberID:1 alarm:CORRUPT "), &[Reason::StoreCorrupt]);
    check(with_error("storage failed, writes are stopped"), &[Reason::StoreWritesFailing]);
    check(store(&StoreFacts { size_bytes: 85 << 20, ..healthy() }), &[Reason::StoreNearQuota]);
    check(store(&StoreFacts { size_bytes: 95 << 20, ..healthy() }), &[Reason::StoreQuotaExceeded]);
    check(store(&StoreFacts { size_bytes: 95 << 20, quota_bytes: 0, ..healthy() }), &[]);
    let alone = StoreFacts {
        has_quorum: false,
        errors: vec!["etcdserver: no leader".into()],
        members: vec![MemberFacts { state: MemberState::Unreachable, ..MemberFacts::default() }],
        ..healthy()
    };
    check(store(&alone), &[Reason::QuorumLost, Reason::MemberUnreachable]);
}

#[test]
fn full_store_names_the_namespaces_that_use_the_most() {
    let usage = |name: &str, mebibytes: u64| NamespaceUsage {
        name: name.to_owned(),
        bytes: mebibytes << 20,
        largest_resource: "configmaps".to_owned(),
    };
    let facts = StoreFacts {
        size_bytes: 85 << 20,
        quota_bytes: 100 << 20,
        largest_namespaces: vec![usage("a", 70), usage("b", 10), usage("c", 1)],
        ..StoreFacts::default()
    };
    assert_eq!(
        store_size(&facts).unwrap().cause,
        "the store uses 85.0 MiB of its 100.0 MiB; the most is in namespace a (70.0 MiB, mostly configmaps), \
         namespace b (10.0 MiB, mostly configmaps)"
    );
}

#[test]
fn backup_is_stale_only_after_running_machine_missed_two() {
    for (last, interval, running_for, is_stale) in [
        (Some("20260109T120000Z"), 12, Some(99), false),
        (Some("20260108T120000Z"), 12, Some(99), true),
        (Some("20260108T120000Z"), 12, Some(0), false),
        (Some("20260108T120000Z"), 12, None, false),
        (None, 12, Some(1), true),
        (None, 0, Some(99), false),
    ] {
        let facts = BackupFacts {
            last: last.map(|time| format!("scheduled-n-{time}.tar.gz").parse().unwrap()),
            interval: SignedDuration::from_hours(interval),
            running_since: running_for.map(hours_ago),
            ..BackupFacts::default()
        };
        assert_eq!(backups(&facts, hours_ago(0)).is_some(), is_stale, "{facts:?}");
    }
}

#[test]
fn different_versions_and_builds_name_their_nodes() {
    let by_node = |a: &str, b: &str| BTreeMap::from([("one".into(), a.into()), ("two".into(), b.into())]);
    check(api(&ApiFacts { versions: by_node("1.37", "1.37"), ..ready_node() }, hours_ago(0)), &[]);
    let found = api(
        &ApiFacts { versions: by_node("1.36", "1.37"), builds: by_node("a", "b"), ..ready_node() },
        hours_ago(0),
    );
    assert!(found[0].cause.ends_with("1.36 on one, 1.37 on two"), "{found:?}");
    check(found, &[Reason::VersionSkew, Reason::BuildSkew]);
}

#[test]
fn component_crashes_until_it_runs_stably() {
    for (is_ready, restarts, code, exited_hours_ago, is_crashing) in [
        (false, 2, 1, 0, true),
        (false, 1, 1, 0, false),
        (false, 9, 0, 0, false),
        (true, 9, 1, 0, true),
        (true, 9, 1, 1, false),
    ] {
        let exit = json!({"exitCode": code, "finishedAt": hours_ago(exited_hours_ago).to_string()});
        let container = json!({"name": "etcd", "ready": is_ready, "restartCount": restarts, "lastState": {"terminated": exit}});
        assert_eq!(crash(&component(&container), hours_ago(0)).is_some(), is_crashing, "{container}");
    }
}

fn component(status: &Value) -> ComponentStatus {
    serde_json::from_value(status.clone()).unwrap()
}

#[test]
fn component_that_never_starts_is_not_ready() {
    let waiting =
        json!({"name": "kube-scheduler", "ready": false, "state": {"waiting": {"reason": "ErrImagePull"}}});
    let components = vec![component(&waiting), component(&json!({"name": "etcd", "ready": true}))];
    let found = api(&ApiFacts { components, ..ready_node() }, hours_ago(0));
    assert_eq!(found[0].cause, "kube-scheduler is not ready: ErrImagePull");
    check(found, &[Reason::ComponentNotReady]);
}

#[test]
fn exit_after_long_run_is_no_crash_loop() {
    for (started, is_crashing) in [(hours_ago(5), false), (hours_ago(0), true), (Timestamp::UNIX_EPOCH, true)]
    {
        let exit = json!({"exitCode": 255, "startedAt": started.to_string(), "finishedAt": NOW});
        let container =
            json!({"name": "etcd", "ready": false, "restartCount": 9, "lastState": {"terminated": exit}});
        assert_eq!(crash(&component(&container), hours_ago(0)).is_some(), is_crashing, "{container}");
    }
}

#[test]
fn node_conditions_give_not_ready_and_pressure() {
    check(api(&ApiFacts::default(), hours_ago(0)), &[Reason::NodeNotRegistered]);
    check(node(&Value::Null), &[Reason::NodeNotReady]);
    for reason in
        [Reason::DiskPressure, Reason::MemoryPressure, Reason::PIDPressure, Reason::PodNetworkDegraded]
    {
        let status = |status: &str| json!({"conditions": [{"type": "Ready", "status": "True"}, {"type": reason.row().name, "status": status}]});
        check(node(&status("True")), &[reason]);
        check(node(&status("False")), &[]);
    }
}

#[test]
fn volumes_that_fill_the_disk_are_named() {
    for (status, cause) in [("False", "PVC a/b"), ("True", "PVC a/b; the node takes no new pods")] {
        let disk = json!({"type": "DiskPressure", "status": status, "reason": "VolumesFillDisk", "message": "PVC a/b"});
        let found = node(&json!({"conditions": [{"type": "Ready", "status": "True"}, disk]}));
        assert_eq!(found[0].cause, cause);
        check(found, &[Reason::VolumesFillDisk]);
    }
}
