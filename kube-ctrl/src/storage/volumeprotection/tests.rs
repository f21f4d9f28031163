use super::*;
use kube::client::Body;
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};

fn pod(node: &str) -> Pod {
    let volumes = json!([
        {"name": "a", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "b", "ephemeral": {}},
        {"name": "c", "emptyDir": {}},
    ]);
    let spec = json!({"containers": [], "nodeName": node, "volumes": volumes});
    serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n"}, "spec": spec})).unwrap()
}

#[test]
fn pvc_protection_counts_only_scheduled_pods() {
    assert_eq!(claims_of(&pod("node")), [Key::new("n", "data"), Key::new("n", "p-b")]);
    assert_eq!(claims_of(&pod("")), []);
    let mut shut_down = pod("node");
    shut_down.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
    shut_down.metadata.deletion_grace_period_seconds = Some(0);
    assert_eq!(claims_of(&shut_down), [Key::new("n", "data")], "its own claim may be what it waits for");
}

#[test]
fn pvc_finalizer_is_removed_only_when_unused() {
    let metadata = json!({"name": "c", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["x/y", PVC_FINALIZER]});
    let claim: PersistentVolumeClaim = serde_json::from_value(json!({"metadata": metadata})).unwrap();
    let object = filter_needing_finalizer_change(Some(Arc::new(claim.clone())), PVC_FINALIZER).unwrap();
    let action = FinalizerAction::new(object.as_ref(), true);
    assert_eq!(plan(&ProtectedObject { object: object.clone(), action }, PVC_FINALIZER), Plan::nothing());
    let mut free = claim.clone();
    free.metadata.finalizers = Some(vec!["x/y".to_owned()]);
    let expected = Plan::of(vec![Action::Update(free.clone().into())]);
    let action = FinalizerAction::new(object.as_ref(), false);
    assert_eq!(plan(&ProtectedObject { object, action }, PVC_FINALIZER), expected);
    assert!(
        filter_needing_finalizer_change(Some(Arc::new(free)), PVC_FINALIZER).is_none(),
        "nothing to take away"
    );
}

#[test]
fn pvc_finalizer_is_added_when_missing() {
    let object =
        filter_needing_finalizer_change(Some(Arc::new(PersistentVolumeClaim::default())), PVC_FINALIZER)
            .unwrap();
    let mut claim = PersistentVolumeClaim::default();
    claim.metadata.finalizers = Some(vec![PVC_FINALIZER.to_owned()]);
    let action = FinalizerAction::new(object.as_ref(), false);
    assert_eq!(
        plan(&ProtectedObject { object, action }, PVC_FINALIZER),
        Plan::of(vec![Action::Update(claim.clone().into())])
    );
    assert!(
        filter_needing_finalizer_change(Some(Arc::new(claim)), PVC_FINALIZER).is_none(),
        "it is protected"
    );
}

#[tokio::test]
async fn terminating_pvcs_share_one_pod_list() {
    let lists = Arc::new(AtomicUsize::new(0));
    let counted = lists.clone();
    let body = json!({"metadata": {"resourceVersion": "1"}, "items": [pod("node")]});
    let server = tower::service_fn(move |request: http::Request<Body>| {
        counted.fetch_add(usize::from(!request.uri().to_string().contains("watch=")), Ordering::Relaxed);
        std::future::ready(http::Response::builder().body(Body::from(body.to_string().into_bytes())))
    });
    let controller =
        ClaimProtectionController::new(&Arc::new(Informers::new(kube::Client::new(server, "n"), 1)));
    let terminate = |name: &str| {
        let metadata = json!({"name": name, "namespace": "n", "resourceVersion": "1",
            "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [PVC_FINALIZER]});
        controller.claims.apply(serde_json::from_value(json!({"metadata": metadata})).unwrap());
    };
    let observe = async |name: &str| {
        let view = controller.observe(&Key::new("n", name)).await.unwrap().unwrap();
        (view.action == FinalizerAction::Keep, lists.load(Ordering::Relaxed))
    };
    ["a", "b", "data"].into_iter().for_each(terminate);
    assert_eq!([observe("a").await, observe("b").await], [(false, 1), (false, 1)]);
    assert_eq!(observe("b").await, (false, 2), "a retry lists again");
    assert_eq!(observe("data").await, (true, 3));
    terminate("late");
    assert_eq!(observe("late").await, (false, 4));
}
