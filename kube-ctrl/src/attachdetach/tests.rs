use super::plan::{self, name, plan};
use super::{Present, View, Wanted};
use crate::pods::Pod;
use crate::runner::{Action, Plan};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const DISK: &str = "kubernetes.io/csi/disk.example.com^7";

fn from<K: DeserializeOwned>(value: Value) -> Arc<K> {
    Arc::new(serde_json::from_value(value).unwrap())
}

fn at(minute: i64) -> Timestamp {
    Timestamp::from_second(1_767_225_600 + 60 * minute).unwrap()
}

fn volume() -> Arc<PersistentVolume> {
    let source = json!({"driver": "disk.example.com", "volumeHandle": "7"});
    from(json!({"metadata": {"name": "pv"}, "spec": {"accessModes": ["ReadWriteOnce"], "csi": source}}))
}

fn pod(name: &str) -> Arc<Pod> {
    from(json!({"metadata": {"namespace": "ns", "name": name}, "spec": {"containers": []}}))
}

fn node(ready: bool, status: Value) -> Option<Arc<Node>> {
    let mut status = status;
    status["conditions"] = json!([{"type": "Ready", "status": if ready { "True" } else { "False" }}]);
    Some(from(json!({"metadata": {"name": "n", "uid": "u", "resourceVersion": "7"}, "status": status})))
}

fn attachment(status: Value) -> Arc<VolumeAttachment> {
    let source = json!({"persistentVolumeName": "pv"});
    let spec = json!({"attacher": "disk.example.com", "nodeName": "n", "source": source});
    from(json!({"metadata": {"name": name(&volume(), "n")}, "spec": spec, "status": status}))
}

fn wanted(taken: Option<Vec<Arc<Pod>>>) -> BTreeMap<String, Wanted> {
    let wanted = Wanted { volume: volume(), pods: vec![pod("web")], taken };
    BTreeMap::from([(name(&volume(), "n").unwrap(), wanted)])
}

fn view(
    node: Option<Arc<Node>>,
    wanted: BTreeMap<String, Wanted>,
    status: Option<(Value, Option<i64>)>,
) -> View {
    let present = status.map(|(status, since)| Present {
        attachment: attachment(status),
        volume: Some(volume()),
        unwanted: since.map(at),
    });
    let present: Vec<Present> = present.into_iter().collect();
    let news = plan::problems(&wanted, &present);
    View { name: "n".into(), node, wanted, present, news, patience: Some(super::PATIENCE) }
}

/// What a plan does, in words.
fn told(plan: &Plan) -> Vec<String> {
    let word = |action: &Action| match action {
        Action::Ensure(object) => {
            format!("attach {}", object.get::<VolumeAttachment>().unwrap().spec.node_name)
        }
        Action::Delete(_) => "detach".to_owned(),
        Action::Patch(patch) => patch.body["status"]["volumesAttached"].to_string(),
        Action::Event(note) => note.message.clone(),
        other => panic!("{other:?}"),
    };
    plan.actions.iter().map(word).collect()
}

#[test]
fn an_attachment_has_the_name_that_attachers_expect() {
    let expected = "csi-bd8a0b5b171ace718243857b93dae0eb7e4c1127693dacec404dc57017a6f7e5";
    assert_eq!(name(&volume(), "n").as_deref(), Some(expected));
    assert_ne!(name(&volume(), "n"), name(&volume(), "m"));
}

#[test]
fn what_a_pod_uses_is_attached_and_then_told() {
    let empty = || node(true, json!({}));
    assert_eq!(told(&plan(&view(empty(), wanted(None), None), at(0))), ["attach n"]);
    let waiting = view(empty(), wanted(None), Some((json!({"attached": false}), None)));
    assert_eq!(told(&plan(&waiting, at(0))), [""; 0]);
    let attached = view(empty(), wanted(None), Some((json!({"attached": true}), None)));
    let list = json!([{"devicePath": "", "name": DISK}]).to_string();
    let done = "AttachVolume.Attach succeeded for volume \"pv\" ".to_owned();
    assert_eq!(told(&plan(&attached, at(0))), [list, done]);
    let known = node(true, json!({"volumesAttached": [{"name": DISK, "devicePath": ""}]}));
    let settled = view(known, wanted(None), Some((json!({"attached": true}), None)));
    assert_eq!(told(&plan(&settled, at(0))), [""; 0]);
}

