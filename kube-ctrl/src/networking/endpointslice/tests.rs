use super::EndpointSliceReconcileInput;
use super::plan::plan;
use crate::objects::pods::Pod;
use crate::runner::{Action, Object};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

fn service(patch: Value) -> Arc<Service> {
    let mut spec = json!({
        "selector": {"app": "web"}, "clusterIP": "10.96.0.9", "ipFamilies": ["IPv4"],
        "ports": [{"name": "http", "port": 80, "targetPort": "web", "protocol": "TCP"}],
    });
    for (name, value) in patch.as_object().unwrap() {
        spec[name] = value.clone();
    }
    let metadata = json!({"name": "web", "namespace": "ns", "uid": "svc", "labels": {"team": "x"}});
    Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap())
}

fn pod(number: usize, port: i32, ready: bool, deleting: bool) -> Arc<Pod> {
    let ip = format!("10.1.{}.{}", number / 200, number % 200 + 1);
    let mut pod = json!({
        "metadata": {"name": format!("p{number:04}"), "namespace": "ns", "uid": format!("u{number:04}"), "labels": {"app": "web"}},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "ports": [{"name": "web", "containerPort": port}]}]},
        "status": {"phase": "Running", "podIPs": [{"ip": ip}],
                   "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]},
    });
    if deleting {
        pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    }
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn view(
    service: Arc<Service>,
    pods: Vec<Arc<Pod>>,
    slices: Vec<Arc<EndpointSlice>>,
) -> EndpointSliceReconcileInput {
    EndpointSliceReconcileInput {
        service,
        pods,
        without_node: Vec::new(),
        slices,
        zones: BTreeMap::from([("n1".into(), "z1".into())]),
        nodes: Vec::new(),
        was_topology_mode_auto: false,
        max_endpoints_per_slice: 100,
    }
}

fn writes(view: &EndpointSliceReconcileInput) -> Vec<Action> {
    let Some(Action::Announced(writes, _)) = plan(view).actions.pop() else { return Vec::new() };
    match *writes {
        Action::Together(actions) => actions,
        other => panic!("{other:?}"),
    }
}

fn created(actions: &[Action]) -> Vec<EndpointSlice> {
    let slice = |action: &Action| match action {
        Action::Create(Object::EndpointSlice(slice), _) => Some(slice.as_ref().clone()),
        _ => None,
    };
    actions.iter().filter_map(slice).collect()
}

/// Gives slices a name and UID, as the API server would on create.
fn stored(slices: Vec<EndpointSlice>) -> Vec<Arc<EndpointSlice>> {
    let name = |(at, mut slice): (usize, EndpointSlice)| {
        slice.metadata.name = Some(format!("web-{at}"));
        slice.metadata.uid = Some(format!("slice-{at}"));
        Arc::new(slice)
    };
    slices.into_iter().enumerate().map(name).collect()
}

#[test]
fn endpointslice_conditions_reflect_ready_serving_and_terminating() {
    let check = |ready, deleting, publish: bool, expected: [bool; 3]| {
        let service = service(json!({"publishNotReadyAddresses": publish}));
        let slice = created(&writes(&view(service, vec![pod(1, 8080, ready, deleting)], vec![]))).remove(0);
        let conditions = slice.endpoints.items()[0].conditions.clone().unwrap();
        let found = [conditions.ready, conditions.serving, conditions.terminating];
        assert_eq!(found, expected.map(Some), "{ready} {deleting} {publish}");
    };
    check(true, false, false, [true, true, false]);
    check(false, false, false, [false, false, false]);
    check(true, true, false, [false, true, true]);
    check(false, false, true, [true, false, false]);
    check(true, true, true, [true, true, true]);
}

#[test]
fn endpointslice_has_labels_node_zone_and_target_ref() {
    let slice =
        created(&writes(&view(service(json!({})), vec![pod(1, 8080, true, false)], vec![]))).remove(0);
    let labels = slice.metadata.labels.unwrap();
    assert_eq!(labels["kubernetes.io/service-name"], "web");
    assert_eq!(labels["endpointslice.kubernetes.io/managed-by"], "endpointslice-controller.k8s.io");
    assert_eq!(labels["team"], "x");
    let endpoint = &slice.endpoints.items()[0];
    assert_eq!((endpoint.node_name.as_deref(), endpoint.zone.as_deref()), (Some("n1"), Some("z1")));
    assert_eq!(endpoint.addresses, ["10.1.0.2"]);
    assert_eq!(endpoint.target_ref.as_ref().unwrap().name.as_deref(), Some("p0001"));
    assert_eq!(slice.ports.unwrap()[0].port, Some(8080));
}

