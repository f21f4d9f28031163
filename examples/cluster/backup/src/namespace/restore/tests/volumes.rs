//! The decision about a PVC's data.

use serde_json::{Value, from_value, json};

use super::super::facts::{TrashEntry, VolumeFacts};
use super::super::ownership::unfinished_mark;
use super::super::volumes::MissingData::{Ambiguous, Foreign, Gone, InUse, Reused, Unreachable};
use super::super::volumes::VolumeState::{Leaving, Missing, Ready, Retained, Trashed, Wrong};
use super::super::volumes::WrongData::{Recycled, Replaced};
use super::super::volumes::{VolumeState, plan};
use super::{object, source};

fn volume(policy: &str, holder: &str, uid: &str) -> Value {
    let holder = holder
        .split_once('/')
        .map(|(namespace, name)| json!({"namespace": namespace, "name": name, "uid": uid}));
    json!({"kind": "PersistentVolume", "spec": {"persistentVolumeReclaimPolicy": policy, "claimRef": holder}})
}

fn claim(namespace: &str, uid: &str, volume: &str) -> Value {
    let metadata = json!({"namespace": namespace, "name": "data", "uid": uid});
    json!({"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"volumeName": volume}})
}

fn trashed(node: &str) -> Value {
    deleted_by("shop/data", node)
}

fn deleted_by(claim: &str, node: &str) -> Value {
    json!({"kind": "trashed", "name": node, "claim": claim})
}

fn fact(kind: &str, name: &str) -> Value {
    json!({"kind": kind, "name": name})
}

fn facts(list: &[Value]) -> VolumeFacts {
    let mut facts = VolumeFacts::default();
    for fact in list {
        let name = fact["name"].as_str().unwrap_or_default().to_owned();
        match fact["kind"].as_str().unwrap() {
            "PersistentVolume" => {
                facts.volumes.extend([("pvc-data".into(), from_value(fact.clone()).unwrap())])
            }
            "PersistentVolumeClaim" => facts.claims.push(from_value(fact.clone()).unwrap()),
            "trashed" => facts.trash.push(TrashEntry {
                volume: "pvc-data".into(),
                node: name,
                claim: fact["claim"].as_str().map(str::to_owned),
            }),
            "unreachable" => facts.unreachable.extend([name]),
            _ => facts.terminating.extend([name]),
        }
    }
    facts
}

/// Plans the PVC `shop/data`, whose volume was on the node `home`, for the namespace `copy`.
#[track_caller]
fn check(list: &[Value], expected: Option<VolumeState>) {
    let source = source(&[
        object("PersistentVolumeClaim", "data", json!({"spec": {"volumeName": "pvc-data"}})),
        object(
            "PersistentVolume",
            "pvc-data",
            json!({"metadata": {"annotations": {"kube-node/local-path-node": "home"}}}),
        ),
    ]);
    assert_eq!(plan(&source, &source.objects[1], "copy", &facts(list)).map(|plan| plan.state), expected);
}

#[test]
fn restore_finds_a_deleted_volume() {
    check(&[], Some(Missing(Gone)));
    check(&[trashed("home"), trashed("home")], Some(Trashed(1)));
    check(&[trashed("moved")], Some(Trashed(0)));
    check(&[trashed("former"), trashed("home")], Some(Trashed(1)));
    check(&[trashed("home"), trashed("other")], Some(Missing(Ambiguous)));
    check(&[trashed("former"), fact("unreachable", "home")], Some(Missing(Unreachable("home".into()))));
    check(&[fact("unreachable", "other")], Some(Missing(Gone)));
}

#[test]
fn restore_takes_no_volume_that_is_in_use() {
    let bound = volume("Delete", "shop/data", "data");
    let original = claim("shop", "data", "pvc-data");
    check(&[bound.clone(), original.clone()], Some(Missing(InUse("shop/data".into()))));
    check(&[bound.clone(), original, fact("terminating", "shop")], Some(Leaving));
    check(&[bound], Some(Leaving));

    check(&[volume("Retain", "shop/data", "data")], Some(Retained { former_uid: "data".into() }));
    check(&[volume("Retain", "bank/data", "x")], Some(Missing(Reused("bank/data".into()))));
    check(&[volume("Retain", "bank/data", "")], Some(Missing(InUse("bank/data".into()))));
    check(&[volume("Retain", "copy/data", "")], Some(Ready));
    check(&[volume("Retain", "", "")], Some(Ready));
    check(&[volume("Recycle", "", "")], Some(Wrong(Recycled)));
}

#[test]
fn restore_continues_with_an_existing_claim() {
    let finished = claim("copy", "new", "pvc-data");
    let mut unfinished = finished.clone();
    unfinished["metadata"]["managedFields"] = json!([unfinished_mark("v1")]);
    let bound = volume("Delete", "copy/data", "new");

    check(&[finished.clone(), trashed("home")], Some(Trashed(0)));
    check(&[unfinished.clone(), bound.clone(), trashed("home")], Some(Trashed(0)));
    check(&[unfinished, bound.clone()], Some(Ready));
    check(&[finished, bound, trashed("former")], Some(Ready));

    check(&[claim("copy", "new", "empty"), trashed("home")], Some(Wrong(Replaced)));
    check(&[claim("copy", "new", "empty")], None);
}

#[test]
fn restore_finds_a_volume_that_is_newer_than_the_backup() {
    let source = source(&[object("PersistentVolumeClaim", "data", json!({"spec": {}}))]);
    let data =
        |list: &[Value]| plan(&source, &source.objects[1], "shop", &facts(list)).map(|plan| plan.state);

    assert_eq!(data(&[]), None);
    assert_eq!(data(&[trashed("home")]), Some(Trashed(0)));
}

#[test]
fn restore_rebinds_only_a_volume_that_the_claim_was_bound_to() {
    let retained = facts(&[volume("Retain", "shop/data", "other")]);
    let rebound = Retained { former_uid: "other".into() };

    for (saved_holder, expected) in [("data", rebound), ("other", Missing(Reused("shop/data".into())))] {
        let source = source(&[
            object("PersistentVolumeClaim", "data", json!({"spec": {"volumeName": "nfs"}})),
            object("PersistentVolume", "nfs", volume("Retain", "shop/data", saved_holder)),
        ]);
        let volumes = [("nfs".to_owned(), retained.volumes["pvc-data"].clone())].into();
        let facts = VolumeFacts { volumes, ..VolumeFacts::default() };
        assert_eq!(plan(&source, &source.objects[1], "shop", &facts).unwrap().state, expected);
    }
}

#[test]
fn restore_takes_only_its_own_claims_deleted_volume() {
    check(&[deleted_by("bank/data", "home")], Some(Missing(Foreign("bank/data".into()))));
    check(&[deleted_by("shop/other", "home")], Some(Missing(Foreign("shop/other".into()))));
    check(&[trashed("home"), deleted_by("bank/data", "home")], Some(Missing(Foreign("bank/data".into()))));
    check(&[deleted_by("copy/data", "home")], Some(Trashed(0)));
}
