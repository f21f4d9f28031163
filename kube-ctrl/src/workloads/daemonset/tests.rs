use super::node::{DaemonPodNodeConstraints, NodeEligibility};
use super::{DaemonSetReconcileInput, plan, pod, status};
use crate::objects::pods::Pod;
use crate::runner::{Action, Object};
use crate::workloads::claim::ClaimedObjects;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::Node;
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

fn now() -> Timestamp {
    "2026-01-01T01:00:00Z".parse().unwrap()
}

fn daemon_set(spec: Value, pod: Value) -> DaemonSet {
    let mut template =
        json!({"metadata": {"labels": {"app": "log"}}, "spec": {"containers": [{"name": "c"}]}});
    pod.as_object().unwrap().iter().for_each(|(name, value)| template["spec"][name] = value.clone());
    let mut set = json!({
        "metadata": {"name": "log", "namespace": "ns", "uid": "d", "generation": 1},
        "spec": {"selector": {"matchLabels": {"app": "log"}}, "template": template},
    });
    spec.as_object().unwrap().iter().for_each(|(name, value)| set["spec"][name] = value.clone());
    serde_json::from_value(set).unwrap()
}

fn node(name: &str, taints: Value) -> Node {
    let labels = json!({"disk": "ssd", "cores": "8"});
    serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}, "spec": {"taints": taints}}))
        .unwrap()
}

