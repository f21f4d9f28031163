use super::{StatefulSetReconcileInput, gauges, plan, status};
use crate::error::Error;
use crate::objects::pods::Pod;
use crate::runner::{Action, Object};
use crate::workloads::claim::ClaimedObjects;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

fn now() -> Timestamp {
    "2026-01-01T01:00:00Z".parse().unwrap()
}

fn template(image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": image}]}})
}

fn set(spec: Value) -> StatefulSet {
    let mut set = json!({
        "metadata": {"name": "db", "namespace": "ns", "uid": "s", "generation": 1},
        "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "db"}}, "template": template("new"),
                 "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}},
        "status": {"replicas": 0, "currentRevision": "old"},
    });
    spec.as_object().unwrap().iter().for_each(|(name, value)| set["spec"][name] = value.clone());
    serde_json::from_value(set).unwrap()
}

fn revision(name: &str, number: i64) -> Arc<ControllerRevision> {
    let data = json!({"spec": {"template": template(name)}});
    let owner = json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "s", "controller": true}]);
    let revision = json!({"metadata": {"name": name, "uid": name, "ownerReferences": owner}, "data": data, "revision": number});
    Arc::new(serde_json::from_value(revision).unwrap())
}

/// Builds a pod from its ordinal, revision and state: `r` is ready, `w` pending, `f` failed and `g` terminating.
fn pod(ordinal: i32, version: &str, state: char) -> Arc<Pod> {
    let name = format!("db-{ordinal}");
    let phase = match state {
        'r' | 'g' => "Running",
        'f' => "Failed",
        _ => "Pending",
    };
    let ready = if state == 'w' { "False" } else { "True" };
    let mut pod = json!({
        "metadata": {"name": name, "namespace": "ns", "uid": name,
                     "labels": {"app": "db", "controller-revision-hash": version, "statefulset.kubernetes.io/pod-name": name}},
        "status": {"phase": phase,
                   "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": "2026-01-01T00:00:00Z"}]},
    });
    if state == 'g' {
        pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:59:00Z".into();
    }
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn owned<K>(owned: Vec<Arc<K>>) -> ClaimedObjects<K> {
    ClaimedObjects { owned, adopt: Vec::new(), release: Vec::new() }
}

fn view(spec: Value, pods: Vec<Arc<Pod>>) -> StatefulSetReconcileInput {
    let revisions = owned(vec![revision("old", 1), revision("new", 2)]);
    StatefulSetReconcileInput {
        set: Arc::new(set(spec)),
        pods: owned(pods),
        revisions,
        conflicting_revision: None,
        claims: HashMap::new(),
        ignores_lower_ordinals: false,
    }
}

/// Summarizes pod creations and deletions as `+name` and `-name`.
fn pod_changes(actions: &[Action]) -> Vec<String> {
    actions
        .iter()
        .flat_map(|action| match action {
            Action::Create(Object::Pod(pod), _) => vec![format!("+{}", pod.metadata.name.as_ref().unwrap())],
            Action::Delete(delete) => vec![format!("-{}", delete.target.key.name)],
            Action::InOrder(actions) | Action::SlowStart(actions) => pod_changes(actions),
            _ => Vec::new(),
        })
        .collect()
}

