use super::*;
use crate::runner::{Action, Object};
use serde_json::{Value, json};

/// Sets fields of a JSON object by their slash-separated paths.
fn with_fields(mut object: Value, fields: &[(&str, Value)]) -> Value {
    for (path, value) in fields {
        let mut at = &mut object;
        let mut rest = *path;
        while let Some((head, tail)) = rest.split_once('/') {
            at = &mut at[head];
            rest = tail;
        }
        at[rest] = value.clone();
    }
    object
}

fn claim(fields: &[(&str, Value)]) -> Arc<PersistentVolumeClaim> {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "slow", "resources": {"requests": {"storage": "2Gi"}}});
    let meta = json!({"name": "data", "namespace": "ns", "uid": "c"});
    let claim = json!({"metadata": meta, "spec": spec, "status": {"phase": "Pending"}});
    Arc::new(serde_json::from_value(with_fields(claim, fields)).unwrap())
}

fn volume(name: &str, fields: &[(&str, Value)]) -> Arc<PersistentVolume> {
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "slow", "capacity": {"storage": "2Gi"}});
    let volume =
        json!({"metadata": {"name": name, "uid": name}, "spec": spec, "status": {"phase": "Available"}});
    Arc::new(serde_json::from_value(with_fields(volume, fields)).unwrap())
}

fn class(provisioner: &str, mode: &str) -> Option<Arc<StorageClass>> {
    let class = json!({"metadata": {"name": "slow"}, "provisioner": provisioner, "volumeBindingMode": mode});
    Some(Arc::new(serde_json::from_value(class).unwrap()))
}

fn view(claim: Arc<PersistentVolumeClaim>, volumes: Vec<Arc<PersistentVolume>>) -> ClaimView {
    ClaimView {
        claim,
        class: class("x.y/z", "Immediate"),
        default_class: None,
        volumes,
        unscheduled_pods: Vec::new(),
    }
}

/// Summarizes each action of a plan as a short string.
fn summarize(plan: Plan) -> Vec<String> {
    let describe = |action: &Action| match action {
        Action::Update(Object::PersistentVolume(volume)) => {
            let claim = claim_of(volume).and_then(|claim| claim.uid.clone());
            format!("{} for {}", volume.metadata.name.as_deref().unwrap(), claim.as_deref().unwrap_or("-"))
        }
        Action::Update(Object::PersistentVolumeClaim(claim)) => {
            let spec = claim.spec.as_ref().unwrap();
            format!("claim on {}", spec.volume_name.as_deref().unwrap_or("-"))
        }
        Action::Amend(patch) => {
            format!("{} {}", patch.target.key.name, patch.body["status"]["phase"].as_str().unwrap())
        }
        Action::Event(note) => format!("{}: {}", note.reason, note.message),
        other => panic!("{other:?}"),
    };
    plan.actions.iter().map(describe).collect()
}

fn claim_ref_field(name: &str, uid: Value) -> (&'static str, Value) {
    ("spec/claimRef", json!({"namespace": "ns", "name": name, "uid": uid}))
}

#[test]
fn pvc_binds_to_smallest_matching_pv() {
    let size = |size: &str| ("spec/capacity/storage", json!(size));
    let volumes = vec![
        volume("large", &[size("9Gi")]),
        volume("small", &[size("1Gi")]),
        volume("many", &[size("2Gi"), ("spec/accessModes", json!(["ReadWriteOnce", "ReadWriteMany"]))]),
        volume("read", &[("spec/accessModes", json!(["ReadOnlyMany"]))]),
        volume("block", &[("spec/volumeMode", json!("Block"))]),
        volume("released", &[("status/phase", json!("Released"))]),
        volume("leaving", &[("metadata/deletionTimestamp", json!("2026-01-01T00:00:00Z"))]),
        volume("taken", &[claim_ref_field("other", Value::Null)]),
        volume("fit", &[size("3Gi"), ("metadata/labels", json!({"disk": "ssd"}))]),
    ];
    let bound = ["fit for c", "fit Bound", "claim on fit", "data Bound"];
    assert_eq!(summarize(claim::plan(&view(claim(&[]), volumes.clone()))), bound);
    let with_selector = claim(&[("spec/selector", json!({"matchLabels": {"disk": "ssd"}}))]);
    assert_eq!(summarize(claim::plan(&view(with_selector, volumes.clone()))), bound);
    let mut delayed = view(claim(&[]), volumes);
    delayed.class = class("x.y/z", "WaitForFirstConsumer");
    let wait_message = "WaitForFirstConsumer: waiting for first consumer to be created before binding";
    assert_eq!(summarize(claim::plan(&delayed)), [wait_message]);
    delayed.unscheduled_pods = vec!["a".into(), "b".into()];
    assert_eq!(
        summarize(claim::plan(&delayed)),
        ["WaitForPodScheduled: waiting for pods a,b to be scheduled"]
    );
    // A PV that the scheduler has pre-bound is used regardless of its StorageClass.
    delayed.volumes.push(volume(
        "chosen",
        &[claim_ref_field("data", json!("c")), ("spec/storageClassName", json!("x"))],
    ));
    assert_eq!(summarize(claim::plan(&delayed)), ["chosen Bound", "claim on chosen", "data Bound"]);
}