#[test]
fn what_is_on_another_node_is_not_attached_and_a_failure_is_told() {
    let blocked = view(node(true, json!({})), wanted(Some(vec![pod("db")])), None);
    let why = "Multi-Attach error for volume \"pv\" Volume is already used by pod(s) db";
    assert_eq!(told(&plan(&blocked, at(0))), [why]);
    let error = json!({"attached": false, "attachError": {"message": "no such disk"}});
    let failed = view(node(true, json!({})), wanted(None), Some((error, None)));
    assert_eq!(told(&plan(&failed, at(0))), ["AttachVolume.Attach failed for volume \"pv\" : no such disk"]);
}

#[test]
fn a_volume_is_detached_once_it_is_not_mounted_or_its_node_is_lost() {
    let status = json!({"volumesAttached": [{"name": DISK, "devicePath": ""}], "volumesInUse": [DISK]});
    let idle = json!({"volumesAttached": [{"name": DISK, "devicePath": ""}]});
    let check = |node, minute, expected: &[&str], again: Option<u64>| {
        let view = view(node, BTreeMap::new(), Some((json!({"attached": true}), Some(0))));
        let plan = plan(&view, at(minute));
        assert_eq!(told(&plan), expected);
        assert_eq!(plan.requeue.map(|after| after.as_secs()), again);
    };
    check(node(true, idle), 0, &["[]", "detach"], None);
    check(node(true, status.clone()), 99, &[], None);
    check(node(false, status.clone()), 2, &[], Some(240));
    check(node(false, status), 6, &["[]", "detach"], None);
    check(None, 2, &[], Some(240));
    check(None, 6, &["detach"], None);
}

#[test]
fn a_volume_stays_with_a_lost_node_where_nothing_is_forced() {
    let status = json!({"volumesAttached": [{"name": DISK, "devicePath": ""}], "volumesInUse": [DISK]});
    for node in [node(false, status), None] {
        let view = view(node, BTreeMap::new(), Some((json!({"attached": true}), Some(0))));
        assert_eq!(plan(&View { patience: None, ..view }, at(99)), Plan::nothing());
    }
}

#[test]
fn what_a_node_begins_to_use_is_not_taken_from_it() {
    let volumes = |names: &[&str]| json!({"volumesAttached": names.iter().map(|name| json!({"name": name, "devicePath": ""})).collect::<Value>()});
    let version = |status: Value, wanted: BTreeMap<_, _>, unwanted| {
        let plan =
            plan(&view(node(true, status), wanted, Some((json!({"attached": true}), unwanted))), at(0));
        let Some(Action::Patch(patch)) = plan.actions.first() else { panic!("{plan:?}") };
        patch.body["metadata"]["resourceVersion"].as_str().map(str::to_owned)
    };
    assert_eq!(version(volumes(&[DISK]), BTreeMap::new(), Some(0)).as_deref(), Some("7"));
    assert_eq!(version(volumes(&[]), wanted(None), None), None, "what is added takes nothing away");
}

#[test]
fn it_is_counted_why_a_volume_goes_that_may_be_mounted() {
    let check = |taint: &str, minute, expected: &[&str]| {
        let mut node = node(false, json!({"volumesInUse": [DISK]})).unwrap();
        let taints = json!({"taints": [{"key": taint, "effect": "NoExecute"}]});
        Arc::make_mut(&mut node).spec = serde_json::from_value(taints).unwrap();
        let view = view(Some(node), BTreeMap::new(), Some((json!({"attached": true}), Some(0))));
        assert_eq!(plan::forced(&view, at(minute)), expected);
    };
    check("other", 5, &[]);
    check("other", 6, &["timeout"]);
    check("node.kubernetes.io/out-of-service", 0, &["out-of-service"]);
}

#[test]
fn what_has_no_name_to_compare_stays() {
    let other = json!({"devicePath": "/dev/x", "name": "kubernetes.io/csi/old.example.com^1"});
    let old = from(json!({"metadata": {"name": "pv"}, "spec": {"hostPath": {"path": "/x"}}}));
    let attached = || Some((json!({"attached": true}), Some(0)));
    let status = json!({"volumesAttached": [other, {"name": DISK, "devicePath": ""}]});
    for volume in [Some(old), None] {
        let mut one = view(node(true, json!({"volumesAttached": [other]})), BTreeMap::new(), attached());
        one.present[0].volume = volume;
        assert_eq!(told(&plan(&one, at(99))), [""; 0]);
        let mut both = view(node(true, status.clone()), BTreeMap::new(), attached());
        both.present.append(&mut one.present);
        assert_eq!(told(&plan(&both, at(99))), [json!([other]).to_string(), "detach".to_owned()]);
    }
}
