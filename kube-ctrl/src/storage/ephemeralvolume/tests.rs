use super::*;
use crate::runner::Object;
use serde_json::json;

fn view(owner: Option<&str>) -> EphemeralVolumeReconcileInput {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": spec});
    let volumes = json!([{"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}]);
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": {"containers": [], "volumes": volumes},
    }))
    .unwrap();
    let claim = owner.map(|uid| {
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true});
        let claim = json!({"metadata": {"name": "p-scratch", "namespace": "ns", "ownerReferences": [owner]}});
        Arc::new(serde_json::from_value(claim).unwrap())
    });
    let volume = pod.spec.as_ref().unwrap().volumes.as_ref().unwrap()[0].clone();
    EphemeralVolumeReconcileInput { pod: Arc::new(pod), volumes: vec![EphemeralVolume { volume, claim }] }
}

fn actions(view: &EphemeralVolumeReconcileInput) -> Vec<Action> {
    view.volumes.iter().filter_map(|entry| plan_volume(&view.pod, &entry.volume, &entry.claim)).collect()
}

#[test]
fn ephemeral_volume_pvc_is_created_once_and_owned_by_pod() {
    let [Action::Create(Object::PersistentVolumeClaim(claim), _)] = &actions(&view(None))[..] else {
        panic!()
    };
    assert_eq!(claim.metadata.name.as_deref(), Some("p-scratch"));
    assert_eq!(claim.metadata.labels.as_ref().unwrap()["a"], "b");
    assert_eq!(controller_of(claim.as_ref()).unwrap().uid, "u");
    assert_eq!(actions(&view(Some("u"))), []);
}

#[test]
fn ephemeral_volume_foreign_pvc_emits_failed_binding() {
    let [Action::Event(note)] = &actions(&view(Some("other")))[..] else { panic!() };
    let expected =
        "ephemeral volume scratch: PVC ns/p-scratch was not created for pod ns/p (pod is not owner)";
    assert_eq!((note.reason, note.message.as_str()), ("FailedBinding", expected));
}
