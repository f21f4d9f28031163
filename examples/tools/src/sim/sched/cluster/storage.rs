//! Generates random PVs, PVCs, StorageClasses and CSI objects.

use serde_json::{Value, json};

use super::random::SeededRng;
use super::{HOST, InitialObject, NAMESPACES, ZONE, ZONES};

const DRIVER: &str = "csi.example.com";
/// The maximum number of PVCs per namespace.
const CLAIMS_PER_NAMESPACE: usize = 7;
const VOLUMES: &str = "/api/v1/persistentvolumes";

pub(super) fn items(rng: &mut SeededRng, nodes: usize) -> Vec<InitialObject> {
    let mut items = classes(rng);
    items.push(InitialObject::new(
        "/apis/storage.k8s.io/v1/csidrivers",
        json!({"metadata": {"name": DRIVER}, "spec": {"storageCapacity": rng.chance(70), "attachRequired": true}}),
    ));
    for index in 0..nodes {
        items.extend(csi_node(rng, index));
    }
    for index in 0..rng.below(8) {
        items.push(available_volume(rng, index));
    }
    for namespace in NAMESPACES {
        for index in 0..CLAIMS_PER_NAMESPACE {
            items.extend(claim(rng, namespace, index));
        }
    }
    items.extend((0..rng.below(5)).map(|index| capacity(rng, index)));
    items
}

fn classes(rng: &mut SeededRng) -> Vec<InitialObject> {
    let class = |name: &str, provisioner: &str, mode: &str| {
        json!({"metadata": {"name": name}, "provisioner": provisioner,
        "volumeBindingMode": mode, "reclaimPolicy": "Delete"})
    };
    let mut bounded = class("bounded", DRIVER, "WaitForFirstConsumer");
    bounded["allowedTopologies"] =
        json!([{"matchLabelExpressions": [{"key": ZONE, "values": [rng.choose(ZONES), "z1"]}]}]);
    [
        class("now", DRIVER, "Immediate"),
        class("wait", DRIVER, "WaitForFirstConsumer"),
        class("static", "kubernetes.io/no-provisioner", "WaitForFirstConsumer"),
        bounded,
    ]
    .map(|class| InitialObject::new("/apis/storage.k8s.io/v1/storageclasses", class))
    .into()
}

fn csi_node(rng: &mut SeededRng, index: usize) -> Option<InitialObject> {
    if rng.chance(15) {
        return None;
    }
    let name = format!("node-{index}");
    let mut driver = json!({"name": DRIVER, "nodeID": name, "topologyKeys": [ZONE]});
    if rng.chance(70) {
        driver["allocatable"] = json!({"count": rng.choose_number(&[0, 1, 2, 20])});
    }
    let drivers = if rng.chance(90) { json!([driver]) } else { json!([]) };
    let object = json!({"metadata": {"name": name}, "spec": {"drivers": drivers}});
    Some(InitialObject::new("/apis/storage.k8s.io/v1/csinodes", object))
}

fn volume(rng: &mut SeededRng, name: &str, class: &str) -> Value {
    let mut spec = json!({"storageClassName": class, "capacity": {"storage": rng.choose(&["1Gi", "5Gi", "20Gi"])},
        "accessModes": rng.choose(&["ReadWriteOnce", "ReadWriteOnce", "ReadWriteMany"]).split(' ').collect::<Vec<_>>(),
        "persistentVolumeReclaimPolicy": "Retain"});
    let mut labels = json!({});
    match rng.below(4) {
        0 => spec["hostPath"] = json!({"path": "/data"}),
        1 => {
            spec["gcePersistentDisk"] = json!({"pdName": name});
            labels = rng.fields(&[(ZONE, 70, &["z0", "z1", "z0__z2"])]);
        }
        _ => spec["csi"] = json!({"driver": DRIVER, "volumeHandle": name}),
    }
    match rng.below(3) {
        0 => {
            spec["nodeAffinity"]["required"]["nodeSelectorTerms"] = json!([{"matchExpressions": [
            {"key": ZONE, "operator": "In", "values": [rng.choose(ZONES), rng.choose(ZONES)]}]}])
        }
        1 if rng.chance(40) => {
            spec["nodeAffinity"]["required"]["nodeSelectorTerms"] = json!([{"matchExpressions": [
            {"key": HOST, "operator": "In", "values": [format!("node-{}", rng.below(4))]}]}])
        }
        _ => {}
    }
    if rng.chance(40) {
        labels["speed"] = rng.choose(&["fast", "slow"]).into();
    }
    json!({"metadata": {"name": name, "labels": labels}, "spec": spec})
}

fn available_volume(rng: &mut SeededRng, index: usize) -> InitialObject {
    let class = rng.choose(&["static", "static", "wait"]);
    let volume = volume(rng, &format!("free-{index}"), class);
    InitialObject::new(VOLUMES, volume).with_status(json!({"phase": "Available"}))
}

