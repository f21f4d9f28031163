use super::plan::{is_deleted_with_retained_data, is_released, needs_expansion, plan, provision_request};
use super::*;
use crate::runner::{Action, Object};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

fn claim(size: &str, status: Value) -> Arc<PersistentVolumeClaim> {
    let meta = json!({"name": "data", "namespace": "ns", "uid": "u", "annotations": {SELECTED_NODE: "n1"}});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "local-path", "resources": {"requests": {"storage": size}}});
    Arc::new(serde_json::from_value(json!({"metadata": meta, "spec": spec, "status": status})).unwrap())
}

fn provisioning_view(directory: std::result::Result<String, String>) -> LocalPathReconcileInput {
    let class =
        json!({"metadata": {"name": "local-path"}, "provisioner": PROVISIONER, "reclaimPolicy": "Retain"});
    let class = Arc::new(serde_json::from_value(class).unwrap());
    LocalPathReconcileInput::Wanted {
        claim: claim("1Gi", json!({})),
        class,
        host: "host-1".into(),
        folder: directory,
    }
}

fn provisioned_volume() -> PersistentVolume {
    match plan(&provisioning_view(Ok("/v/pvc-u".into()))).actions.remove(0) {
        Action::Ensure(Object::PersistentVolume(volume)) => *volume,
        other => panic!("{other:?}"),
    }
}

#[test]
fn local_path_pv_has_claim_ref_and_node_affinity() {
    let volume = provisioned_volume();
    let spec = volume.spec.clone().unwrap();
    assert_eq!(volume.metadata.name.as_deref(), Some("pvc-u"));
    assert_eq!(spec.claim_ref.unwrap().uid.as_deref(), Some("u"));
    assert_eq!(spec.local.unwrap().path, "/v/pvc-u");
    assert_eq!(spec.persistent_volume_reclaim_policy.as_deref(), Some("Retain"));
    let terms = spec.node_affinity.unwrap().required.unwrap().node_selector_terms;
    assert_eq!(terms[0].match_expressions.as_ref().unwrap()[0].values, Some(vec!["host-1".to_owned()]));
}

#[test]
fn local_path_provisioning_failure_clears_selected_node() {
    let failed = plan(&provisioning_view(Err("the disk is full".into())));
    let [Action::Event(note), Action::Patch(patch)] = &failed.actions[..] else { panic!("{failed:?}") };
    assert_eq!(note.message, "failed to provision volume with StorageClass \"local-path\": the disk is full");
    assert_eq!(patch.body["metadata"]["annotations"], json!({SELECTED_NODE: null}));
}

#[test]
fn local_path_rejects_block_mode_and_data_source() {
    let is_supported = |field: &str, value: Value| {
        let mut claim = serde_json::to_value(&*claim("1Gi", json!({}))).unwrap();
        claim["spec"][field] = value;
        provision_request(&serde_json::from_value(claim).unwrap(), &StorageClass::default(), "n1").is_ok()
    };
    assert!(is_supported("volumeMode", json!("Filesystem")));
    assert!(!is_supported("volumeMode", json!("Block")));
    assert!(!is_supported("dataSource", json!({"kind": "PersistentVolumeClaim", "name": "full"})));
}

#[test]
fn local_path_deletes_released_pv_after_its_directory() {
    let in_phase = |phase: &str, policy: &str| {
        let mut volume = provisioned_volume();
        volume.spec.as_mut().unwrap().persistent_volume_reclaim_policy = Some(policy.into());
        volume.status = serde_json::from_value(json!({"phase": phase})).unwrap();
        volume
    };
    assert!(is_released(&in_phase("Released", "Delete")));
    assert!(!is_released(&in_phase("Released", "Retain")) && !is_released(&in_phase("Bound", "Delete")));
    let mut saved = in_phase("Released", "Delete");
    saved.spec.as_mut().unwrap().claim_ref.as_mut().unwrap().uid = None;
    assert!(!is_released(&saved), "it is for another claim of that name");
    let released = Arc::new(in_phase("Released", "Delete"));
    let gone = plan(&LocalPathReconcileInput::Released(released.clone(), Ok(())));
    assert!(matches!(&gone.actions[..], [Action::Patch(_), Action::Delete(_)]), "{gone:?}");
    let kept = plan(&LocalPathReconcileInput::Released(released, Err("busy".into())));
    assert!(matches!(&kept.actions[..], [Action::Event(_)]), "{kept:?}");
}

