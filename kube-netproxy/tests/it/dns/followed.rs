//! What pods and the ConfigMap change in answers.

use serde_json::Value;

use super::*;

const WEB: &str = "web.default.svc.cluster.local.";

impl Server {
    /// The test's own address becomes that of a pod.
    fn pod(&self, namespace: &str, policy: &str) {
        let pod = json!({"kind": "Pod", "metadata": {"name": "p", "namespace": namespace},
            "spec": {"containers": [], "dnsPolicy": policy}, "status": {"podIPs": [{"ip": "127.0.0.1"}]}});
        self.cluster.send("MODIFIED", shown(&pod, 2));
    }

    fn settings(&self, event: &str, data: Value) {
        let map = json!({"kind": "ConfigMap", "metadata": {"name": "kube-dns"}, "data": data});
        self.cluster.send(event, shown(&map, 2));
    }

    async fn until(&self, name: &str, expected: &[&str]) {
        let shown = async { while data(&ask(self.udp, name, RecordType::A).await) != expected {} };
        tokio::time::timeout(Duration::from_secs(20), shown).await.expect(name);
    }

    async fn denies(&self, below_services: &str) {
        let answer = ask(self.udp, &format!("{below_services}.svc.cluster.local."), RecordType::A).await;
        assert_eq!(answer.metadata.response_code, ResponseCode::NXDomain, "{below_services}");
    }
}

#[tokio::test]
async fn a_pods_first_question_ends_its_search() {
    let (address, count) = upstream().await;
    let server = start(Config { upstreams: vec![address], ..Config::default() }).await;
    server.denies("web.default.shop").await;
    server.pod("shop", "ClusterFirst");
    for wanted in ["web.default", "web.default.svc", "web.default.svc.cluster.local"] {
        let name = format!("{wanted}.shop.svc.cluster.local.");
        server.until(&name, &[WEB, "10.96.0.10"]).await;
        assert_eq!(data(&ask(server.udp, &name, RecordType::AAAA).await), [WEB]);
    }
    for name in ["web.default.other", "no.default.shop", "default.svc.shop", "example.test.shop", "shop"] {
        server.denies(name).await;
    }
    assert_eq!(count.load(Ordering::Relaxed), 0);
    server.pod("shop", "None");
    server.until("web.default.shop.svc.cluster.local.", &[]).await;
}

#[tokio::test]
async fn searches_leave_the_cluster_where_that_is_wanted() {
    let (address, count) = upstream().await;
    let server =
        start(Config { upstreams: vec![address], search_domains: vec!["lan".into()], ..Config::default() })
            .await;
    server.pod("default", "ClusterFirst");
    server.settings("ADDED", json!({"shortcuts": "All"}));
    server.until("example.test.default.svc.cluster.local.", &["example.test.", "192.0.2.1"]).await;
    server.denies("db-0.many.default").await;
    server.denies("missing.default").await;
    assert_eq!(
        count.load(Ordering::Relaxed),
        2,
        "below the node's domain, then as it is, and no name of a Service"
    );
    server.denies("nowhere.test.default").await;
    server.settings("MODIFIED", json!({"shortcuts": "None"}));
    server.until("web.default.default.svc.cluster.local.", &[]).await;
}

#[tokio::test]
async fn a_config_map_names_servers_for_as_long_as_it_is_there() {
    let ((address, _), server) = (upstream().await, start(Config::default()).await);
    for (key, value) in
        [("stubDomains", json!({"test": [address]})), ("upstreamNameservers", json!([address]))]
    {
        server.settings("ADDED", json!({key: value.to_string()}));
        server.until("example.test.", &["192.0.2.1"]).await;
        server.settings("DELETED", json!({}));
        server.until("example.test.", &[]).await;
    }
}
