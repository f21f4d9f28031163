//! Tests of rules that a dataplane cannot enforce: they fail closed, and do not stop the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http::{Method, Request, Response};
use kube::client::Body;
use kube_netproxy::policy::{Enforcer, EnforcerConfig, NewPod, PolicyDataplane, PolicyRules};
use kube_netproxy::{Error, Proxy, Result, SyncStats, Userspace, UserspaceConfig};
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::objects::{config, named_service};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a client of a cluster that has only these objects of one resource, and the Events that it is sent.
fn cluster_with(resource: &'static str, objects: Value) -> (kube::Client, UnboundedReceiver<String>) {
    let (sender, events) = unbounded_channel();
    let server = tower::service_fn(move |request: Request<Body>| {
        let sender = sender.clone();
        let items = if request.uri().path().ends_with(resource) { objects.clone() } else { json!([]) };
        async move {
            if request.uri().to_string().contains("watch=true") {
                std::future::pending::<()>().await;
            }
            if request.method() == Method::POST {
                let event = request.into_body().collect_bytes().await.unwrap();
                _ = sender.send(String::from_utf8_lossy(&event).into_owned());
            }
            let list = json!({"metadata": {"resourceVersion": "1"}, "items": items});
            Response::builder().body(Body::from(list.to_string().into_bytes()))
        }
    });
    (kube::Client::new(server, "default"), events)
}

#[tokio::test]
async fn unsupported_service_gets_an_event_and_the_others_are_served() {
    let signals = named_service(
        "signals",
        json!({"clusterIP": "10.96.0.9", "ports": [{"port": 80, "protocol": "SCTP"}]}),
    );
    let web = named_service("web", json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
    let (client, mut events) = cluster_with("/services", json!([signals, web]));
    let dataplane = Arc::new(Userspace::new(UserspaceConfig::default()));
    let proxy = Proxy::new(client, dataplane.clone(), config());
    let mut status = proxy.status();
    tokio::spawn(proxy.run(CancellationToken::new()));

    timeout(TIMEOUT, status.wait_for(|status| status.ready)).await.unwrap().unwrap();
    assert!(dataplane.address_of("default/web", 80).is_some());
    assert_eq!(dataplane.address_of("default/signals", 80), None);
    let event = timeout(TIMEOUT, events.recv()).await.unwrap().unwrap();
    assert!(event.contains("signals") && event.contains("does not support SCTP"), "{event}");
}

/// A dataplane that sees only forwarded packets, and so cannot keep a pod from its node.
#[derive(Debug)]
struct IngressOnly;

#[async_trait]
impl PolicyDataplane for IngressOnly {
    async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats> {
        let pods = BTreeMap::from_iter(rules.egress.keys().map(|ip| (*ip, "egress rules")));
        if pods.is_empty() { Ok(SyncStats::default()) } else { Err(Error::UnsupportedPolicies(pods)) }
    }
}

#[tokio::test(start_paused = true)]
async fn pod_with_unsupported_policy_does_not_start_and_the_others_do() {
    let policy =
        json!({"metadata": {"name": "quiet", "namespace": "a"}, "spec": {"policyTypes": ["Egress"]}});
    let (client, mut events) = cluster_with("/networkpolicies", json!([policy]));
    let config = EnforcerConfig { node_name: "here".into(), ..EnforcerConfig::default() };
    let enforcer = Enforcer::new(client, Arc::new(IngressOnly), config);
    let gate = enforcer.gate();
    tokio::spawn(enforcer.run(CancellationToken::new()));
    let pod = |namespace: &str, host: u8| NewPod {
        namespace: namespace.into(),
        name: "p".into(),
        ips: vec![[10, 0, 0, host].into()],
        ..NewPod::default()
    };

    let refused = gate.admit(pod("a", 1)).await;
    assert!(matches!(refused, Err(Error::Unsupported { what: "egress rules" })), "{refused:?}");
    gate.admit(pod("b", 2)).await.unwrap();
    let event = timeout(TIMEOUT, events.recv()).await.unwrap().unwrap();
    assert!(event.contains("quiet") && event.contains("does not support egress rules"), "{event}");
}