#[test]
fn statefulset_creates_deletes_and_updates_pods_in_order() {
    let check = |spec: Value, pods: &[(i32, &str, char)], expected: &[&str]| {
        let pods: Vec<_> =
            pods.iter().map(|(ordinal, version, state)| pod(*ordinal, version, *state)).collect();
        let summary = format!("{spec} {:?}", pods.iter().map(|pod| &pod.metadata.name).collect::<Vec<_>>());
        assert_eq!(pod_changes(&plan::plan(&view(spec, pods), now()).actions), expected, "{summary}");
    };
    let all = |version: &'static str| [(0, version, 'r'), (1, version, 'r'), (2, version, 'r')];
    let parallel = json!({"podManagementPolicy": "Parallel"});
    check(json!({}), &[], &["+db-0"]);
    check(json!({}), &[(0, "new", 'w')], &[]);
    check(json!({}), &[(0, "new", 'r')], &["+db-1"]);
    check(json!({}), &[(0, "new", 'r'), (1, "new", 'f')], &["-db-1"]);
    check(json!({}), &[(0, "new", 'r'), (1, "new", 'g')], &[]);
    check(parallel.clone(), &[(1, "new", 'w')], &["+db-0", "+db-2"]);
    check(json!({"ordinals": {"start": 5}}), &[], &["+db-5"]);
    check(json!({"replicas": 1}), &all("new"), &["-db-2"]);
    check(json!({"replicas": 1}), &[(0, "new", 'w'), (1, "new", 'r')], &[]);
    check(json!({"replicas": 1, "podManagementPolicy": "Parallel"}), &all("new"), &["-db-2", "-db-1"]);
    check(json!({}), &all("old"), &["-db-2"]);
    check(json!({}), &[(0, "old", 'r'), (1, "old", 'r'), (2, "new", 'r')], &["-db-1"]);
    check(json!({}), &[(0, "old", 'r'), (1, "old", 'r'), (2, "new", 'w')], &[]);
    check(parallel.clone(), &[(0, "old", 'w'), (1, "old", 'r'), (2, "old", 'r')], &["-db-0"]);
    check(json!({"updateStrategy": {"type": "OnDelete"}}), &all("old"), &[]);
    let rolling =
        |settings: Value| json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": settings}});
    check(rolling(json!({"partition": 2})), &all("old"), &["-db-2"]);
    check(rolling(json!({"partition": 3})), &all("old"), &[]);
    check(rolling(json!({"maxUnavailable": 2})), &all("old"), &["-db-2", "-db-1"]);
    check(rolling(json!({"maxUnavailable": "67%"})), &all("old"), &["-db-2", "-db-1"]);
}

#[test]
fn statefulset_with_huge_replicas_creates_pods_in_bursts() {
    let created = |policy: &str| {
        let view =
            view(json!({"replicas": i32::MAX, "podManagementPolicy": policy}), vec![pod(7, "new", 'r')]);
        pod_changes(&plan::plan(&view, now()).actions)
    };
    assert_eq!(created("OrderedReady"), ["+db-0"]);
    assert_eq!(created("Parallel").len(), 500);
    assert!(!created("Parallel").contains(&"-db-7".to_owned()));
}

#[test]
fn pod_below_partition_is_recreated_at_current_revision() {
    let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 1}});
    let image = |pods: Vec<Arc<Pod>>| {
        let plan = plan::plan(&view(json!({"updateStrategy": strategy, "serviceName": "dbs"}), pods), now());
        let created = plan.actions.iter().find_map(|action| match action {
            Action::Create(Object::Pod(pod), _) => Some(pod.clone()),
            _ => None,
        });
        let pod = created.unwrap();
        let spec = pod.spec.unwrap();
        assert_eq!((spec.hostname, spec.subdomain), (pod.metadata.name, Some("dbs".into())));
        let version = pod.metadata.labels.unwrap()["controller-revision-hash"].clone();
        (version, spec.containers[0].image.clone().unwrap())
    };
    assert_eq!(image(vec![]), ("old".into(), "old".into()));
    assert_eq!(image(vec![pod(0, "old", 'r')]), ("new".into(), "new".into()));
}