#[test]
fn endpointslice_caps_at_100_endpoints_and_minimizes_writes() {
    let pods: Vec<Arc<Pod>> = (0..250).map(|number| pod(number, 8080, true, false)).collect();
    let first = created(&writes(&view(service(json!({})), pods.clone(), vec![])));
    let mut sizes: Vec<usize> = first.iter().map(|slice| slice.endpoints.items().len()).collect();
    sizes.sort_unstable();
    assert_eq!(sizes, [50, 100, 100]);

    let slices = stored(first);
    assert_eq!(writes(&view(service(json!({})), pods.clone(), slices.clone())), [], "nothing to do");

    let mut fewer = pods.clone();
    fewer.remove(0);
    let one = writes(&view(service(json!({})), fewer, slices.clone()));
    assert!(matches!(one.as_slice(), [Action::Update(_)]), "one pod less is one write");

    let mut more = pods;
    more.push(pod(250, 8080, true, false));
    let one = writes(&view(service(json!({})), more, slices));
    let [Action::Update(Object::EndpointSlice(grown))] = one.as_slice() else { panic!("{one:?}") };
    assert_eq!(grown.endpoints.items().len(), 51, "one pod more goes where there is room");
}

#[test]
fn endpointslice_splits_pods_by_target_port() {
    let pods = vec![pod(1, 8080, true, false), pod(2, 9090, true, false), pod(3, 8080, true, false)];
    let mut found: Vec<(i32, usize)> = created(&writes(&view(service(json!({})), pods, vec![])))
        .iter()
        .map(|slice| (slice.ports.as_ref().unwrap()[0].port.unwrap(), slice.endpoints.items().len()))
        .collect();
    found.sort_unstable();
    assert_eq!(found, [(8080, 2), (9090, 1)]);
}

#[test]
fn endpointslice_keeps_placeholder_without_endpoints() {
    let slices = stored(created(&writes(&view(service(json!({})), vec![pod(1, 8080, true, false)], vec![]))));
    let left = writes(&view(service(json!({})), vec![], slices));
    let [Action::Update(Object::EndpointSlice(slice))] = left.as_slice() else { panic!("{left:?}") };
    assert!(slice.endpoints.items().is_empty());
    let empty = || vec![Arc::new(slice.as_ref().clone())];
    assert_eq!(writes(&view(service(json!({})), vec![], empty())), []);
    let back = writes(&view(service(json!({})), vec![pod(1, 8080, true, false)], empty()));
    let [Action::Update(Object::EndpointSlice(slice))] = back.as_slice() else { panic!("{back:?}") };
    assert_eq!((slice.metadata.name.as_deref(), slice.endpoints.items().len()), (Some("web-0"), 1));
}

fn hints(slices: &[EndpointSlice]) -> Vec<Value> {
    slices.iter().flat_map(|slice| slice.endpoints.items()).map(|endpoint| json!(endpoint.hints)).collect()
}

#[test]
fn traffic_distribution_sets_zone_and_node_hints() {
    let zone = json!([{"name": "z1"}]);
    for (distribution, expected) in [
        (json!(null), json!(null)),
        (json!("PreferClose"), json!({"forZones": zone})),
        (json!("PreferSameZone"), json!({"forZones": zone})),
        (json!("PreferSameNode"), json!({"forZones": zone, "forNodes": [{"name": "n1"}]})),
    ] {
        let pods = vec![pod(1, 8080, true, false), pod(2, 8080, false, false)];
        let view = view(service(json!({"trafficDistribution": distribution})), pods, vec![]);
        assert_eq!(hints(&created(&writes(&view))), [expected, json!(null)], "{distribution}");
    }
}

#[test]
fn topology_mode_auto_allocates_endpoints_by_zone_cpu() {
    let mut service = service(json!({})).as_ref().clone();
    let mode = ("service.kubernetes.io/topology-mode".to_owned(), "Auto".to_owned());
    service.metadata.annotations = Some(BTreeMap::from([mode]));
    let node = |zone: &str, cpu: &str| {
        let labels = json!({"topology.kubernetes.io/zone": zone});
        let status =
            json!({"allocatable": {"cpu": cpu}, "conditions": [{"type": "Ready", "status": "True"}]});
        Arc::new(serde_json::from_value(json!({"metadata": {"labels": labels}, "status": status})).unwrap())
    };
    let nodes = vec![node("z1", "3"), node("z2", "1500m"), node("z2", "1500m")];
    let service = Arc::new(service);
    let view_with = |pods: usize, slices| {
        let pods = (0..pods).map(|number| pod(number, 8080, true, false)).collect();
        EndpointSliceReconcileInput { nodes: nodes.clone(), ..view(service.clone(), pods, slices) }
    };
    let event_message = |actions: &[Action]| match actions.first() {
        Some(Action::Event(note)) => note.message.clone(),
        other => panic!("{other:?}"),
    };
    let first = writes(&view_with(4, vec![]));
    assert_eq!(event_message(&first), "Topology Aware Hints has been enabled, addressType: IPv4");
    let mut found = hints(&created(&first));
    found.sort_by_key(Value::to_string);
    let [one, two] = ["z1", "z2"].map(|zone| json!({"forZones": [{"name": zone}]}));
    assert_eq!(found, [one.clone(), one, two.clone(), two]);
    assert_eq!(writes(&view_with(4, stored(created(&first)))), [], "nothing to do");
    let few = "Insufficient number of endpoints (1 endpoints, 2 zones), addressType: IPv4";
    assert_eq!(event_message(&writes(&view_with(1, vec![]))), few);
    let unchanged = stored(created(&writes(&view_with(1, vec![]))));
    assert_eq!(event_message(&writes(&view_with(1, unchanged))), few);
}