/// Generates a PVC and, if it is bound, its PV. Either is occasionally omitted to simulate a missing object.
fn claim(rng: &mut SeededRng, namespace: &str, index: usize) -> Vec<InitialObject> {
    let name = format!("claim-{index}");
    let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
    let mode = rng.choose(&["ReadWriteOnce", "ReadWriteOnce", "ReadWriteMany", "ReadWriteOncePod"]);
    let mut spec = json!({"accessModes": [mode], "resources": {"requests": {"storage": rng.choose(&["1Gi", "4Gi", "10Gi"])}}});
    let mut metadata = json!({"name": name, "namespace": namespace});
    let kind = rng.below(10);
    match kind {
        0..5 => {}
        5 => spec["storageClassName"] = "now".into(),
        6 | 7 => spec["storageClassName"] = rng.choose(&["static", "static", "wait"]).into(),
        8 => spec["storageClassName"] = rng.choose(&["bounded", "wait", "missing"]).into(),
        _ => return Vec::new(),
    }
    if kind >= 5 {
        if rng.chance(15) {
            spec["selector"] = json!({"matchLabels": {"speed": "fast"}});
        }
        return vec![InitialObject::new(path, json!({"metadata": metadata, "spec": spec}))];
    }
    let bound = format!("pv-{namespace}-{index}");
    let class = rng.choose(&["wait", "now", "static"]);
    let mut volume = volume(rng, &bound, class);
    volume["spec"]["claimRef"] =
        json!({"kind": "PersistentVolumeClaim", "namespace": namespace, "name": name});
    volume["spec"]["accessModes"] = json!([mode]);
    spec["storageClassName"] = class.into();
    spec["volumeName"] = bound.into();
    metadata["annotations"] = json!({"pv.kubernetes.io/bind-completed": "yes"});
    let phase = if rng.chance(4) { "Lost" } else { "Bound" };
    let claim = InitialObject::new(path, json!({"metadata": metadata, "spec": spec}))
        .with_status(json!({"phase": phase}));
    let volume = InitialObject::new(VOLUMES, volume).with_status(json!({"phase": "Bound"}));
    if rng.chance(4) { vec![claim] } else { vec![volume, claim] }
}

fn capacity(rng: &mut SeededRng, index: usize) -> InitialObject {
    let object = json!({"metadata": {"name": format!("capacity-{index}"), "namespace": "n0"},
        "storageClassName": rng.choose(&["wait", "bounded"]), "capacity": rng.choose(&["0", "3Gi", "50Gi"]),
        "nodeTopology": {"matchLabels": {ZONE: rng.choose(ZONES)}}});
    InitialObject::new("/apis/storage.k8s.io/v1/namespaces/n0/csistoragecapacities", object)
}

/// Randomly adds volumes to a pod spec.
pub(super) fn add_volumes(rng: &mut SeededRng, spec: &mut Value) {
    if rng.chance(25) {
        return;
    }
    let mut volumes = vec![
        json!({"name": "v0", "persistentVolumeClaim": {"claimName": format!("claim-{}", rng.below(CLAIMS_PER_NAMESPACE))}}),
    ];
    if rng.chance(25) {
        let claim = json!({"claimName": format!("claim-{}", rng.below(CLAIMS_PER_NAMESPACE))});
        volumes.push(json!({"name": "v1", "persistentVolumeClaim": claim}));
    }
    match rng.below(12) {
        0 => volumes.push(json!({"name": "v2", "gcePersistentDisk": {"pdName": rng.choose(&["d0", "d1"]), "readOnly": rng.chance(40)}})),
        1 => volumes.push(json!({"name": "v2", "awsElasticBlockStore": {"volumeID": rng.choose(&["e0", "e1"])}})),
        2 => volumes.push(json!({"name": "v2", "rbd": {"monitors": ["m"], "image": rng.choose(&["i0", "i1"]), "readOnly": rng.chance(30)}})),
        3 => volumes.push(json!({"name": "v2", "iscsi": {"targetPortal": "p", "iqn": rng.choose(&["iqn.2001-04.com.example:a", "iqn.2001-04.com.example:b"]), "lun": 0}})),
        4 => {
            let template = json!({"spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "wait",
                "resources": {"requests": {"storage": "1Gi"}}}});
            volumes.push(json!({"name": "v2", "ephemeral": {"volumeClaimTemplate": template}}));
        }
        5 => volumes.push(json!({"name": "v2", "csi": {"driver": DRIVER}})),
        6 => volumes.push(json!({"name": "v2", "emptyDir": {}})),
        _ => {}
    }
    spec["volumes"] = volumes.into();
}
