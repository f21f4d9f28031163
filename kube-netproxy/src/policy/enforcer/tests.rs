//! Tests of the enforcer's handling of watch events.

use serde_json::{Value, json};

use super::*;

fn receive(state: &mut EnforcerState, kind: ResourceKind, object: &Value) -> bool {
    let text = object.to_string();
    let object = match kind {
        ResourceKind::Pod => WatchedObject::Pod(serde_json::from_str(&text).unwrap()),
        ResourceKind::Node => WatchedObject::Node(serde_json::from_str(&text).unwrap()),
        _ => WatchedObject::Namespace(serde_json::from_str(&text).unwrap()),
    };
    state.receive(kind, Event::Applied(object))
}

#[test]
fn policy_rules_are_compiled_only_for_changes_that_they_depend_on() {
    let address = json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]});
    for (kind, field, relevant) in [
        (ResourceKind::Pod, "status", json!({"podIP": "10.244.0.2"})),
        (ResourceKind::Node, "status", address),
        (ResourceKind::Namespace, "metadata", json!({"name": "a", "labels": {"team": "b"}})),
    ] {
        let mut state = EnforcerState::default();
        let mut object = json!({"metadata": {"name": "a"}});
        assert!(receive(&mut state, kind, &object), "{kind:?}");

        object["metadata"]["annotations"] = json!({"note": "b"});
        assert!(!receive(&mut state, kind, &object), "{kind:?}");

        object[field] = relevant;
        assert!(receive(&mut state, kind, &object), "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn enforcer_waits_for_nodes_from_when_the_api_server_answers() {
    let mut state = EnforcerState::default();
    tokio::time::sleep(OPTIONAL_SYNC_TIMEOUT * 10).await;

    for kind in [ResourceKind::Pod, ResourceKind::Namespace, ResourceKind::Policy] {
        assert_eq!(state.optional_deadline(), None);
        state.receive(kind, Event::Absent);
    }

    assert_eq!(state.optional_deadline(), Some(Instant::now() + OPTIONAL_SYNC_TIMEOUT));
}

#[tokio::test(start_paused = true)]
async fn deleted_policies_of_a_namespace_share_one_lookup() {
    let (requests, mut received) = mpsc::unbounded_channel();
    let server = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        _ = requests.send(request.uri().path().to_owned());
        async { http::Response::builder().body(kube::client::Body::from(br#"{"metadata": {}}"#.to_vec())) }
    });
    let dataplane = Arc::new(crate::testing::FakeDataplane::default());
    let enforcer = Enforcer::new(Client::new(server, "default"), dataplane, EnforcerConfig::default());
    let deleted = ["a/1", "a/2", "a/3", "b/1"].map(String::from).into();
    let mut state = EnforcerState { deleted, ..EnforcerState::default() };

    enforcer.process_deletions(&mut state).await;
    let paths = Vec::from_iter(std::iter::from_fn(|| received.try_recv().ok()));
    assert_eq!(paths, ["/api/v1/namespaces/a", "/api/v1/namespaces/b"]);
    assert_eq!(state.deleted, BTreeSet::new());
}