/// Builds a daemon pod on a node with a revision hash. `state` is `r` (ready), `w` (pending), `f` (failed) or
/// `g` (terminating).
fn pod_on(node: &str, version: &str, state: char) -> Arc<Pod> {
    let name = format!("log-{node}-{version}");
    let (phase, ready) = match state {
        'f' => ("Failed", "False"),
        'w' => ("Pending", "False"),
        _ => ("Running", "True"),
    };
    let mut pod = json!({
        "metadata": {"name": name, "namespace": "ns", "uid": name, "labels": {"app": "log", "controller-revision-hash": version}},
        "spec": {"nodeName": node, "containers": []},
        "status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]},
    });
    if state == 'g' {
        pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:59:00Z".into();
    }
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn owned<K>(owned: Vec<Arc<K>>) -> ClaimedObjects<K> {
    ClaimedObjects { owned, adopt: Vec::new(), release: Vec::new() }
}

fn view(strategy: Value, pods: Vec<Arc<Pod>>) -> DaemonSetReconcileInput {
    let set = daemon_set(json!({"updateStrategy": strategy}), json!({}));
    let template = serde_json::to_value(&set.spec.given().unwrap().template).unwrap();
    let revision: ControllerRevision = serde_json::from_value(json!({
        "metadata": {"name": "log-new", "labels": {"controller-revision-hash": "new"}},
        "data": {"spec": {"template": template}}, "revision": 2,
    }))
    .unwrap();
    let nodes = ["a", "b", "c"].iter().map(|name| Arc::new(node(name, json!([])))).collect();
    DaemonSetReconcileInput {
        set: Arc::new(set),
        pods: owned(pods),
        revisions: owned(vec![Arc::new(revision)]),
        same_name_revision: None,
        nodes,
        remaining_backoff: HashMap::new(),
    }
}

/// Summarizes the pod actions of a plan: `+node` for a create, `-name` for a delete.
fn pod_changes(actions: &[Action]) -> Vec<String> {
    actions
        .iter()
        .flat_map(|action| match action {
            Action::Create(Object::Pod(created), _) => {
                vec![format!(
                    "+{}",
                    pod::target_node(&serde_json::from_value(json!(created)).unwrap()).unwrap()
                )]
            }
            Action::Delete(delete) => vec![format!("-{}", delete.target.key.name)],
            Action::Together(actions) | Action::SlowStart(actions) => pod_changes(actions),
            _ => Vec::new(),
        })
        .collect()
}

#[test]
fn daemonset_converges_to_one_updated_pod_per_node() {
    let check = |strategy: Value, pods: &[(&str, &str, char)], expected: &[&str]| {
        let made = pods.iter().map(|(node, version, state)| pod_on(node, version, *state)).collect();
        assert_eq!(
            pod_changes(&plan::plan(&view(strategy.clone(), made), now()).actions),
            expected,
            "{strategy} {pods:?}"
        );
    };
    let rolling = |settings: Value| json!({"type": "RollingUpdate", "rollingUpdate": settings});
    let one = rolling(json!({"maxUnavailable": 1}));
    let surge = rolling(json!({"maxSurge": 1, "maxUnavailable": 0}));
    let new = [("a", "new", 'r'), ("b", "new", 'r')];
    let old = [("a", "old", 'r'), ("b", "old", 'r'), ("c", "old", 'r')];
    check(one.clone(), &[], &["+a", "+b", "+c"]);
    check(one.clone(), &new, &["+c"]);
    check(one.clone(), &[("", "new", 'w'), ("", "old", 'w')], &["+a"]);
    check(one.clone(), &[new[0], new[1], ("c", "new", 'f')], &["-log-c-new"]);
    check(one.clone(), &[new[0], new[1], ("c", "new", 'g')], &[]);
    check(one.clone(), &old, &["-log-a-old"]);
    check(one.clone(), &[("a", "new", 'w'), old[1], old[2]], &[]);
    check(one.clone(), &[("a", "old", 'w'), old[1], old[2]], &["-log-a-old"]);
    check(rolling(json!({"maxUnavailable": "50%"})), &old, &["-log-a-old", "-log-b-old"]);
    check(json!({"type": "OnDelete"}), &old, &[]);
    check(surge.clone(), &old, &["+a"]);
    check(surge.clone(), &[("a", "new", 'w'), old[0], old[1], old[2]], &[]);
    check(surge.clone(), &[("a", "new", 'r'), old[0], old[1], old[2]], &["-log-a-old"]);
    check(surge, &[("a", "new", 'r'), old[1], old[2]], &["+b"]);
}

#[test]
fn daemonset_failed_pod_backoff_grows_and_resets() {
    let failures = super::backoff::FailedPodBackoff::default();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        assert_eq!(failures.remaining("set", "node", "1"), Duration::ZERO);
        assert_eq!(failures.remaining("set", "node", "2"), Duration::from_secs(1));
        assert_eq!(failures.remaining("set", "other", "3"), Duration::ZERO);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(failures.remaining("set", "node", "2"), Duration::ZERO);
        assert_eq!(failures.remaining("set", "node", "4"), Duration::from_secs(2));
        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(failures.remaining("set", "node", "5"), Duration::ZERO);
    });
    let mut view =
        view(json!({}), vec![pod_on("a", "new", 'f'), pod_on("b", "new", 'r'), pod_on("c", "new", 'r')]);
    view.remaining_backoff.insert("log-a-new".into(), Duration::from_secs(4));
    let plan = plan::plan(&view, now());
    assert_eq!((pod_changes(&plan.actions), plan.requeue), (vec![], Some(Duration::from_secs(4))));
}

#[test]
fn daemonset_node_eligibility_follows_name_labels_and_taints() {
    let check = |pod: Value, taints: Value, expected: NodeEligibility| {
        let eligibility = DaemonPodNodeConstraints::new(&daemon_set(json!({}), pod.clone()))
            .eligibility(&node("a", taints.clone()));
        assert_eq!(eligibility, expected, "{pod} {taints}");
    };
    let taint = |key: &str, effect: &str| json!([{"key": key, "effect": effect}]);
    let affinity = |terms: Value| json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}});
    let with_requirement = |key: &str, operator: &str, values: Value| {
        affinity(json!([{"matchExpressions": [{"key": key, "operator": operator, "values": values}]}]))
    };
    check(json!({}), json!([]), NodeEligibility::ShouldRun);
    check(json!({"nodeName": "b"}), json!([]), NodeEligibility::Ineligible);
    check(json!({"nodeSelector": {"disk": "ssd"}}), json!([]), NodeEligibility::ShouldRun);
    check(json!({"nodeSelector": {"disk": "hdd"}}), json!([]), NodeEligibility::Ineligible);
    check(with_requirement("disk", "In", json!(["ssd"])), json!([]), NodeEligibility::ShouldRun);
    check(with_requirement("disk", "NotIn", json!(["ssd"])), json!([]), NodeEligibility::Ineligible);
    check(with_requirement("cores", "Gt", json!(["4"])), json!([]), NodeEligibility::ShouldRun);
    check(with_requirement("cores", "Lt", json!(["4"])), json!([]), NodeEligibility::Ineligible);
    check(affinity(json!([{}])), json!([]), NodeEligibility::Ineligible);
    check(
        affinity(json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}])),
        json!([]),
        NodeEligibility::ShouldRun,
    );
    check(json!({}), taint("mine", "NoSchedule"), NodeEligibility::KeepRunning);
    check(json!({}), taint("mine", "NoExecute"), NodeEligibility::Ineligible);
    check(json!({}), taint("node.kubernetes.io/unschedulable", "NoSchedule"), NodeEligibility::ShouldRun);
    check(
        json!({}),
        taint("node.kubernetes.io/network-unavailable", "NoSchedule"),
        NodeEligibility::KeepRunning,
    );
    check(
        json!({"hostNetwork": true}),
        taint("node.kubernetes.io/network-unavailable", "NoSchedule"),
        NodeEligibility::ShouldRun,
    );
}