#[test]
fn local_path_deleted_pv_with_retained_data_loses_finalizer() {
    let deleted = |phase: &str, policy: &str| {
        let mut volume = provisioned_volume();
        volume.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        volume.spec.as_mut().unwrap().persistent_volume_reclaim_policy = Some(policy.into());
        volume.status = serde_json::from_value(json!({"phase": phase})).unwrap();
        volume
    };
    assert!(!is_deleted_with_retained_data(&provisioned_volume()), "nobody has deleted it");
    assert!(
        !is_deleted_with_retained_data(&deleted("Bound", "Retain"))
            && !is_deleted_with_retained_data(&deleted("Released", "Delete"))
    );
    let retained = deleted("Released", "Retain");
    assert!(
        is_deleted_with_retained_data(&retained)
            && is_deleted_with_retained_data(&deleted("Available", "Delete"))
    );
    let plan = plan(&LocalPathReconcileInput::Retained(Arc::new(retained)));
    let [Action::Patch(patch)] = &plan.actions[..] else { panic!("{plan:?}") };
    assert_eq!(patch.body["metadata"]["finalizers"], json!([]));
}

#[test]
fn local_path_expansion_updates_pv_and_pvc_capacity() {
    let bound = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
    assert!(!needs_expansion(&claim("1Gi", bound.clone()), &provisioned_volume()));
    let large = claim("2Gi", bound);
    assert!(needs_expansion(&large, &provisioned_volume()));
    let grown = plan(&LocalPathReconcileInput::Grown(large, Arc::new(provisioned_volume())));
    let sizes = grown.actions.iter().map(|action| match action {
        Action::Patch(patch) => patch.body.to_string(),
        other => panic!("{other:?}"),
    });
    let size = r#"{"capacity":{"storage":"2Gi"}}"#;
    let status = r#"{"allocatedResources":{"storage":"2Gi"},"capacity":{"storage":"2Gi"}}"#;
    assert_eq!(
        sizes.collect::<Vec<_>>(),
        [format!(r#"{{"spec":{size}}}"#), format!(r#"{{"status":{status}}}"#)]
    );
}

#[test]
fn local_path_request_has_size_only_for_sized_class() {
    let request_for = |parameters: Value| {
        let class = json!({"metadata": {}, "provisioner": PROVISIONER, "parameters": parameters});
        provision_request(&claim("1Ki", json!({})), &serde_json::from_value(class).unwrap(), "n1")
    };
    let sized = request_for(json!({"sized": "true", "fsType": "xfs"})).unwrap();
    assert_eq!((sized.bytes, sized.fs_type.as_str()), (Some(1024), "xfs"));
    assert_eq!(request_for(json!({})).unwrap(), ProvisionRequest::new("n1", "pvc-u"));
    assert!(request_for(json!({"sized": "yes"})).is_err() && request_for(json!({"fsType": "xfs"})).is_err());
}

#[test]
fn local_path_names_the_ignored_parameters_of_a_rancher_class() {
    let parameters = json!({"nodePath": "/data", "pathPattern": "{{ .PVC.Name }}"});
    let class = json!({"provisioner": RANCHER_PROVISIONER, "parameters": parameters});
    let class: Arc<StorageClass> = Arc::new(serde_json::from_value(class).unwrap());
    let claim = claim("1Gi", json!({}));
    assert_eq!(provision_request(&claim, &class, "n1").unwrap(), ProvisionRequest::new("n1", "pvc-u"));

    let folder = Ok("/v/pvc-u".to_owned());
    let plan = plan(&LocalPathReconcileInput::Wanted { claim, class, host: "host-1".into(), folder });
    let [Action::Ensure(_), _, Action::Event(warning)] = &plan.actions[..] else { panic!("{plan:?}") };
    assert_eq!(
        warning.message,
        "the volume is at /v/pvc-u, whatever the class says in nodePath, pathPattern"
    );
}

#[test]
fn local_path_pv_follows_erase_annotation_of_its_own_pvc_only() {
    let mut erasing = (*claim("1Gi", json!({}))).clone();
    erasing.metadata.annotations = Some([(ERASE_ANNOTATION.to_owned(), "true".to_owned())].into());
    let mut stranger = erasing.clone();
    stranger.metadata.uid = Some("other".to_owned());

    let mut volume = provisioned_volume();
    assert!(!plan::needs_erase_annotation(&claim("1Gi", json!({})), &volume));
    assert!(!plan::needs_erase_annotation(&stranger, &volume));
    assert!(plan::needs_erase_annotation(&erasing, &volume));

    volume.metadata.annotations = erasing.metadata.annotations;
    let dropped = plan(&LocalPathReconcileInput::Annotated(claim("1Gi", json!({})), Arc::new(volume)));
    let [Action::Patch(patch)] = &dropped.actions[..] else { panic!("{dropped:?}") };
    assert_eq!(patch.body["metadata"]["annotations"], json!({ERASE_ANNOTATION: null}));
}

#[test]
fn local_path_record_rebuilds_the_deleted_pv() {
    let location = VolumeLocation {
        volume: "pvc-u".to_owned(),
        node: "n1".to_owned(),
        host: "host-1".to_owned(),
        path: "/v/pvc-u".to_owned(),
    };
    for parameters in [json!({}), json!({"sized": "true"}), json!({"sized": "true", "fsType": "xfs"})] {
        let class = json!({"provisioner": PROVISIONER, "parameters": parameters, "mountOptions": ["noexec"]});
        let class = serde_json::from_value(class).unwrap();
        let deleted = plan::build_volume(&claim("1Gi", json!({})), &class, &location);

        let stored = serde_json::to_value(VolumeRecord::of(&deleted)).unwrap();
        let record: VolumeRecord = serde_json::from_value(stored).unwrap();
        let mut claim = record.to_claim("pvc-u");
        claim.metadata.uid = Some("u".to_owned());

        assert_eq!(record.to_volume(&claim, &location), deleted);
    }
}

#[test]
fn local_path_erases_ephemeral_volumes_and_those_of_an_erasing_class() {
    let keeping = StorageClass::default();
    let mut erasing = StorageClass::default();
    erasing.metadata.annotations = Some([(ERASE_ANNOTATION.to_owned(), "true".to_owned())].into());

    let plain = claim("1Gi", json!({}));
    let mut ephemeral = (*plain).clone();
    let pod = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true}]);
    ephemeral.metadata.owner_references = serde_json::from_value(pod).unwrap();

    // The PVC, its class at the provisioning and at the deletion, and whether the data is erased.
    for (claim, before, after, expected) in [
        (&*plain, &keeping, Some(&keeping), false),
        (&*plain, &keeping, None, false),
        (&*plain, &keeping, Some(&erasing), true),
        (&*plain, &erasing, None, true),
        (&*plain, &erasing, Some(&keeping), false),
        (&ephemeral, &keeping, Some(&keeping), true),
    ] {
        let location =
            VolumeLocation { volume: "v".into(), node: "n".into(), host: "h".into(), path: "/v".into() };
        let volume = plan::build_volume(claim, before, &location);
        assert_eq!(plan::is_erased_at_once(&volume, after), expected, "{volume:?} {after:?}");
    }
}