#[test]
fn pvcs_are_created_and_owned_per_retention_policy() {
    let template = json!([{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}]);
    let spec = |policy: [&str; 2]| {
        json!({"replicas": 1, "volumeClaimTemplates": template,
               "persistentVolumeClaimRetentionPolicy": {"whenDeleted": policy[0], "whenScaled": policy[1]}})
    };
    let plan = plan::plan(&view(spec(["Delete", "Retain"]), vec![]), now());
    let claim = plan.actions.iter().find_map(|action| match action {
        Action::Create(Object::PersistentVolumeClaim(claim), _) => Some(claim.clone()),
        _ => None,
    });
    let claim = claim.unwrap();
    assert_eq!(claim.metadata.name.as_deref(), Some("data-db-0"));
    assert_eq!(claim.metadata.owner_references.unwrap()[0].kind, "StatefulSet");

    // Returns the owner kind that the retention policy gives the PVC of a scaled-down ordinal.
    let owner = |policy: [&str; 2]| {
        let mut view = view(spec(policy), vec![pod(0, "new", 'r'), pod(1, "new", 'r')]);
        let claim = json!({"metadata": {"name": "data-db-1", "namespace": "ns", "uid": "c"}});
        let claim: PersistentVolumeClaim = serde_json::from_value(claim).unwrap();
        view.claims.insert("data-db-1".into(), Arc::new(claim));
        let plan = plan::plan(&view, now());
        plan.actions.iter().find_map(|action| match action {
            Action::Amend(patch) => {
                patch.body["metadata"]["ownerReferences"][0]["kind"].as_str().map(str::to_owned)
            }
            _ => None,
        })
    };
    assert_eq!(owner(["Retain", "Retain"]), None);
    assert_eq!(owner(["Retain", "Delete"]).as_deref(), Some("Pod"));
    assert_eq!(owner(["Delete", "Retain"]).as_deref(), Some("StatefulSet"));
    assert_eq!(owner(["Delete", "Delete"]).as_deref(), Some("Pod"));
}

#[test]
fn statefulset_template_change_creates_revision_and_rollback_reuses_it() {
    let mut view = view(json!({"template": template("newer")}), vec![]);
    let plan = plan::plan(&view, now());
    let created = plan.actions[0..1].iter().find_map(|action| match action {
        Action::Create(object, None) => object.get::<ControllerRevision>(),
        _ => None,
    });
    let created = created.unwrap();
    assert_eq!(created.revision.value(), 3);
    assert_eq!(created.data.given().unwrap().0["spec"]["template"]["$patch"], "replace");
    view.set = Arc::new(set(json!({"template": template("old")})));
    let Action::Patch(patch) = &plan::plan(&view, now()).actions[0] else { panic!("{view:?}") };
    assert_eq!((patch.target.key.name.as_str(), &patch.body), ("old", &json!({"revision": 3})));
}

#[test]
fn current_revision_advances_once_all_pods_are_updated() {
    let summary = |pods: Vec<Arc<Pod>>| {
        let report = status::report(&view(json!({}), pods), &Ok(()), now());
        let Some(Action::UpdateStatus(object)) = report.actions.first() else { panic!("{report:?}") };
        let status = object.get::<StatefulSet>().unwrap().status.clone().unwrap();
        (
            status.current_revision.unwrap(),
            status.current_replicas,
            status.updated_replicas,
            status.ready_replicas,
        )
    };
    let mixed = vec![pod(0, "old", 'r'), pod(1, "old", 'r'), pod(2, "new", 'w')];
    assert_eq!(summary(mixed), ("old".into(), Some(2), Some(1), Some(2)));
    let all = (0..3).map(|ordinal| pod(ordinal, "new", 'r')).collect();
    assert_eq!(summary(all), ("new".into(), Some(3), Some(3), Some(3)));
}

#[test]
fn statefulset_metrics_report_unavailable_and_max_unavailable() {
    let rolling = json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "60%"}});
    let found = gauges::availability_gauges(&set(json!({"replicas": 4, "updateStrategy": rolling})));
    assert_eq!(found.iter().map(|tally| tally.amount).collect::<Vec<_>>(), [2.0, 4.0]);
    let labels = ["ns", "db", "OrderedReady"];
    assert!(found.iter().all(|tally| tally.labels.iter().map(|(_, word)| word).eq(labels)), "{found:?}");
}

#[test]
fn on_delete_statefulset_promotes_revision_once_all_pods_are_updated() {
    for (last, expected) in [("old", "old"), ("new", "new")] {
        let pods = vec![pod(0, "new", 'r'), pod(1, "new", 'r'), pod(2, last, 'r')];
        let report =
            status::report(&view(json!({"updateStrategy": {"type": "OnDelete"}}), pods), &Ok(()), now());
        let [Action::UpdateStatus(object)] = &report.actions[..] else { panic!("no status") };
        let set = object.get::<StatefulSet>().unwrap();
        assert_eq!(set.status.as_ref().unwrap().current_revision.as_deref(), Some(expected));
    }
}

