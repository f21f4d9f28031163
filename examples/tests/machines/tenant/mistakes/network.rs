//! Objects and traffic that load DNS, the Service proxy or the ingress.

use fastrand::Rng;
use serde_json::{Value, json};

use super::{DEPLOYMENTS, Evidence, Mistake, SERVICES, pod_spec, workload};
use crate::tenant::action::Action;

const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/tenant/ingresses";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/tenant/networkpolicies";

pub(super) const MISTAKES: &[Mistake] = &[
    Mistake { name: "many-ports", actions: many_ports, evidence: Evidence::Accepted },
    Mistake { name: "many-services", actions: many_services, evidence: Evidence::Accepted },
    Mistake { name: "large-policy", actions: large_policy, evidence: Evidence::Accepted },
    Mistake { name: "large-expressions", actions: large_expressions, evidence: Evidence::Accepted },
    Mistake { name: "many-routes", actions: many_routes, evidence: Evidence::Accepted },
    Mistake { name: "hanging-backend", actions: hanging_backend, evidence: Evidence::Accepted },
    Mistake { name: "dns-loop", actions: dns_loop, evidence: Evidence::Kubectl("get pods", "Running") },
];

fn ports(count: usize) -> Value {
    Value::from_iter((1..=count).map(|port| json!({"name": format!("p{port}"), "port": port})))
}

fn service(name: &str, app: &str, port_count: usize) -> Value {
    json!({"metadata": {"name": name}, "spec": {"selector": {"app": app}, "ports": ports(port_count)}})
}

/// Returns an Ingress whose paths lead to port 1 of the Service with the same name.
fn ingress(name: &str, paths: impl Iterator<Item = String>) -> Value {
    let backend = json!({"service": {"name": name, "port": {"number": 1}}});
    let paths =
        paths.map(|path| json!({"path": path, "pathType": "ImplementationSpecific", "backend": backend}));
    let rule = json!({"host": format!("{name}.test"), "http": {"paths": Value::from_iter(paths)}});
    json!({"metadata": {"name": name}, "spec": {"rules": [rule]}})
}

fn sleepers(name: &str, replicas: usize) -> Action {
    Action::create(DEPLOYMENTS, &workload(name, replicas, &pod_spec("sleep 9999")))
}

fn many_ports(rng: &mut Rng) -> Vec<Action> {
    let mut service = service("many-ports-{n}", "many-ports", rng.usize(2000..8000));
    let addresses = (0..rng.usize(100..2000)).map(|n| format!("198.18.{}.{}", n / 250, n % 250 + 1));
    service["spec"]["externalIPs"] = Value::from_iter(addresses);
    vec![sleepers("many-ports", 10), Action::create_many(SERVICES, &service, rng.usize(1..4))]
}

fn many_services(rng: &mut Rng) -> Vec<Action> {
    let service = service("service-{n}", "many-services", rng.usize(1..20));
    vec![sleepers("many-services", 20), Action::create_many(SERVICES, &service, 20_000)]
}

fn large_policy(rng: &mut Rng) -> Vec<Action> {
    let peer = |n: usize| json!({"ipBlock": {"cidr": format!("198.18.{}.{}/32", n / 100, n % 100 * 2)}});
    let peers = Value::from_iter((0..rng.usize(2000..8000)).map(peer));
    let ports = Value::from_iter((1..rng.usize(2000..8000)).map(|n| json!({"port": 2 * n})));
    let policy = json!({"metadata": {"name": "policy-{n}"},
        "spec": {"podSelector": {"matchLabels": {"app": "guarded"}}, "ingress": [{"from": peers, "ports": ports}]}});
    vec![sleepers("guarded", 10), Action::create_many(POLICIES, &policy, rng.usize(1..10))]
}

fn large_expressions(rng: &mut Rng) -> Vec<Action> {
    let paths = (0..rng.usize(200..2000)).map(|n| format!("/{n}/([a-z0-9]{{1,30}}/?){{1,30}}"));
    let mut ingress = ingress("regex-{n}", paths);
    ingress["metadata"]["annotations"] = json!({"nginx.ingress.kubernetes.io/use-regex": "true"});
    vec![Action::create_many(INGRESSES, &ingress, rng.usize(5..50))]
}

fn many_routes(rng: &mut Rng) -> Vec<Action> {
    let paths = (0..rng.usize(1..5000)).map(|n| format!("/{n}"));
    vec![Action::create_many(INGRESSES, &ingress("routes-{n}", paths), 20_000)]
}

fn hanging_backend(rng: &mut Rng) -> Vec<Action> {
    // A stopped server still has its connections accepted by the kernel.
    let script = "httpd -f -p 1 & sleep 1; kill -STOP $!; exec sleep 9999";
    let upload = format!(
        "POST / HTTP/1.1\r\nHost: hanging.test\r\nContent-Length: 900000\r\n\r\n{}",
        "x".repeat(30_000)
    );
    let text =
        rng.choice(["GET / HTTP/1.1\r\nHost: hanging.test\r\n\r\n", "GET / HTTP/1.1\r\n", &upload]).unwrap();
    vec![
        Action::create(DEPLOYMENTS, &workload("hanging", 1, &pod_spec(script))),
        Action::create(SERVICES, &service("hanging", "hanging", 1)),
        Action::create(INGRESSES, &ingress("hanging", ["/".to_owned()].into_iter())),
        Action::Pause,
        Action::Visit { text: text.to_owned(), count: rng.usize(2000..8000) },
    ]
}

/// The machine's own name servers do not answer.
fn dns_loop(rng: &mut Rng) -> Vec<Action> {
    let script =
        "while :; do for n in $(seq 50); do timeout 1 nslookup name$RANDOM.example.test & done; wait; done";
    vec![Action::create(DEPLOYMENTS, &workload("dns-loop", rng.usize(1..4), &pod_spec(script)))]
}