#[test]
fn local_path_claim_with_immediate_binding_gets_a_warning() {
    let mut immediate = view(claim(&[]), Vec::new());
    immediate.class = class(crate::storage::localpath::PROVISIONER, "Immediate");
    let event = summarize(claim::plan(&immediate)).pop().unwrap();
    assert!(event.starts_with("ProvisioningFailed") && event.ends_with("WaitForFirstConsumer"), "{event}");
    immediate.claim =
        claim(&[("metadata/annotations", json!({crate::objects::storage::SELECTED_NODE: "a"}))]);
    assert!(summarize(claim::plan(&immediate)).pop().unwrap().starts_with("ExternalProvisioning"));
}

#[test]
fn unmatched_pvc_requests_provisioning_or_emits_event() {
    let mut unmatched = view(claim(&[]), Vec::new());
    let actions = summarize(claim::plan(&unmatched));
    assert_eq!(actions[0], "claim on -");
    assert!(actions[1].starts_with("ExternalProvisioning: Waiting for a volume to be created either by the external provisioner 'x.y/z'"), "{actions:?}");
    for (class, message) in [
        (
            class("kubernetes.io/no-provisioner", "Immediate"),
            "no volume plugin matched name: kubernetes.io/no-provisioner",
        ),
        (None, "storageclass.storage.k8s.io \"slow\" not found"),
    ] {
        unmatched.class = class;
        assert_eq!(summarize(claim::plan(&unmatched)), [format!("ProvisioningFailed: {message}")]);
    }
    let mut classless = view(claim(&[("spec/storageClassName", Value::Null)]), Vec::new());
    let no_class_message =
        "FailedBinding: no persistent volumes available for this claim and no storage class is set";
    assert_eq!(summarize(claim::plan(&classless)), [no_class_message]);
    classless.default_class = Some("slow".into());
    assert_eq!(summarize(claim::plan(&classless)), ["claim on -"], "it gets the class first");
}

#[test]
fn pvc_with_volume_name_binds_only_to_that_pv() {
    let named = || claim(&[("spec/volumeName", json!("v"))]);
    let check = |volume: Vec<Arc<PersistentVolume>>, expected: &[&str]| {
        assert_eq!(summarize(claim::plan(&view(named(), volume))), expected);
    };
    check(vec![], &[]);
    check(vec![volume("v", &[])], &["v for c", "v Bound", "claim on v", "data Bound"]);
    check(
        vec![volume("v", &[claim_ref_field("data", Value::Null)])],
        &["v for c", "v Bound", "claim on v", "data Bound"],
    );
    let other = volume("v", &[claim_ref_field("other", json!("o"))]);
    check(vec![other], &["FailedBinding: volume \"v\" already bound to a different claim."]);
    let small = volume("v", &[("spec/capacity/storage", json!("1Gi"))]);
    check(vec![small], &["VolumeMismatch: Cannot bind to requested volume \"v\": requested PV is too small"]);
}