#[test]
fn daemonset_status_counts_scheduled_ready_and_misscheduled() {
    let mut view = view(json!({}), vec![pod_on("a", "new", 'r'), pod_on("b", "old", 'w')]);
    view.nodes.push(Arc::new(node("d", json!([{"key": "mine", "effect": "NoSchedule"}]))));
    view.pods.owned.push(pod_on("d", "new", 'r'));
    let report = status::report(&view, &Ok(()), now());
    let Some(Action::UpdateStatus(object)) = report.actions.first() else { panic!("{report:?}") };
    let status = object.get::<DaemonSet>().unwrap().status.clone().unwrap();
    let counts = [
        status.desired_number_scheduled,
        status.current_number_scheduled,
        status.number_ready,
        status.number_misscheduled,
        status.updated_number_scheduled.unwrap(),
        status.number_unavailable.unwrap(),
    ];
    assert_eq!(counts, [3, 2, 1, 1, 1, 2]);
}

fn view_with_old_pods() -> DaemonSetReconcileInput {
    view(json!({}), ["a", "b", "c"].map(|node| pod_on(node, "old", 'r')).into())
}

/// Adds an older revision with the same template and without a hash label.
fn add_revision<'a>(view: &'a mut DaemonSetReconcileInput, name: &str) -> &'a mut ControllerRevision {
    let revision = json!({"metadata": {"name": name}, "data": view.revisions.owned[0].data, "revision": 1});
    view.revisions.owned.push(Arc::new(serde_json::from_value(revision).unwrap()));
    Arc::make_mut(view.revisions.owned.last_mut().unwrap())
}

#[test]
fn daemonset_keeps_pods_of_current_template_generation() {
    for (generation, deletions) in [("1", 0), ("2", 1)] {
        let mut view = view_with_old_pods();
        let annotation = ("deprecated.daemonset.template.generation".into(), generation.into());
        Arc::make_mut(&mut view.set).metadata.annotations = Some([annotation].into());
        for pod in &mut view.pods.owned {
            Arc::make_mut(pod)
                .metadata
                .labels
                .given_mut()
                .insert("pod-template-generation".into(), "1".into());
        }

        assert_eq!(pod_changes(&plan::plan(&view, now()).actions).len(), deletions);
    }
}

#[test]
fn daemonset_deletes_duplicate_revision_but_not_its_pods() {
    let mut view = view_with_old_pods();
    add_revision(&mut view, "old");
    assert_eq!(pod_changes(&plan::plan(&view, now()).actions), ["-old"]);
}

#[test]
fn daemonset_history_limit_counts_revisions_in_use() {
    let mut view = view_with_old_pods();
    Arc::make_mut(&mut view.set).spec.given_mut().revision_history_limit = Some(1);
    for name in ["old", "unused"] {
        add_revision(&mut view, name).data.given_mut().0 = json!({});
    }

    assert_eq!(pod_changes(&plan::plan(&view, now()).actions), ["-log-a-old", "-unused"]);
}
