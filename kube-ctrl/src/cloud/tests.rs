use super::lifecycle::{self, CloudInstanceState};
use super::route::{NodeRoutes, RouteDiff, RouteState, RoutesReconcileInput, diff_routes};
use super::{service, *};
use crate::runner::{Action, Informer, Informers, Key, Plan, Reconcile};
use k8s_openapi::api::core::v1::{Node, Service};
use serde_json::{Value, json};

fn node(name: &str, spec: Value) -> Arc<Node> {
    Arc::new(serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap())
}

/// Summarizes actions: the spec, status or finalizers of a patch, the message of an Event, or the key of a
/// deletion.
fn summarize(actions: &[Action]) -> Vec<Value> {
    let write = |action: &Action| match action {
        Action::Patch(patch) if patch.body["spec"].is_null() && patch.body["status"].is_null() => {
            patch.body["metadata"]["finalizers"].clone()
        }
        Action::Patch(patch) if patch.subresource.is_some() => patch.body["status"].clone(),
        Action::Patch(patch) => patch.body["spec"].clone(),
        Action::Event(note) => json!(note.message),
        Action::Delete(delete) => json!(delete.target.key.to_string()),
        other => panic!("{other:?}"),
    };
    actions.iter().map(write).collect()
}

#[test]
fn cloud_node_controller_initializes_new_node() {
    let uninitialized = json!([{"key": "node.cloudprovider.kubernetes.io/uninitialized", "effect": "NoSchedule"}, {"key": "mine", "effect": "NoSchedule"}]);
    let address = json!({"type": "InternalIP", "address": "10.0.0.1"});
    let instance = Instance {
        provider_id: "memory://1".into(),
        zone: "z".into(),
        addresses: vec![serde_json::from_value(address.clone()).unwrap()],
        ..Instance::default()
    };
    let mut view =
        node::CloudNodeReconcileInput { node: node("n", json!({"taints": uninitialized})), instance };
    let steps = node::plan_actions(&view);
    let spec = json!({"taints": [{"key": "mine", "effect": "NoSchedule"}], "providerID": "memory://1"});
    assert_eq!(summarize(&steps), [json!({"addresses": [address]}), spec, json!("Node synced successfully")]);
    let Action::Patch(patch) = &steps[1] else { panic!() };
    let labels = json!({"topology.kubernetes.io/zone": "z", "failure-domain.beta.kubernetes.io/zone": "z"});
    assert_eq!(patch.body["metadata"]["labels"], labels);
    view = node::CloudNodeReconcileInput { node: node("n", json!({})), instance: Instance::default() };
    assert_eq!(node::plan_actions(&view), []);
}

#[test]
fn cloud_node_lifecycle_taints_or_deletes_by_instance_state() {
    let now = "2026-01-01T00:00:00Z".parse().unwrap();
    let check = |spec: Value, instance_state: CloudInstanceState, expected: &[Value]| {
        let view = lifecycle::CloudNodeLifecycleReconcileInput { node: node("n", spec), instance_state };
        assert_eq!(summarize(&lifecycle::plan_actions(&view, now)), expected, "{instance_state:?}");
    };
    let taint = json!({"key": "node.cloudprovider.kubernetes.io/shutdown", "effect": "NoSchedule", "timeAdded": "2026-01-01T00:00:00Z"});
    let marked = json!({"taints": [taint]});
    check(json!({}), CloudInstanceState::Running, &[]);
    check(json!({}), CloudInstanceState::ShutDown, std::slice::from_ref(&marked));
    check(marked.clone(), CloudInstanceState::ShutDown, &[]);
    check(marked, CloudInstanceState::Running, &[json!({"taints": []})]);
    let gone = "Deleting node n because it does not exist in the cloud provider";
    check(json!({}), CloudInstanceState::NotFound, &[json!(gone), json!("n")]);
    let last = lifecycle::plan_actions(
        &lifecycle::CloudNodeLifecycleReconcileInput {
            node: node("n", json!({})),
            instance_state: CloudInstanceState::NotFound,
        },
        now,
    )
    .pop();
    let Some(Action::Delete(delete)) = last else { panic!("{last:?}") };
    assert_eq!(delete.announce.unwrap().failed, ("DeletingNodeFailed", "Failed deleting node n: ".into()));
}