#[test]
fn bound_pvc_stays_bound_or_becomes_lost() {
    let bound = |volume: Value| {
        let annotations = json!({BIND_COMPLETED: "yes"});
        let status =
            json!({"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "2Gi"}});
        claim(&[("metadata/annotations", annotations), ("spec/volumeName", volume), ("status", status)])
    };
    let check = |name: Value, volume: Vec<Arc<PersistentVolume>>, expected: &[&str]| {
        assert_eq!(summarize(claim::plan(&view(bound(name), volume))), expected);
    };
    let ours = [claim_ref_field("data", json!("c")), ("status/phase", json!("Bound"))];
    check(json!("v"), vec![volume("v", &ours)], &[]);
    check(json!("v"), vec![volume("v", &[])], &["v for c", "v Bound"]);
    check(
        json!("v"),
        vec![],
        &["data Lost", "ClaimLost: Bound claim has lost its PersistentVolume. Data on the volume is lost!"],
    );
    check(
        Value::Null,
        vec![],
        &[
            "data Lost",
            "ClaimLost: Bound claim has lost reference to PersistentVolume. Data on the volume is lost!",
        ],
    );
    let stolen = volume("v", &[claim_ref_field("data", json!("other"))]);
    check(
        json!("v"),
        vec![stolen],
        &[
            "data Lost",
            "ClaimMisbound: Two claims are bound to the same volume, this one is bound incorrectly",
        ],
    );
}

#[tokio::test]
async fn manually_bound_pvc_keeps_its_pv() {
    let version = ("metadata/resourceVersion", json!("1"));
    let status = json!({"phase": "Bound", "accessModes": ["ReadWriteOnce"]});
    let old = [
        version.clone(),
        ("metadata/name", json!("old")),
        ("spec/volumeName", json!("v")),
        ("status", status),
    ];
    let of_another_class = volume("v", &[("spec/storageClassName", json!("fast"))]);
    let kept = summarize(claim::plan(&view(claim(&old), vec![of_another_class])));
    assert_eq!(kept, ["v for c", "v Bound", "claim on v"]);

    let informers = Informers::unresponsive();
    let binder = ClaimBinder::new(&informers);
    let claims = [claim(&old), claim(std::slice::from_ref(&version))].map(Arc::unwrap_or_clone);
    binder.claims.replace(claims.to_vec(), 1);
    binder.volumes.replace(
        ["v", "w"].map(|name| Arc::unwrap_or_clone(volume(name, std::slice::from_ref(&version)))).to_vec(),
        1,
    );
    let new = binder.observe(&Key::new("ns", "data")).await.unwrap().unwrap();
    let names: Vec<_> = new.volumes.iter().filter_map(|volume| volume.metadata.name.as_deref()).collect();
    assert_eq!(names, ["w"], "the other one is in use");
}

#[test]
fn pv_phase_follows_pvc_and_reclaim_policy() {
    let provisioned = ("metadata/annotations", json!({"pv.kubernetes.io/provisioned-by": "x.y/z"}));
    let bound_by_controller =
        ("metadata/annotations", json!({"pv.kubernetes.io/bound-by-controller": "yes"}));
    let policy = |policy: &str| ("spec/persistentVolumeReclaimPolicy", json!(policy));
    let ours = claim_ref_field("data", json!("c"));
    let bound = ("status/phase", json!("Bound"));
    let on = |volume: &str| ClaimRefState::Exists(claim(&[("spec/volumeName", json!(volume))]));
    let failed = "VolumeFailedDelete: error getting deleter volume plugin for volume \"v\": no deletable volume plugin matched";
    type PvPhaseTestCase<'a> = (&'a [(&'static str, Value)], ClaimRefState, &'a [&'a str]);
    let cases: [PvPhaseTestCase<'_>; 9] = [
        (&[("status", Value::Null)], ClaimRefState::Unbound, &["v Available"]),
        (std::slice::from_ref(&ours), on("v"), &["v Bound"]),
        (&[ours.clone(), bound.clone()], on("v"), &[]),
        (&[ours.clone(), bound.clone(), policy("Retain")], ClaimRefState::Deleted, &["v Released"]),
        (
            &[ours.clone(), bound.clone(), policy("Delete"), provisioned.clone()],
            ClaimRefState::Deleted,
            &["v Released"],
        ),
        (
            &[ours.clone(), bound.clone(), policy("Delete")],
            ClaimRefState::Deleted,
            &["v Released", "v Failed", failed],
        ),
        (&[ours.clone(), bound.clone(), policy("Delete"), provisioned], on("other"), &["v Released"]),
        (&[ours.clone(), bound.clone(), bound_by_controller], on("other"), &["v for -", "v Available"]),
        (&[ours.clone(), bound], ClaimRefState::Exists(claim(&[])), &[]),
    ];
    for (fields, claim, expected) in cases {
        let view = VolumeView { volume: volume("v", fields), claim };
        assert_eq!(summarize(volume::plan(&view)), expected, "{fields:?}");
    }
}

#[tokio::test]
async fn pvc_considers_one_pv_of_each_size() {
    let binder = ClaimBinder::new(&Informers::unresponsive());
    let selector = ("spec/selector", json!({"matchLabels": {"disk": "ssd"}}));
    binder.claims.apply(Arc::unwrap_or_clone(claim(&[selector])));
    for size in ["1Gi", "3Gi", "10Gi"] {
        for (name, disk) in [("a", "hdd"), ("b", "ssd"), ("c", "ssd")] {
            let fields = [("spec/capacity/storage", json!(size)), ("metadata/labels/disk", json!(disk))];
            binder.volumes.apply(Arc::unwrap_or_clone(volume(&format!("{name}{size}"), &fields)));
        }
    }
    let view = binder.observe(&Key::new("ns", "data")).await.unwrap().unwrap();
    assert_eq!(view.volumes.len(), 2);
    assert_eq!(summarize(claim::plan(&view))[0], "b3Gi for c");
}

#[tokio::test]
async fn pending_pvcs_are_enqueued_only_for_available_pv() {
    let binder = ClaimBinder::new(&Informers::unresponsive());
    for name in ["a", "b", "c"] {
        binder.claims.apply(Arc::unwrap_or_clone(claim(&[("metadata/name", json!(name))])));
    }
    let available = volume("v", &[]);
    let bound = volume("v", &[claim_ref_field("a", json!("c"))]);
    let enqueued = |old: &Arc<_>, new: &Arc<_>| {
        let change = Change { old: Some(Arc::clone(old)), new: Some(Arc::clone(new)) };
        let (delay, waiting) = waiting_claims(&binder.claims, &change);
        (affected_claims(&binder.claims, &change).len(), waiting.len(), delay.as_millis())
    };
    assert_eq!([enqueued(&available, &bound), enqueued(&bound, &available)], [(1, 0, 0), (1, 3, 2)]);
}

#[test]
fn pvc_gets_capacity_from_before_unfinished_resize() {
    let resizing = ("metadata/annotations", json!({"volume.alpha.kubernetes.io/pre-resize-capacity": "1Gi"}));
    let plan = claim::plan(&view(claim(&[]), vec![volume("v", &[resizing])]));
    let Some(Action::Amend(patch)) = plan.actions.last() else { panic!("{plan:?}") };
    assert_eq!(patch.body["status"]["capacity"]["storage"], "1Gi");
}

#[test]
fn migrated_pv_is_released_for_its_csi_driver() {
    let migrated = ("metadata/annotations", json!({"pv.kubernetes.io/migrated-to": "ebs.csi.aws.com"}));
    let volume = volume("v", &[migrated, ("spec/persistentVolumeReclaimPolicy", json!("Delete"))]);
    assert_eq!(
        summarize(volume::plan(&VolumeView { volume, claim: ClaimRefState::Deleted })),
        ["v Released"]
    );
}

#[test]
fn pending_pvc_repeats_its_event() {
    assert!(claim::plan(&view(claim(&[]), Vec::new())).requeue.is_some());
}

#[test]
fn pv_without_claim_ref_returns_to_its_bound_pvc() {
    let completed = |phase: &str| {
        let annotations = ("metadata/annotations", json!({BIND_COMPLETED: "yes"}));
        claim(&[annotations, ("metadata/uid", json!(phase)), ("status/phase", json!(phase))])
    };
    let claims = [claim(&[]), completed("Lost"), completed("Bound")];

    assert_eq!(claims.each_ref().map(|claim| must_yield(claim, &claims)), [true, true, false]);
    assert_eq!(claims.each_ref().map(|claim| must_yield(claim, &claims[..2])), [true, false, false]);
}

#[tokio::test]
async fn pv_without_claim_ref_stays_bound_while_its_pvc_exists() {
    let bound = [
        ("metadata/resourceVersion", json!("1")),
        ("spec/volumeName", json!("v")),
        ("status/phase", json!("Bound")),
    ];
    let binder = VolumeBinder::new(&Informers::unresponsive());
    binder.volumes.replace(vec![Arc::unwrap_or_clone(volume("v", &bound))], 1);
    binder.claims.replace(vec![Arc::unwrap_or_clone(claim(&bound))], 1);
    assert!(binder.observe(&Key::cluster("v")).await.unwrap().is_none());

    binder.claims.replace(Vec::new(), 2);
    let view = binder.observe(&Key::cluster("v")).await.unwrap().unwrap();
    assert_eq!(summarize(volume::plan(&view)), ["v Available"]);
}
