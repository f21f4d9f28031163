use serde_json::{Value, json};

use super::*;

/// Builds a state from pairs of `RESOURCE/NAME` and object. `null` deletes the object.
pub(super) fn state(objects: &[(&str, Value)]) -> State {
    let mut state = State::default();
    state.log = Some(Vec::new());
    for (key, object) in objects {
        let (resource, name) = key.split_once('/').unwrap();
        let mut object = object.clone();
        let json = (!object.is_null()).then(|| {
            object["metadata"]["name"] = name.into();
            object.to_string().into()
        });
        state.apply(&ObjectKey::new(resource, "default", name), json);
    }
    state
}

#[track_caller]
fn check(clean: &[State], actual: &[(&str, Value)], expected: &[&str]) {
    let mut rules = IgnoreRules::default();
    rules.add("databases", "status.attempts");
    let mut baseline = Baseline::new(&clean[0], &rules, BTreeSet::new());
    for other in &clean[1..] {
        baseline.calibrate(other);
    }
    assert_eq!(
        Vec::from_iter(
            baseline.differences(&state(actual), Caches::Current).iter().map(Difference::describe)
        ),
        expected
    );
}

#[test]
fn generated_and_volatile_values_do_not_differ() {
    let objects = |pod: &'static str, n: u8, members: [&str; 2]| {
        let status = json!({"observedGeneration": n, "attempts": n, "leader": &pod[5..], "members": members,
            "conditions": [{"type": "Ready", "message": n, "lastTransitionTime": format!("2030-01-01T00:00:0{n}Z")}]});
        [
            (pod, json!({"metadata": {"generateName": "db-"}, "status": {"podIP": format!("10.0.0.{n}")}})),
            ("databases.example.com/db", json!({"metadata": {"generation": n}, "status": status})),
            ("events/e", json!({"count": n})),
            ("replicasets.apps/old", json!({"spec": {"replicas": n}})),
        ]
    };
    check(&[state(&objects("pods/db-aaaaa", 1, ["a", "b"]))], &objects("pods/db-bbbbb", 2, ["b", "a"]), &[]);
}

#[test]
fn missing_leaked_and_changed_objects_differ() {
    let job = json!({"metadata": {"generateName": "init-"}});
    let database =
        |observed: u8| json!({"metadata": {"generation": 2}, "status": {"observedGeneration": observed}});
    let clean =
        [("jobs.batch/init-aaaaa", job.clone()), ("secrets/s", json!({})), ("databases.x/db", database(2))];
    check(
        &[state(&clean)],
        &[
            ("jobs.batch/init-bbbbb", job.clone()),
            ("jobs.batch/init-ccccc", job),
            ("databases.x/db", database(1)),
        ],
        &[
            "secrets/s is missing",
            "jobs/init-*: 2 exist, but 1 after the clean run",
            "databases/db status.observedGeneration is outdated, but current after the clean run",
        ],
    );
}

#[test]
fn calibration_masks_random_names_and_fields_only() {
    let objects = |key: &'static str, user: &str| {
        vec![(key, json!({"data": {"password": key.len(), "user": user}})), ("secrets/db-tls", json!({}))]
    };
    let clean = [state(&objects("secrets/db-17", "admin")), state(&objects("secrets/db-135", "admin"))];
    check(&clean, &objects("secrets/db-9", "admin"), &[]);
    let changed = r#"secrets/db-* data.user is "root", but "admin" after the clean run"#;
    check(&clean, &objects("secrets/db-9", "root"), &[changed]);
    let twice = [objects("secrets/db-9", "admin"), objects("secrets/db-8", "admin")].concat();
    check(&clean, &twice, &["secrets/db-*: 2 exist, but 1 after the clean run"]);
}

