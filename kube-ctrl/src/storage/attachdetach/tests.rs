use super::plan::{self, attachment_name, plan};
use super::{ActualAttachment, AttachDetachReconcileInput, DesiredAttachment};
use crate::objects::pods::Pod;
use crate::runner::{Action, Plan};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const DISK: &str = "kubernetes.io/csi/disk.example.com^7";

fn from_json<K: DeserializeOwned>(value: Value) -> Arc<K> {
    Arc::new(serde_json::from_value(value).unwrap())
}

fn at(minute: i64) -> Timestamp {
    Timestamp::from_second(1_767_225_600 + 60 * minute).unwrap()
}

fn volume() -> Arc<PersistentVolume> {
    let source = json!({"driver": "disk.example.com", "volumeHandle": "7"});
    from_json(json!({"metadata": {"name": "pv"}, "spec": {"accessModes": ["ReadWriteOnce"], "csi": source}}))
}

fn pod(name: &str) -> Arc<Pod> {
    from_json(json!({"metadata": {"namespace": "ns", "name": name}, "spec": {"containers": []}}))
}

fn node(ready: bool, status: Value) -> Option<Arc<Node>> {
    let mut status = status;
    status["conditions"] = json!([{"type": "Ready", "status": if ready { "True" } else { "False" }}]);
    Some(from_json(json!({"metadata": {"name": "n", "uid": "u", "resourceVersion": "7"}, "status": status})))
}

fn attachment(status: Value) -> Arc<VolumeAttachment> {
    let source = json!({"persistentVolumeName": "pv"});
    let spec = json!({"attacher": "disk.example.com", "nodeName": "n", "source": source});
    from_json(json!({"metadata": {"name": attachment_name(&volume(), "n")}, "spec": spec, "status": status}))
}

fn desired_attachments(multi_attach_conflict: Option<Vec<Arc<Pod>>>) -> BTreeMap<String, DesiredAttachment> {
    let desired = DesiredAttachment { volume: volume(), pods: vec![pod("web")], multi_attach_conflict };
    BTreeMap::from([(attachment_name(&volume(), "n").unwrap(), desired)])
}

fn view(
    node: Option<Arc<Node>>,
    desired: BTreeMap<String, DesiredAttachment>,
    status: Option<(Value, Option<i64>)>,
) -> AttachDetachReconcileInput {
    let actual = status.map(|(status, since)| ActualAttachment {
        attachment: attachment(status),
        volume: Some(volume()),
        detach_requested_at: since.map(at),
    });
    let actual: Vec<ActualAttachment> = actual.into_iter().collect();
    let new_failures = plan::attach_failures(&desired, &actual);
    AttachDetachReconcileInput {
        name: "n".into(),
        node,
        desired,
        actual,
        new_failures,
        force_detach_timeout: crate::Config::default().force_detach_after,
    }
}

/// Summarizes each action of a plan as a string.
fn summarize(plan: &Plan) -> Vec<String> {
    let describe = |action: &Action| match action {
        Action::Ensure(object) => {
            format!("attach {}", object.get::<VolumeAttachment>().unwrap().spec.node_name)
        }
        Action::Delete(_) => "detach".to_owned(),
        Action::Patch(patch) => patch.body["status"]["volumesAttached"].to_string(),
        Action::Event(note) => note.message.clone(),
        other => panic!("{other:?}"),
    };
    plan.actions.iter().map(describe).collect()
}

#[test]
fn attachment_name_matches_external_attacher_format() {
    let expected = "csi-bd8a0b5b171ace718243857b93dae0eb7e4c1127693dacec404dc57017a6f7e5";
    assert_eq!(attachment_name(&volume(), "n").as_deref(), Some(expected));
    assert_ne!(attachment_name(&volume(), "n"), attachment_name(&volume(), "m"));
}

#[test]
fn pod_volume_is_attached_then_reported_in_node_status() {
    let empty = || node(true, json!({}));
    assert_eq!(summarize(&plan(&view(empty(), desired_attachments(None), None), at(0))), ["attach n"]);
    let waiting = view(empty(), desired_attachments(None), Some((json!({"attached": false}), None)));
    assert_eq!(summarize(&plan(&waiting, at(0))), [""; 0]);
    let attached = view(empty(), desired_attachments(None), Some((json!({"attached": true}), None)));
    let list = json!([{"devicePath": "", "name": DISK}]).to_string();
    let done = "AttachVolume.Attach succeeded for volume \"pv\" ".to_owned();
    assert_eq!(summarize(&plan(&attached, at(0))), [list, done]);
    let known = node(true, json!({"volumesAttached": [{"name": DISK, "devicePath": ""}]}));
    let settled = view(known, desired_attachments(None), Some((json!({"attached": true}), None)));
    assert_eq!(summarize(&plan(&settled, at(0))), [""; 0]);
}

#[test]
fn multi_attach_conflict_and_attach_error_emit_events() {
    let blocked = view(node(true, json!({})), desired_attachments(Some(vec![pod("db")])), None);
    let why = "Multi-Attach error for volume \"pv\" Volume is already used by pod(s) db";
    assert_eq!(summarize(&plan(&blocked, at(0))), [why]);
    let error = json!({"attached": false, "attachError": {"message": "no such disk"}});
    let failed = view(node(true, json!({})), desired_attachments(None), Some((error, None)));
    assert_eq!(
        summarize(&plan(&failed, at(0))),
        ["AttachVolume.Attach failed for volume \"pv\" : no such disk"]
    );
}

