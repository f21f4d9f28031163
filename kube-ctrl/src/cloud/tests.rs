use super::lifecycle::{self, Machine};
use super::route::difference;
use super::{service, *};
use crate::runner::{Action, Informer, Informers, Key, Plan, Reconcile};
use k8s_openapi::api::core::v1::{Node, Service};
use serde_json::{Value, json};

fn node(name: &str, spec: Value) -> Arc<Node> {
    Arc::new(serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap())
}

/// The specification or status that each step writes, and the texts of events.
fn writes(actions: &[Action]) -> Vec<Value> {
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
fn a_new_node_gets_what_the_cloud_knows() {
    let uninitialized = json!([{"key": "node.cloudprovider.kubernetes.io/uninitialized", "effect": "NoSchedule"}, {"key": "mine", "effect": "NoSchedule"}]);
    let address = json!({"type": "InternalIP", "address": "10.0.0.1"});
    let instance = Instance {
        provider_id: "memory://1".into(),
        zone: "z".into(),
        addresses: vec![serde_json::from_value(address.clone()).unwrap()],
        ..Instance::default()
    };
    let mut view = node::View { node: node("n", json!({"taints": uninitialized})), instance };
    let steps = node::steps(&view);
    let spec = json!({"taints": [{"key": "mine", "effect": "NoSchedule"}], "providerID": "memory://1"});
    assert_eq!(writes(&steps), [json!({"addresses": [address]}), spec, json!("Node synced successfully")]);
    let Action::Patch(patch) = &steps[1] else { panic!() };
    let labels = json!({"topology.kubernetes.io/zone": "z", "failure-domain.beta.kubernetes.io/zone": "z"});
    assert_eq!(patch.body["metadata"]["labels"], labels);
    view = node::View { node: node("n", json!({})), instance: Instance::default() };
    assert_eq!(node::steps(&view), []);
}

#[test]
fn a_node_goes_with_its_machine() {
    let now = "2026-01-01T00:00:00Z".parse().unwrap();
    let check = |spec: Value, machine: Machine, expected: &[Value]| {
        let view = lifecycle::View { node: node("n", spec), machine };
        assert_eq!(writes(&lifecycle::steps(&view, now)), expected, "{machine:?}");
    };
    let taint = json!({"key": "node.cloudprovider.kubernetes.io/shutdown", "effect": "NoSchedule", "timeAdded": "2026-01-01T00:00:00Z"});
    let marked = json!({"taints": [taint]});
    check(json!({}), Machine::Runs, &[]);
    check(json!({}), Machine::ShutDown, std::slice::from_ref(&marked));
    check(marked.clone(), Machine::ShutDown, &[]);
    check(marked, Machine::Runs, &[json!({"taints": []})]);
    let gone = "Deleting node n because it does not exist in the cloud provider";
    check(json!({}), Machine::Gone, &[json!(gone), json!("n")]);
    let last =
        lifecycle::steps(&lifecycle::View { node: node("n", json!({})), machine: Machine::Gone }, now).pop();
    let Some(Action::Delete(delete)) = last else { panic!("{last:?}") };
    assert_eq!(delete.announce.unwrap().failed, ("DeletingNodeFailed", "Failed deleting node n: ".into()));
}

#[test]
fn only_routes_to_pods_are_ours() {
    let route = |node: &str, cidr: &str| Route::new(node, cidr.parse().unwrap());
    let nodes = [
        node("a", json!({"podCIDRs": ["10.244.0.0/24"]})),
        node("b", json!({"podCIDRs": ["10.244.1.0/24"]})),
    ];
    let known = [route("a", "10.244.0.0/24"), route("gone", "10.244.2.0/24"), route("", "192.168.0.0/24")];
    let (new, stale) = difference(&known, &nodes, &["10.244.0.0/16".parse().unwrap()]);
    assert_eq!((new, stale), (vec![route("b", "10.244.1.0/24")], vec![route("gone", "10.244.2.0/24")]));
}

fn balanced(name: &str, spec: Value, ip: &str) -> Service {
    let status = json!({"loadBalancer": {"ingress": [{"ip": ip, "ipMode": "VIP"}]}});
    let status = if ip.is_empty() { json!({}) } else { status };
    let metadata = json!({"name": name, "namespace": "ns", "uid": name, "resourceVersion": "1"});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": status})).unwrap()
}

#[tokio::test]
async fn every_service_has_an_address_of_its_own() {
    let services = Informer::<Service>::default();
    let range = "192.0.2.0/29".parse().unwrap();
    let known = vec![
        balanced("old", json!({}), "192.0.2.1"),
        balanced("a", json!({}), ""),
        balanced("b", json!({}), ""),
    ];
    services.replace(known, 1);
    let cloud = LocalBalancers::new(services, range);
    let ensure = async |service: Service| {
        let answer = cloud.load_balancers().unwrap().ensure(&service, &[]).await;
        answer.map(|status| status.ingress.unwrap()[0].ip.clone().unwrap()).map_err(|error| error.to_string())
    };
    assert_eq!(ensure(balanced("a", json!({}), "")).await, Ok("192.0.2.2".into()));
    assert_eq!(
        ensure(balanced("b", json!({}), "")).await,
        Ok("192.0.2.3".into()),
        "though nobody has told of the first"
    );
    assert_eq!(ensure(balanced("a", json!({}), "")).await, Ok("192.0.2.2".into()));
    assert_eq!(ensure(balanced("old", json!({}), "192.0.2.1")).await, Ok("192.0.2.1".into()));
    let asked = |ip: &str| balanced("b", json!({"loadBalancerIP": ip}), "");
    assert_eq!(ensure(asked("192.0.2.5")).await, Ok("192.0.2.5".into()));
    for wrong in ["192.0.2.1", "192.0.3.1", "x"] {
        assert_eq!(
            ensure(asked(wrong)).await,
            Err(format!("load balancer IP {wrong} is in use or not in 192.0.2.0/29"))
        );
    }
}

#[tokio::test]
async fn a_service_keeps_the_load_balancer_that_somebody_else_gave_it() {
    let informers = Informers::silent();
    let (services, spec) = (informers.get::<Service>(), json!({"type": "LoadBalancer"}));
    services.replace(vec![balanced("theirs", spec.clone(), "198.51.100.1"), balanced("new", spec, "")], 1);
    let cloud = LocalBalancers::new(services, "192.0.2.0/29".parse().unwrap());
    let controller = ServiceController::new(&informers, Arc::new(cloud));
    assert!(controller.observe(&Key::new("ns", "theirs")).await.unwrap().is_none());
    let new = controller.observe(&Key::new("ns", "new")).await.unwrap();
    assert!(matches!(new, Some(service::View::Unprotected(_))), "{new:?}");
}

#[test]
fn a_service_tells_how_its_load_balancer_is() {
    let service = Arc::new(balanced("a", json!({}), ""));
    let retry = Duration::from_secs(5);
    let told = |view: service::View| -> (Vec<Value>, Option<Duration>) {
        let Plan { actions, requeue } = service::steps(&view);
        (writes(&actions), requeue)
    };
    let finalizer = json!(["service.kubernetes.io/load-balancer-cleanup"]);
    assert_eq!(
        told(service::View::Unprotected(service.clone())).0,
        [json!("Ensuring load balancer"), finalizer]
    );
    let asked = |answer, is_update| service::View::Balanced {
        service: service.clone(),
        answer,
        has_nodes: true,
        is_update,
        retry,
    };
    let ready = |answer| asked(answer, false);
    let status = balanced("", json!({}), "192.0.2.1").status.unwrap();
    let answer = status.load_balancer.clone().unwrap();
    assert_eq!(told(asked(Ok(answer.clone()), true)).0[1], "Updated load balancer with new hosts");
    assert_eq!(told(ready(Ok(answer))).0, [json!(status), json!("Ensured load balancer")]);
    let failure = "Error syncing load balancer: failed to ensure load balancer: no money";
    assert_eq!(told(ready(Err(CloudError::Failed("no money".into())))), (vec![json!(failure)], Some(retry)));
    let failure = json!("Error updating load balancer with new hosts: no money");
    assert_eq!(told(asked(Err(CloudError::Failed("no money".into())), true)), (vec![failure], Some(retry)));
    assert_eq!(told(ready(Err(CloudError::Elsewhere))), (vec![], None));
    let removed = service::View::Removed { service: service.clone(), answer: Ok(()), retry };
    let [deleting, deleted] = ["Deleting", "Deleted"].map(|word| json!(format!("{word} load balancer")));
    assert_eq!(told(removed).0, [deleting, json!({"loadBalancer": null}), deleted, json!([])]);
}

#[tokio::test]
async fn a_service_gets_no_address_of_another_family() {
    let balancers = LocalBalancers::new(Informer::default(), "192.0.2.0/29".parse().unwrap());
    for (families, expected) in [(json!(["IPv6"]), false), (json!(["IPv6", "IPv4"]), true)] {
        assert_eq!(
            balancers.ensure(&balanced("a", json!({"ipFamilies": families}), ""), &[]).await.is_ok(),
            expected
        );
    }
}

#[tokio::test]
async fn a_route_that_cannot_be_made_is_told() {
    use crate::runner::{Informers, Reconcile};
    let routes = super::RouteController::new(
        &Informers::silent(),
        Arc::new(super::MemoryCloud::default()),
        &Default::default(),
    );
    let view = super::route::View(vec![(node("a", json!({})), Some("no".into()))]);
    let told = format!("{:?}", routes.plan(&view, jiff::Timestamp::UNIX_EPOCH));
    assert!(told.contains("FailedToCreateRoute") && told.contains("NoRouteCreated"), "{told}");
}

#[tokio::test]
async fn local_balancers_keep_the_contract() {
    // It keeps an address only for a Service that exists.
    let services = Informer::<Service>::default();
    services.replace(vec![balanced("a", json!({}), ""), balanced("b", json!({}), "")], 1);
    let cloud = Arc::new(LocalBalancers::new(services, "192.0.2.0/29".parse().unwrap()));
    let harness = crate::testing::CloudHarness::new(cloud, "node-1");
    crate::testing::cloud_checks().only(&["load_balancers"]).run(&harness).await;
}