#[test]
fn endpointslice_splits_by_ip_family_and_capacity() {
    let mut pods: Vec<_> = (1..=3).map(|number| pod(number, 80, true, false)).collect();
    let addresses = Arc::make_mut(&mut pods[0]).status.as_mut().unwrap().pod_ips.as_mut().unwrap();
    *addresses = serde_json::from_value(json!([addresses[0], {"ip": "fd00::1"}])).unwrap();
    let both = EndpointSliceReconcileInput {
        max_endpoints_per_slice: 2,
        ..view(service(json!({"ipFamilies": ["IPv6", "IPv4"]})), pods.clone(), vec![])
    };
    let slices = created(&writes(&both));
    let sizes: Vec<_> =
        slices.iter().map(|slice| (slice.address_type.as_str(), slice.endpoints.items().len())).collect();
    assert_eq!(sizes, [("IPv6", 1), ("IPv4", 2), ("IPv4", 1)]);
    assert_eq!(slices[0].endpoints.items()[0].addresses, ["fd00::1"]);
    let single = writes(&view(service(json!({})), pods, stored(slices)));
    assert!(matches!(&single[..], [Action::Delete(slice)] if slice.target.key.name == "web-0"), "{single:?}");
}

fn slices_of_unready_pod() -> Vec<Arc<EndpointSlice>> {
    stored(created(&writes(&view(service(json!({})), vec![pod(1, 80, false, false)], vec![]))))
}

#[test]
fn endpointslice_of_earlier_service_is_replaced() {
    let mut recreated = service(json!({}));
    Arc::make_mut(&mut recreated).metadata.uid = Some("new".into());
    let actions = plan(&view(recreated, vec![], slices_of_unready_pod())).actions;

    let [Action::Announced(writes, _)] = &actions[..] else { panic!("{actions:?}") };
    let Action::InOrder(steps) = &**writes else { panic!("{writes:?}") };
    let [Action::Together(first), Action::Together(second)] = &steps[..] else { panic!("{steps:?}") };
    assert!(matches!(first[..], [Action::Create(..)]), "{first:?}");
    assert!(matches!(second[..], [Action::Delete(_)]), "{second:?}");
}

#[test]
fn endpointslice_of_terminating_service_is_updated_but_not_created() {
    let mut service = service(json!({}));
    Arc::make_mut(&mut service).metadata.deletion_timestamp =
        pod(1, 80, true, true).metadata.deletion_timestamp.clone();
    assert_eq!(writes(&view(service.clone(), vec![], vec![])), []);
    assert!(matches!(writes(&view(service, vec![], slices_of_unready_pod()))[..], [Action::Update(_)]));
}

#[test]
fn endpointslice_trigger_time_is_the_change_of_readiness() {
    let mut ready = json!(*pod(1, 80, true, false));
    ready["status"]["conditions"][0]["lastTransitionTime"] = json!("2026-01-01T00:00:07Z");
    let pods = vec![Arc::new(serde_json::from_value(ready).unwrap())];

    let actions = writes(&view(service(json!({})), pods, slices_of_unready_pod()));
    let [Action::Update(Object::EndpointSlice(slice))] = &actions[..] else { panic!("{actions:?}") };
    let expected = json!({"endpoints.kubernetes.io/last-change-trigger-time": "2026-01-01T00:00:07Z"});
    assert_eq!(json!(slice.metadata.annotations), expected);
}

#[test]
fn removing_topology_mode_records_event_if_there_were_hints() {
    let disabled = Some("TopologyAwareHintsDisabled");
    for (was_auto, had_hints, expected) in [(true, true, disabled), (true, false, None), (false, true, None)]
    {
        let mut input = view(service(json!({})), Vec::new(), Vec::new());
        input.was_topology_mode_auto = was_auto;

        let event = super::hints::add_hints(&input, "IPv4", had_hints, Vec::new());
        assert_eq!(event.map(|event| event.reason), expected);
    }
}
