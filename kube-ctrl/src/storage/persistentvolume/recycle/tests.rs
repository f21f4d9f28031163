use super::*;
use crate::config::RecyclerTemplates;
use crate::runner::{Action, Object};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

fn volume(phase: &str, claim: &str) -> Option<Arc<PersistentVolume>> {
    let spec = json!({"hostPath": {"path": "/data"}, "persistentVolumeReclaimPolicy": "Recycle",
        "claimRef": {"namespace": "ns", "name": "data", "uid": claim}});
    let volume = json!({"metadata": {"name": "v", "uid": "v"}, "spec": spec, "status": {"phase": phase}});
    Some(Arc::new(serde_json::from_value(volume).unwrap())).filter(|volume| needs_recycling(volume))
}

fn plan_actions(volume: Option<Arc<PersistentVolume>>, pod: Option<Pod>, users: &[&str]) -> Vec<Action> {
    let users = users.iter().map(ToString::to_string).collect();
    plan::plan(
        &RecycleView { volume, pod, users },
        &DefaultedRecyclerTemplates::new(&RecyclerTemplates::default(), "image"),
    )
    .actions
}

/// Returns the recycler pod planned for a PV released by the PVC with this UID, in the given pod phase.
fn pod(claim: &str, phase: &str) -> Option<Pod> {
    let created = plan_actions(volume("Released", claim), None, &[]);
    let [Action::Ensure(created)] = &created[..] else { panic!("{created:?}") };
    Some(Pod {
        status: serde_json::from_value(json!({"phase": phase})).unwrap(),
        ..created.get::<Pod>()?.clone()
    })
}

fn summarize(actions: Vec<Action>) -> String {
    let describe = |action: Action| match action {
        Action::Ensure(_) => "start".to_owned(),
        Action::Delete(_) => "delete".to_owned(),
        Action::Update(Object::PersistentVolume(_)) => "free".to_owned(),
        Action::Amend(patch) => patch.body["status"]["phase"].as_str().unwrap().to_owned(),
        Action::Event(note) => note.reason.to_owned(),
        other => panic!("{other:?}"),
    };
    actions.into_iter().map(describe).collect::<Vec<_>>().join(" ")
}

#[test]
fn recycled_pv_becomes_available_only_after_recycler_pod_succeeds() {
    let mut idle = pod("a", "Succeeded");
    idle.as_mut().unwrap().spec.as_mut().unwrap().containers[0].command = Some(vec!["true".into()]);
    let unrelated = pod("a", "Running").map(|pod| Pod { metadata: Default::default(), ..pod });
    for (phase, pod, expected) in [
        ("Bound", None, ""),
        ("Released", None, "start"),
        ("Released", pod("a", "Running"), ""),
        ("Released", pod("a", "Succeeded"), "VolumeRecycled free Available"),
        ("Released", pod("a", "Failed"), "Failed VolumeFailedRecycle"),
        ("Failed", pod("a", "Failed"), ""),
        ("Failed", None, "start"),
        ("Released", pod("earlier", "Succeeded"), "delete"),
        ("Released", idle, "delete"),
        ("Available", pod("a", "Succeeded"), "delete"),
        ("Available", unrelated, ""),
    ] {
        assert_eq!(
            summarize(plan_actions(volume(phase, "a"), pod.clone(), &[])),
            expected,
            "{phase} {pod:?}"
        );
    }
}

#[test]
fn recycler_skips_pv_still_used_by_pods() {
    assert_eq!(summarize(plan_actions(volume("Released", "a"), None, &["ns/user"])), "VolumeFailedRecycle");
}

#[test]
fn recycler_pod_from_template_gets_pv_source_and_name() {
    let template = |volume: &str| {
        let container = json!({"name": "wipe", "args": [], "volumeMounts": [{"name": "disk", "mountPath": "/d", "readOnly": false}]});
        let metadata = json!({"generateName": "wipe-", "namespace": "storage", "labels": {"a": "b"}});
        let spec = json!({"containers": [container], "volumes": [{"name": volume, "emptyDir": {}}]});
        let host_path = serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
        RecyclerTemplates { host_path, nfs: None }
    };
    assert!(template("disk").validate().is_ok() && template("other").validate().is_err());
    let view = RecycleView { volume: volume("Released", "a"), pod: None, users: Vec::new() };
    let created = plan::plan(&view, &DefaultedRecyclerTemplates::new(&template("disk"), "image")).actions;
    let [Action::Ensure(created)] = &created[..] else { panic!("{created:?}") };
    let mut created = json!(created.get::<Pod>().unwrap());
    let metadata = json!({"name": "recycler-for-v", "namespace": "storage", "labels": {"a": "b"},
        "annotations": {"pv.kubernetes.io/recycled-claim": "a"}});
    assert_eq!(created["metadata"], metadata);
    assert_eq!(created["spec"]["volumes"], json!([{"name": "disk", "hostPath": {"path": "/data"}}]));
    assert_eq!(created["spec"]["restartPolicy"], "Never");
    created["spec"]["containers"] =
        json!([{"name": "wipe", "volumeMounts": [{"name": "disk", "mountPath": "/d"}]}]);
    let stored = RecycleView { pod: serde_json::from_value(created).unwrap(), ..view };
    assert_eq!(
        summarize(plan::plan(&stored, &DefaultedRecyclerTemplates::new(&template("disk"), "image")).actions),
        ""
    );
}