#[test]
fn parallel_rollout_before_1_37_waits_only_for_higher_ordinals() {
    for (highest, expected) in
        [(pod(2, "old", 'r'), &["-db-2"][..]), (pod(2, "new", 'w'), &[]), (pod(2, "new", 'r'), &["-db-1"])]
    {
        let pods = vec![pod(0, "old", 'w'), pod(1, "old", 'r'), highest];
        let mut view = view(json!({"podManagementPolicy": "Parallel"}), pods);
        view.ignores_lower_ordinals = true;

        assert_eq!(pod_changes(&plan::plan(&view, now()).actions), expected);
    }
}

#[test]
fn pvc_keeps_finalizers_and_owners_of_its_template() {
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": "o"});
    let metadata = json!({"name": "data", "finalizers": ["example.com/backup"], "ownerReferences": [owner]});
    let plan = plan::plan(&view(json!({"volumeClaimTemplates": [{"metadata": metadata}]}), vec![]), now());

    let Action::Create(Object::PersistentVolumeClaim(claim), _) = &plan.actions[0] else {
        panic!("{plan:?}")
    };
    assert_eq!(json!(claim.metadata.finalizers), metadata["finalizers"]);
    assert_eq!(json!(claim.metadata.owner_references), metadata["ownerReferences"]);
}

#[test]
fn pvc_of_pending_pod_is_owned_and_rechecked_while_terminating() {
    let spec = json!({"volumeClaimTemplates": [{"metadata": {"name": "data"}}],
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}});
    let claim = json!({"metadata": {"name": "data-db-0", "deletionTimestamp": now()}});
    let mut view = view(spec, vec![pod(0, "new", 'w')]);
    view.claims.insert("data-db-0".into(), Arc::new(serde_json::from_value(claim).unwrap()));

    let plan = plan::plan(&view, now());
    assert!(matches!(plan.actions[..], [Action::Amend(_)]) && plan.requeue.is_some(), "{plan:?}");
}

#[test]
fn current_replicas_excludes_pod_deleted_by_rollout() {
    let view = view(json!({}), (0..3).map(|ordinal| pod(ordinal, "old", 'r')).collect());
    for (outcome, expected) in [(Ok(()), 2), (Err(Error::AlreadyExists(Box::default())), 3)] {
        let report = status::report(&view, &outcome, now());
        let [Action::UpdateStatus(object)] = &report.actions[..] else { panic!("{report:?}") };
        assert_eq!(json!(object.get::<StatefulSet>())["status"]["currentReplicas"], expected);
    }
}

#[test]
fn controller_revision_is_written_with_go_escapes() {
    let plan = plan::plan(&view(json!({"template": template("a && b")}), vec![]), now());
    let Action::Create(revision, _) = &plan.actions[0] else { panic!("{plan:?}") };
    assert!(String::from_utf8(revision.json().unwrap()).unwrap().contains(r"a \u0026\u0026 b"));
}

#[test]
fn controller_revision_that_cannot_be_renumbered_is_recreated() {
    let view = view(json!({"template": template("old")}), vec![]);
    for (field, expected) in [("data", &["-old"][..]), ("revision", &[])] {
        let refusal = json!({"code": 422, "details": {"name": "old", "causes": [{"field": field}]}});
        let report =
            status::report(&view, &Err(Error::Rejected(serde_json::from_value(refusal).unwrap())), now());
        assert_eq!(pod_changes(&report.actions), expected);
    }
}

#[test]
fn new_default_in_template_starts_no_rollout() {
    let mut defaulted = template("new");
    defaulted["spec"]["schedulerName"] = "default-scheduler".into();
    let view = view(json!({"template": defaulted}), (0..3).map(|ordinal| pod(ordinal, "new", 'r')).collect());

    assert_eq!(plan::plan(&view, now()).actions, []);
}

#[test]
fn statefulset_burst_counts_claim_templates() {
    let claim =
        |number| json!({"metadata": {"name": format!("c{number}"), "annotations": {"a": "x".repeat(4000)}}});
    let spec = json!({
        "replicas": 2_000_000_000, "podManagementPolicy": "Parallel", "volumeClaimTemplates": Vec::from_fn(100, claim),
    });
    assert_eq!(pod_changes(&plan::plan(&view(spec, Vec::new()), now()).actions), ["+db-0", "+db-1"]);
}