#[test]
fn route_diff_ignores_routes_outside_cluster_cidrs() {
    let route = |node: &str, cidr: &str| Route::new(node, cidr.parse().unwrap());
    let nodes = [
        node("a", json!({"podCIDRs": ["10.244.0.0/24"]})),
        node("b", json!({"podCIDRs": ["10.244.1.0/24"]})),
    ];
    let existing = [route("a", "10.244.0.0/24"), route("gone", "10.244.2.0/24"), route("", "192.168.0.0/24")];
    let RouteDiff { missing, stale } = diff_routes(&existing, &nodes, &["10.244.0.0/16".parse().unwrap()]);
    assert_eq!((missing, stale), (vec![route("b", "10.244.1.0/24")], vec![route("gone", "10.244.2.0/24")]));
}

fn service_with_ip(name: &str, spec: Value, ip: &str) -> Service {
    let status = json!({"loadBalancer": {"ingress": [{"ip": ip, "ipMode": "VIP"}]}});
    let status = if ip.is_empty() { json!({}) } else { status };
    let metadata = json!({"name": name, "namespace": "ns", "uid": name, "resourceVersion": "1"});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": status})).unwrap()
}

#[tokio::test]
async fn local_load_balancer_assigns_unique_ips() {
    let services = Informer::<Service>::default();
    let range = "192.0.2.0/29".parse().unwrap();
    let existing = vec![
        service_with_ip("old", json!({}), "192.0.2.1"),
        service_with_ip("a", json!({}), ""),
        service_with_ip("b", json!({}), ""),
    ];
    services.replace(existing, 1);
    let cloud = LocalBalancers::new(services, range);
    let ensure = async |service: Service| {
        let result = cloud.load_balancers().unwrap().ensure(&service, &[]).await;
        result.map(|status| status.ingress.unwrap()[0].ip.clone().unwrap()).map_err(|error| error.to_string())
    };
    assert_eq!(ensure(service_with_ip("a", json!({}), "")).await, Ok("192.0.2.2".into()));
    assert_eq!(
        ensure(service_with_ip("b", json!({}), "")).await,
        Ok("192.0.2.3".into()),
        "though nobody has told of the first"
    );
    assert_eq!(ensure(service_with_ip("a", json!({}), "")).await, Ok("192.0.2.2".into()));
    assert_eq!(ensure(service_with_ip("old", json!({}), "192.0.2.1")).await, Ok("192.0.2.1".into()));
    let with_request = |ip: &str| service_with_ip("b", json!({"loadBalancerIP": ip}), "");
    assert_eq!(ensure(with_request("192.0.2.5")).await, Ok("192.0.2.5".into()));
    for (wrong, reason) in
        [("192.0.2.1", "is in use"), ("192.0.3.1", "is not in 192.0.2.0/29"), ("x", "is not in")]
    {
        let error = ensure(with_request(wrong)).await.unwrap_err();
        assert!(error.starts_with(&format!("load balancer IP {wrong} {reason}")), "{error}");
    }
}

#[tokio::test]
async fn service_served_by_another_load_balancer_is_skipped() {
    let informers = Informers::unresponsive();
    let services = informers.get::<Service>();
    let spec = json!({"type": "LoadBalancer"});
    services.replace(
        vec![service_with_ip("theirs", spec.clone(), "198.51.100.1"), service_with_ip("new", spec, "")],
        1,
    );
    let cloud = LocalBalancers::new(services, "192.0.2.0/29".parse().unwrap());
    // Yielding would ask the API server who wrote the address.
    let config = CloudConfig { yield_load_balancers: false, ..CloudConfig::default() };
    let controller = ServiceController::new(&informers, Arc::new(cloud), &config);
    assert!(controller.observe(&Key::new("ns", "theirs")).await.unwrap().is_none());
    let new = controller.observe(&Key::new("ns", "new")).await.unwrap();
    assert!(matches!(new, Some(service::LoadBalancerReconcileInput::Unprotected(_))), "{new:?}");
}