#[test]
fn detach_waits_for_unmount_or_force_detach_timeout() {
    let status = json!({"volumesAttached": [{"name": DISK, "devicePath": ""}], "volumesInUse": [DISK]});
    let idle = json!({"volumesAttached": [{"name": DISK, "devicePath": ""}]});
    let check = |node, minute, expected: &[&str], requeue_seconds: Option<u64>| {
        let view = view(node, BTreeMap::new(), Some((json!({"attached": true}), Some(0))));
        let plan = plan(&view, at(minute));
        assert_eq!(summarize(&plan), expected);
        assert_eq!(plan.requeue.map(|after| after.as_secs()), requeue_seconds);
    };
    check(node(true, idle), 0, &["[]", "detach"], None);
    check(node(true, status.clone()), 99, &[], None);
    check(node(false, status.clone()), 2, &[], Some(240));
    check(node(false, status), 6, &["[]", "detach"], None);
    check(None, 2, &[], Some(240));
    check(None, 6, &["detach"], None);
}

#[test]
fn disabled_force_detach_keeps_volume_on_unready_node() {
    let status = json!({"volumesAttached": [{"name": DISK, "devicePath": ""}], "volumesInUse": [DISK]});
    for node in [node(false, status), None] {
        let view = view(node, BTreeMap::new(), Some((json!({"attached": true}), Some(0))));
        assert_eq!(
            plan(&AttachDetachReconcileInput { force_detach_timeout: None, ..view }, at(99)),
            Plan::nothing()
        );
    }
}

#[test]
fn detach_status_patch_has_resource_version_precondition() {
    let volumes = |names: &[&str]| json!({"volumesAttached": names.iter().map(|name| json!({"name": name, "devicePath": ""})).collect::<Value>()});
    let version = |status: Value, desired: BTreeMap<_, _>, detach_requested_at| {
        let plan = plan(
            &view(node(true, status), desired, Some((json!({"attached": true}), detach_requested_at))),
            at(0),
        );
        let Some(Action::Patch(patch)) = plan.actions.first() else { panic!("{plan:?}") };
        patch.body["metadata"]["resourceVersion"].as_str().map(str::to_owned)
    };
    assert_eq!(version(volumes(&[DISK]), BTreeMap::new(), Some(0)).as_deref(), Some("7"));
    assert_eq!(
        version(volumes(&[]), desired_attachments(None), None),
        None,
        "what is added takes nothing away"
    );
}

#[test]
fn force_detach_reason_is_timeout_or_out_of_service() {
    let check = |taint: &str, minute, expected: &[&str]| {
        let mut node = node(false, json!({"volumesInUse": [DISK]})).unwrap();
        let taints = json!({"taints": [{"key": taint, "effect": "NoExecute"}]});
        Arc::make_mut(&mut node).spec = serde_json::from_value(taints).unwrap();
        let view = view(Some(node), BTreeMap::new(), Some((json!({"attached": true}), Some(0))));
        assert_eq!(plan::force_detach_reasons(&view, at(minute)), expected);
    };
    check("other", 5, &[]);
    check("other", 6, &["timeout"]);
    check("node.kubernetes.io/out-of-service", 0, &["out-of-service"]);
}

#[test]
fn attachment_whose_pv_is_gone_adds_no_empty_name_to_node_status() {
    let mut input = view(node(true, json!({})), BTreeMap::new(), Some((json!({"attached": true}), None)));
    input.actual[0].volume = None;
    assert_eq!(summarize(&plan(&input, at(0))), [""; 0]);
}

#[test]
fn attachment_without_unique_volume_name_is_not_detached() {
    let other = json!({"devicePath": "/dev/x", "name": "kubernetes.io/csi/old.example.com^1"});
    let old = from_json(json!({"metadata": {"name": "pv"}, "spec": {"hostPath": {"path": "/x"}}}));
    let attached = || Some((json!({"attached": true}), Some(0)));
    let status = json!({"volumesAttached": [other, {"name": DISK, "devicePath": ""}]});
    for (volume, name) in [(Some(old), "csi-1"), (None, "by-hand")] {
        let mut one = view(node(true, json!({"volumesAttached": [other]})), BTreeMap::new(), attached());
        one.actual[0].volume = volume;
        Arc::make_mut(&mut one.actual[0].attachment).metadata.name = Some(name.into());
        assert_eq!(summarize(&plan(&one, at(99))), [""; 0]);
        let mut both = view(node(true, status.clone()), BTreeMap::new(), attached());
        both.actual.append(&mut one.actual);
        assert_eq!(summarize(&plan(&both, at(99))), [json!([other]).to_string(), "detach".to_owned()]);
    }
}

#[test]
fn attachment_of_deleted_volume_is_detached_once_unmounted() {
    let attached = json!([{"name": DISK, "devicePath": ""}]);
    for (status, expected) in [
        (json!({"volumesAttached": attached, "volumesInUse": [DISK]}), &[][..]),
        (json!({"volumesAttached": attached}), &["[]", "detach"]),
        (json!({}), &["detach"]),
    ] {
        let mut view = view(node(true, status), BTreeMap::new(), Some((json!({"attached": true}), Some(0))));
        view.actual[0].volume = None;
        assert_eq!(summarize(&plan(&view, at(99))), expected);
    }
}
