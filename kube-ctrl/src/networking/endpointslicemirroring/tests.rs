use super::plan::plan;
use super::*;
use crate::runner::{Action, Object};
use kube_ctrl_informer::Field;
use serde_json::{Value, json};

fn endpoints(subsets: Value) -> Option<Arc<Endpoints>> {
    let annotations = json!({"team": "x", "kubectl.kubernetes.io/last-applied-configuration": "{}"});
    let metadata = json!({"name": "db", "namespace": "ns", "uid": "e", "annotations": annotations});
    Some(Arc::new(serde_json::from_value(json!({"metadata": metadata, "subsets": subsets})).unwrap()))
}

/// Returns the slices that the plan creates or updates, and a description of each other action, in order.
fn writes(view: &MirroringReconcileInput) -> (Vec<Arc<EndpointSlice>>, Vec<String>) {
    let mut slices = Vec::new();
    let mut messages = Vec::new();
    for action in plan(view, 2).actions {
        let inner = if let Action::Together(inner) = action { inner } else { vec![action] };
        for action in inner {
            match action {
                Action::Create(Object::EndpointSlice(slice), _)
                | Action::Update(Object::EndpointSlice(slice)) => {
                    slices.push(Arc::from(slice));
                }
                Action::Delete(delete) => messages.push(format!("delete {}", delete.target.key.name)),
                Action::Event(note) => messages.push(note.message.clone()),
                other => panic!("{other:?}"),
            }
        }
    }
    (slices, messages)
}

#[test]
fn mirroring_creates_one_slice_per_address_type() {
    let addresses = json!([{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]);
    let subsets = json!([{"addresses": addresses, "notReadyAddresses": [{"ip": "10.0.0.2"}, {"ip": "10.0.0.x"}], "ports": [{"port": 80}]}]);
    let mut view = MirroringReconcileInput { endpoints: endpoints(subsets), slices: Vec::new() };
    let (slices, messages) = writes(&view);
    assert_eq!(messages, ["Skipped 1 invalid IP addresses when mirroring to EndpointSlices"]);
    let shown = slices.iter().map(|slice| {
        let ready = |e: &k8s_openapi::api::discovery::v1::Endpoint| {
            (e.addresses[0].clone(), e.conditions.as_ref().unwrap().ready.unwrap())
        };
        (slice.address_type.clone(), slice.endpoints.items().iter().map(ready).collect::<Vec<_>>())
    });
    let expected = [
        ("IPv4".to_owned(), vec![("10.0.0.1".to_owned(), true), ("10.0.0.2".to_owned(), false)]),
        ("IPv6".to_owned(), vec![("fd00::1".to_owned(), true)]),
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
    let port = &slices[0].ports.as_ref().unwrap()[0];
    assert_eq!(
        (port.name.as_deref(), port.port, port.protocol.as_deref()),
        (Some(""), Some(80), Some("TCP"))
    );
    assert_eq!(slices[0].metadata.annotations, Some([("team".to_owned(), "x".to_owned())].into()));
    assert_eq!(
        service_of(&slices[0], "endpointslicemirroring-controller.k8s.io"),
        Some(Key::new("ns", "db"))
    );

    view.slices = slices;
    assert_eq!(writes(&view).0, []);
    view.endpoints = None;
    assert_eq!(writes(&view).1.len(), 2, "both are deleted");
}

#[test]
fn mirroring_reuses_slice_when_ports_change() {
    let of = |port: u16| endpoints(json!([{"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": port}]}]));
    let mut view = MirroringReconcileInput { endpoints: of(80), slices: Vec::new() };
    let mut first = writes(&view).0.remove(0).as_ref().clone();
    first.metadata.name = Some("db-1".into());
    view = MirroringReconcileInput { endpoints: of(81), slices: vec![Arc::new(first)] };
    let (slices, messages) = writes(&view);
    assert_eq!((slices.len(), messages.len()), (1, 0));
    assert_eq!(slices[0].metadata.name.as_deref(), Some("db-1"));
}

#[test]
fn mirroring_skips_leader_locks_and_skip_mirror_label() {
    let with = |field: &str, name: &str, value: &str| -> Endpoints {
        serde_json::from_value(json!({"metadata": {"name": "e", field: {name: value}}})).unwrap()
    };
    assert!(should_mirror(&Endpoints::default()));
    assert!(!should_mirror(&with("labels", SKIP_MIRROR_LABEL, "true")));
    assert!(should_mirror(&with("labels", SKIP_MIRROR_LABEL, "false")));
    assert!(!should_mirror(&with("annotations", LEADER_ANNOTATION, "{}")));
}

#[test]
fn mirroring_skips_and_reports_addresses_over_limit() {
    let addresses: Vec<_> = (1..=5).map(|n| json!({"ip": format!("10.0.0.{n}")})).collect();
    let (slices, messages) = writes(&MirroringReconcileInput {
        endpoints: endpoints(json!([{"addresses": addresses}])),
        slices: Vec::new(),
    });
    let expected = "A max of 2 addresses can be mirrored to EndpointSlices per Endpoints subset. 3 addresses were skipped";
    assert_eq!((slices[0].endpoints.items().len(), messages), (2, vec![expected.to_owned()]));
}
