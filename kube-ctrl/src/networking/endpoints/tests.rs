use super::EndpointsReconcileInput;
use super::plan::plan;
use crate::objects::pods::Pod;
use crate::runner::{Action, Object};
use k8s_openapi::api::core::v1::{Endpoints, Service};
use serde_json::{Value, json};
use std::sync::Arc;

fn service(spec: Value) -> Arc<Service> {
    Arc::new(
        serde_json::from_value(json!({"metadata": {"name": "web", "namespace": "ns"}, "spec": spec}))
            .unwrap(),
    )
}

fn pod(name: &str, ip: &str, ready: bool) -> Arc<Pod> {
    let pod = json!({
        "metadata": {"name": name, "namespace": "ns", "uid": name, "labels": {"app": "web"}},
        "spec": {"nodeName": "n1", "containers": []},
        "status": {"phase": "Running", "podIPs": [{"ip": ip}],
                   "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" },
                                   "lastTransitionTime": "2026-01-01T00:00:07Z"}]},
    });
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn written(view: &EndpointsReconcileInput) -> Option<Endpoints> {
    let Action::Announced(write, _) = plan(view).actions.into_iter().next()? else { panic!("{view:?}") };
    match *write {
        Action::Create(Object::Endpoints(endpoints), _) | Action::Update(Object::Endpoints(endpoints)) => {
            Some(*endpoints)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn endpoints_addresses_are_split_by_readiness_and_sorted() {
    let service = service(json!({
        "selector": {"app": "web"}, "clusterIP": "10.96.0.9",
        "ports": [{"name": "a", "port": 80, "targetPort": 8080}, {"name": "b", "port": 81}],
    }));
    let pods = vec![pod("x", "10.0.0.10", true), pod("y", "10.0.0.9", true), pod("z", "10.0.0.1", false)];
    let endpoints = written(&EndpointsReconcileInput::Service(service.clone(), pods.clone(), None)).unwrap();
    let subsets = endpoints.subsets.clone().unwrap();
    assert_eq!(subsets.len(), 1);
    let ips = |addresses: &Option<Vec<k8s_openapi::api::core::v1::EndpointAddress>>| {
        addresses.iter().flatten().map(|address| address.ip.clone()).collect::<Vec<_>>()
    };
    assert_eq!(ips(&subsets[0].addresses), ["10.0.0.9", "10.0.0.10"]);
    assert_eq!(ips(&subsets[0].not_ready_addresses), ["10.0.0.1"]);
    let ports: Vec<i32> = subsets[0].ports.iter().flatten().map(|port| port.port).collect();
    assert_eq!(ports, [8080, 81]);
    assert_eq!(
        written(&EndpointsReconcileInput::Service(service, pods, Some(Arc::new(endpoints)))),
        None,
        "nothing to do"
    );
}

#[test]
fn headless_service_without_ports_gets_endpoints() {
    let service = service(json!({"selector": {"app": "web"}, "clusterIP": "None"}));
    let endpoints =
        written(&EndpointsReconcileInput::Service(service, vec![pod("x", "10.0.0.10", true)], None)).unwrap();
    assert_eq!(endpoints.subsets.unwrap()[0].ports, None);
    assert_eq!(endpoints.metadata.labels.unwrap()["service.kubernetes.io/headless"], "");
}

#[test]
fn endpoints_list_each_port_once_and_truncate_in_proportion() {
    let service =
        service(json!({"ports": [{"name": "a", "port": 80}, {"name": "b", "port": 81, "targetPort": "b"}]}));
    let plain = pod("x", "10.0.0.1", true);
    let mut named = Pod::clone(&pod("y", "10.0.0.2", true));
    named.spec =
        serde_json::from_value(json!({"containers": [{"ports": [{"name": "b", "containerPort": 9}]}]}))
            .unwrap();
    let named = Arc::new(named);

    for (copies, expected) in [(1, [(1, 2), (1, 1)]), (1000, [(1, 666), (1, 334)])] {
        let pods = [vec![plain.clone(); copies], vec![named.clone(); copies]].concat();
        let endpoints = written(&EndpointsReconcileInput::Service(service.clone(), pods, None)).unwrap();
        let subsets = endpoints.subsets.unwrap().into_iter();
        let sizes: Vec<_> =
            subsets.map(|it| (it.ports.unwrap().len(), it.addresses.unwrap().len())).collect();
        assert_eq!(sizes, expected);
    }
}

#[test]
fn endpoints_have_trigger_time_of_their_last_change() {
    let mut service = service(json!({"selector": {"app": "web"}, "clusterIP": "None"}));
    Arc::make_mut(&mut service).metadata.creation_timestamp =
        serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
    let sync = |pods, current: Option<&Endpoints>| {
        written(&EndpointsReconcileInput::Service(service.clone(), pods, current.cloned().map(Arc::new)))
    };
    let annotations = |time| json!({"endpoints.kubernetes.io/last-change-trigger-time": time});

    let created = sync(vec![pod("x", "10.0.0.1", false)], None).unwrap();
    assert_eq!(json!(created.metadata.annotations), annotations("2026-01-01T00:00:00Z"));

    let ready = sync(vec![pod("x", "10.0.0.1", true)], Some(&created)).unwrap();
    assert_eq!(json!(ready.metadata.annotations), annotations("2026-01-01T00:00:07Z"));
    assert_eq!(sync(vec![pod("x", "10.0.0.1", true)], Some(&ready)), None);

    let emptied = sync(Vec::new(), Some(&ready)).unwrap();
    assert_eq!(emptied.metadata.annotations, None);
}