#[test]
fn recreated_pvc_differs_only_if_clean_run_keeps_the_original() {
    let key = "persistentvolumeclaims/data";
    let claim = |uid: &str| (key, json!({"metadata": {"uid": uid}}));
    let recreated = [claim("1"), (key, Value::Null), claim("2")];
    let lost = "persistentvolumeclaims/data was deleted with its data; the clean run keeps it";
    check(
        &[state(&[claim("1")])],
        &recreated,
        &[lost, "deletions of persistentvolumeclaims/data: 1, but 0 in the clean run"],
    );
    check(&[state(&recreated)], &recreated, &[]);
}

#[test]
fn skipped_restart_differs() {
    let pod = ("pods/db", json!({}));
    let restarted = [pod.clone(), ("pods/db", Value::Null), pod.clone()];
    check(&[state(&restarted)], &[pod], &["deletions of pods/db: 0, but 1 in the clean run"]);

    let set = |second: u8| {
        (
            "statefulsets.apps/db",
            json!({"spec": {"template": {"at": format!("2030-01-01T00:00:0{second}Z")}}}),
        )
    };
    check(
        &[state(&[set(1), set(2)])],
        &[set(1)],
        &["rollouts of statefulsets/db: 0, but 1 in the clean run"],
    );
}

#[test]
fn surplus_replica_and_collected_orphan_do_not_differ() {
    let replica = |key| (key, json!({"metadata": {"generateName": "db-"}}));
    let surplus = [replica("pods/db-aaaaa"), replica("pods/db-bbbbb"), ("pods/db-bbbbb", Value::Null)];
    check(&[state(&surplus[..1])], &surplus, &[]);

    let owned =
        |uid: &str| ("secrets/db", json!({"metadata": {"uid": uid, "ownerReferences": [{"uid": "owner"}]}}));
    let changes = [
        ("databases.x/db", json!({"metadata": {"uid": "owner"}})),
        owned("1"),
        ("databases.x/db", Value::Null),
        ("secrets/db", Value::Null),
        owned("2"),
        ("secrets/db", Value::Null),
    ];
    check(&[state(&changes[..4])], &changes, &[]);
}

#[test]
fn pod_of_a_deleted_replica_set_does_not_differ() {
    let pod =
        |uid: &str| ("pods/web", json!({"metadata": {"uid": uid, "ownerReferences": [{"uid": "set"}]}}));
    let changes = [
        ("replicasets.apps/web", json!({"metadata": {"uid": "set"}})),
        pod("1"),
        ("replicasets.apps/web", Value::Null),
        ("pods/web", Value::Null),
        pod("2"),
        ("pods/web", Value::Null),
    ];
    check(&[state(&changes[..4])], &changes, &[]);
}

fn password_and_url(password: &str, in_url: &str) -> Vec<(&'static str, Value)> {
    vec![
        ("secrets/db", json!({"data": {"password": k8s_openapi::ByteString(password.into())}})),
        ("configmaps/db", json!({"data": {"url": format!("db://admin:{in_url}@db")}})),
    ]
}

#[test]
fn random_value_must_match_its_copy_and_stay() {
    let uuids = ["a", "b", "c", "d"].map(|digit| format!("{}-0000-4000-8000-0123456789ab", digit.repeat(8)));
    for [a, b, c, d] in [["q7xkw2", "m3zp9d", "t8vb4n", "h5rj6c"], uuids.each_ref().map(String::as_str)] {
        let clean = [a, b].map(|password| state(&password_and_url(password, password)));
        check(&clean, &password_and_url(c, c), &[]);

        let diverged =
            "configmaps/db data.url and secrets/db data.password share a random value only in the clean run";
        check(&clean, &password_and_url(c, d), &[diverged]);

        let replaced = [&password_and_url(c, c)[..1], &password_and_url(d, d)].concat();
        check(
            &clean,
            &replaced,
            &["secrets/db data.password got a new random value; the clean run keeps the first"],
        );
    }
}

#[test]
fn unix_times_are_not_random_values() {
    let clean = ["1893456000", "1893456001"].map(|time| state(&password_and_url(time, time)));
    check(&clean, &password_and_url("1893456002", "1893456003"), &[]);
}
