use super::*;
use crate::runner::{Action, Object};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

fn volume(phase: &str, claim: &str) -> Option<Arc<PersistentVolume>> {
    let spec = json!({"hostPath": {"path": "/data"}, "persistentVolumeReclaimPolicy": "Recycle",
        "claimRef": {"namespace": "ns", "name": "data", "uid": claim}});
    let volume = json!({"metadata": {"name": "v", "uid": "v"}, "spec": spec, "status": {"phase": phase}});
    Some(Arc::new(serde_json::from_value(volume).unwrap())).filter(|volume| is_due(volume))
}

fn steps(volume: Option<Arc<PersistentVolume>>, pod: Option<Pod>, users: &[&str]) -> Vec<Action> {
    let users = users.iter().map(ToString::to_string).collect();
    plan::plan(&RecycleView { volume, pod, users }, &Templates::new(&RecyclerTemplates::default(), "image"))
        .actions
}

/// The pod that is made after a claim, in a phase.
fn pod(claim: &str, phase: &str) -> Option<Pod> {
    let made = steps(volume("Released", claim), None, &[]);
    let [Action::Ensure(made)] = &made[..] else { panic!("{made:?}") };
    Some(Pod {
        status: serde_json::from_value(json!({"phase": phase})).unwrap(),
        ..made.get::<Pod>()?.clone()
    })
}

fn words(actions: Vec<Action>) -> String {
    let word = |action: Action| match action {
        Action::Ensure(_) => "start".to_owned(),
        Action::Delete(_) => "delete".to_owned(),
        Action::Update(Object::PersistentVolume(_)) => "free".to_owned(),
        Action::Amend(patch) => patch.body["status"]["phase"].as_str().unwrap().to_owned(),
        Action::Event(note) => note.reason.to_owned(),
        other => panic!("{other:?}"),
    };
    actions.into_iter().map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_volume_is_free_when_its_own_pod_has_emptied_it() {
    let mut idle = pod("a", "Succeeded");
    idle.as_mut().unwrap().spec.as_mut().unwrap().containers[0].command = Some(vec!["true".into()]);
    let strange = pod("a", "Running").map(|pod| Pod { metadata: Default::default(), ..pod });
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
        ("Available", strange, ""),
    ] {
        assert_eq!(words(steps(volume(phase, "a"), pod.clone(), &[])), expected, "{phase} {pod:?}");
    }
}

#[test]
fn what_a_pod_still_uses_is_not_emptied() {
    assert_eq!(words(steps(volume("Released", "a"), None, &["ns/user"])), "VolumeFailedRecycle");
}

#[test]
fn a_template_gets_the_volume_and_the_name() {
    let template = |volume: &str| {
        let container = json!({"name": "wipe", "args": [], "volumeMounts": [{"name": "disk", "mountPath": "/d", "readOnly": false}]});
        let metadata = json!({"generateName": "wipe-", "namespace": "storage", "labels": {"a": "b"}});
        let spec = json!({"containers": [container], "volumes": [{"name": volume, "emptyDir": {}}]});
        let host_path = serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
        RecyclerTemplates { host_path, nfs: None }
    };
    assert!(template("disk").validate().is_ok() && template("other").validate().is_err());
    let view = RecycleView { volume: volume("Released", "a"), pod: None, users: Vec::new() };
    let made = plan::plan(&view, &Templates::new(&template("disk"), "image")).actions;
    let [Action::Ensure(made)] = &made[..] else { panic!("{made:?}") };
    let mut made = json!(made.get::<Pod>().unwrap());
    let metadata = json!({"name": "recycler-for-v", "namespace": "storage", "labels": {"a": "b"},
        "annotations": {"pv.kubernetes.io/recycled-claim": "a"}});
    assert_eq!(made["metadata"], metadata);
    assert_eq!(made["spec"]["volumes"], json!([{"name": "disk", "hostPath": {"path": "/data"}}]));
    assert_eq!(made["spec"]["restartPolicy"], "Never");
    made["spec"]["containers"] =
        json!([{"name": "wipe", "volumeMounts": [{"name": "disk", "mountPath": "/d"}]}]);
    let stored = RecycleView { pod: serde_json::from_value(made).unwrap(), ..view };
    assert_eq!(words(plan::plan(&stored, &Templates::new(&template("disk"), "image")).actions), "");
}