#[test]
fn load_balancer_result_updates_service_status_and_events() {
    let service = Arc::new(service_with_ip("a", json!({}), ""));
    let retry = Duration::from_secs(5);
    let summary = |view: service::LoadBalancerReconcileInput| -> (Vec<Value>, Option<Duration>) {
        let Plan { actions, requeue } = service::plan_service(&view, jiff::Timestamp::UNIX_EPOCH);
        (summarize(&actions), requeue)
    };
    let finalizer = json!(["service.kubernetes.io/load-balancer-cleanup"]);
    assert_eq!(
        summary(service::LoadBalancerReconcileInput::Unprotected(service.clone())).0,
        [json!("Ensuring load balancer"), finalizer]
    );
    let with_request = |result, is_update| service::LoadBalancerReconcileInput::Balanced {
        service: service.clone(),
        answer: result,
        has_nodes: true,
        is_update,
        retry,
    };
    let ready = |result| with_request(result, false);
    let status = service_with_ip("", json!({}), "192.0.2.1").status.unwrap();
    let result = status.load_balancer.clone().unwrap();
    assert_eq!(summary(with_request(Ok(result.clone()), true)).0[1], "Updated load balancer with new hosts");
    assert_eq!(summary(ready(Ok(result))).0, [json!(status), json!("Ensured load balancer")]);
    let failure = "Error syncing load balancer: failed to ensure load balancer: no money";
    assert_eq!(
        summary(ready(Err(CloudError::Failed("no money".into())))),
        (vec![json!(failure)], Some(retry))
    );
    let failure = json!("Error updating load balancer with new hosts: no money");
    assert_eq!(
        summary(with_request(Err(CloudError::Failed("no money".into())), true)),
        (vec![failure], Some(retry))
    );
    assert_eq!(summary(ready(Err(CloudError::Revoked("taken".into())))).0[0], json!({"loadBalancer": null}));
    assert_eq!(summary(ready(Err(CloudError::ImplementedElsewhere))), (vec![], None));
    let removed =
        service::LoadBalancerReconcileInput::Removed { service: service.clone(), answer: Ok(()), retry };
    let [deleting, deleted] = ["Deleting", "Deleted"].map(|word| json!(format!("{word} load balancer")));
    assert_eq!(summary(removed).0, [deleting, json!({"loadBalancer": null}), deleted, json!([])]);
}

#[tokio::test]
async fn local_load_balancer_rejects_other_ip_family() {
    let balancers = LocalBalancers::new(Informer::default(), "192.0.2.0/29".parse().unwrap());
    for (families, expected) in [(json!(["IPv6"]), false), (json!(["IPv6", "IPv4"]), true)] {
        assert_eq!(
            balancers.ensure(&service_with_ip("a", json!({"ipFamilies": families}), ""), &[]).await.is_ok(),
            expected
        );
    }
}

#[tokio::test]
async fn route_creation_failure_sets_condition_and_emits_event() {
    use crate::runner::{Informers, Reconcile};
    let routes = super::RouteController::new(
        &Informers::unresponsive(),
        Arc::new(super::MemoryCloud::default()),
        &Default::default(),
    );
    let state = RouteState::Failed { message: "no".into() };
    let view = RoutesReconcileInput { nodes: vec![NodeRoutes { node: node("a", json!({})), state }] };
    let summary = format!("{:?}", routes.plan(&view, jiff::Timestamp::UNIX_EPOCH));
    assert!(summary.contains("FailedToCreateRoute") && summary.contains("NoRouteCreated"), "{summary}");
}

#[tokio::test]
async fn local_load_balancer_passes_provider_contract_checks() {
    // The provider keeps an IP assigned only while its Service exists.
    let services = Informer::<Service>::default();
    services.replace(vec![service_with_ip("a", json!({}), ""), service_with_ip("b", json!({}), "")], 1);
    let cloud = Arc::new(LocalBalancers::new(services, "192.0.2.0/29".parse().unwrap()));
    let harness = crate::testing::CloudHarness::new(cloud, "node-1");
    crate::testing::cloud_checks().only(&["load_balancers"]).run(&harness).await;
}
