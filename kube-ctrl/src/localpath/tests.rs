use super::plan::{has_grown, is_parted, is_released, plan, provision};
use super::*;
use crate::runner::{Action, Object};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

fn claim(size: &str, status: Value) -> Arc<PersistentVolumeClaim> {
    let meta = json!({"name": "data", "namespace": "ns", "uid": "u", "annotations": {SELECTED_NODE: "n1"}});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "local-path", "resources": {"requests": {"storage": size}}});
    Arc::new(serde_json::from_value(json!({"metadata": meta, "spec": spec, "status": status})).unwrap())
}

fn wanted(folder: std::result::Result<String, String>) -> View {
    let class =
        json!({"metadata": {"name": "local-path"}, "provisioner": PROVISIONER, "reclaimPolicy": "Retain"});
    let class = Arc::new(serde_json::from_value(class).unwrap());
    View::Wanted { claim: claim("1Gi", json!({})), class, host: "host-1".into(), folder }
}

fn made() -> PersistentVolume {
    match plan(&wanted(Ok("/v/pvc-u".into()))).actions.remove(0) {
        Action::Ensure(Object::PersistentVolume(volume)) => *volume,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_volume_is_its_claims_and_its_nodes() {
    let volume = made();
    let spec = volume.spec.clone().unwrap();
    assert_eq!(volume.metadata.name.as_deref(), Some("pvc-u"));
    assert_eq!(spec.claim_ref.unwrap().uid.as_deref(), Some("u"));
    assert_eq!(spec.local.unwrap().path, "/v/pvc-u");
    assert_eq!(spec.persistent_volume_reclaim_policy.as_deref(), Some("Retain"));
    let terms = spec.node_affinity.unwrap().required.unwrap().node_selector_terms;
    assert_eq!(terms[0].match_expressions.as_ref().unwrap()[0].values, Some(vec!["host-1".to_owned()]));
}

#[test]
fn a_failure_sends_the_claim_back_to_the_scheduler() {
    let failed = plan(&wanted(Err("the disk is full".into())));
    let [Action::Event(note), Action::Patch(patch)] = &failed.actions[..] else { panic!("{failed:?}") };
    assert_eq!(note.message, "failed to provision volume with StorageClass \"local-path\": the disk is full");
    assert_eq!(patch.body["metadata"]["annotations"], json!({SELECTED_NODE: null}));
}

#[test]
fn nobody_gets_an_empty_folder_who_asked_for_data() {
    let asks = |field: &str, value: Value| {
        let mut claim = serde_json::to_value(&*claim("1Gi", json!({}))).unwrap();
        claim["spec"][field] = value;
        provision(&serde_json::from_value(claim).unwrap(), &StorageClass::default(), "n1").is_ok()
    };
    assert!(asks("volumeMode", json!("Filesystem")));
    assert!(!asks("volumeMode", json!("Block")));
    assert!(!asks("dataSource", json!({"kind": "PersistentVolumeClaim", "name": "full"})));
}

#[test]
fn a_volume_goes_after_its_folder() {
    let in_phase = |phase: &str, policy: &str| {
        let mut volume = made();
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
    let gone = plan(&View::Released(released.clone(), Ok(())));
    assert!(matches!(&gone.actions[..], [Action::Patch(_), Action::Delete(_)]), "{gone:?}");
    let kept = plan(&View::Released(released, Err("busy".into())));
    assert!(matches!(&kept.actions[..], [Action::Event(_)]), "{kept:?}");
}

#[test]
fn a_volume_that_is_deleted_goes_without_its_folder() {
    let deleted = |phase: &str, policy: &str| {
        let mut volume = made();
        volume.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        volume.spec.as_mut().unwrap().persistent_volume_reclaim_policy = Some(policy.into());
        volume.status = serde_json::from_value(json!({"phase": phase})).unwrap();
        volume
    };
    assert!(!is_parted(&made()), "nobody has deleted it");
    assert!(!is_parted(&deleted("Bound", "Retain")) && !is_parted(&deleted("Released", "Delete")));
    let parted = deleted("Released", "Retain");
    assert!(is_parted(&parted) && is_parted(&deleted("Available", "Delete")));
    let plan = plan(&View::Parted(Arc::new(parted)));
    let [Action::Patch(patch)] = &plan.actions[..] else { panic!("{plan:?}") };
    assert_eq!(patch.body["metadata"]["finalizers"], json!([]));
}

#[test]
fn a_claim_may_grow() {
    let bound = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
    assert!(!has_grown(&claim("1Gi", bound.clone()), &made()));
    let large = claim("2Gi", bound);
    assert!(has_grown(&large, &made()));
    let grown = plan(&View::Grown(large, Arc::new(made())));
    let sizes = grown.actions.iter().map(|action| match action {
        Action::Patch(patch) => patch.body.to_string(),
        other => panic!("{other:?}"),
    });
    let size = r#"{"capacity":{"storage":"2Gi"}}"#;
    assert_eq!(
        sizes.collect::<Vec<_>>(),
        [format!(r#"{{"spec":{size}}}"#), format!(r#"{{"status":{size}}}"#)]
    );
}

#[tokio::test]
async fn a_size_is_enforced_or_refused() {
    #[derive(Debug)]
    struct Plain;
    #[async_trait::async_trait]
    impl Folders for Plain {
        async fn make(&self, volume: &str) -> std::result::Result<String, String> {
            Ok(volume.to_owned())
        }
        async fn remove(&self, _: &str) -> std::result::Result<(), String> {
            Ok(())
        }
    }
    let asked = |parameters: Value| {
        let class = json!({"metadata": {}, "provisioner": PROVISIONER, "parameters": parameters});
        provision(&claim("1Ki", json!({})), &serde_json::from_value(class).unwrap(), "n1")
    };
    let sized = asked(json!({"sized": "true", "fsType": "xfs"})).unwrap();
    assert_eq!((sized.bytes, sized.fs_type.as_str()), (Some(1024), "xfs"));
    assert_eq!(Plain.provision(&sized).await.unwrap_err(), "this node does not support sized volumes");
    assert_eq!(Plain.provision(&asked(json!({})).unwrap()).await.unwrap(), "pvc-u");
    assert!(asked(json!({"sized": "yes"})).is_err() && asked(json!({"fsType": "xfs"})).is_err());
}
