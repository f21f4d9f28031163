//! Tests of how watched pods (autopath) and the ConfigMap affect DNS responses.

use serde_json::Value;

use super::*;

pub(super) const WEB: &str = "web.default.svc.cluster.local.";

impl DnsFixture {
    /// Registers a pod with the test client's address, 127.0.0.1.
    fn set_client_pod(&self, namespace: &str, policy: &str) {
        let pod = json!({"kind": "Pod", "metadata": {"name": "p", "namespace": namespace},
            "spec": {"containers": [], "dnsPolicy": policy}, "status": {"podIPs": [{"ip": "127.0.0.1"}]}});
        self.cluster.send("MODIFIED", with_resource_version(&pod, 2));
    }

    pub(super) fn send_config_map(&self, event: &str, data: Value) {
        let map = json!({"kind": "ConfigMap", "metadata": {"name": "kube-dns"}, "data": data});
        self.cluster.send(event, with_resource_version(&map, 2));
    }

    pub(super) async fn wait_for_answer(&self, name: &str, expected: &[&str]) {
        let resolved =
            async { while answer_data(&lookup(self.udp, name, RecordType::A).await) != expected {} };
        tokio::time::timeout(Duration::from_secs(20), resolved).await.expect(name);
    }

    async fn assert_nxdomain(&self, prefix: &str) {
        let answer = lookup(self.udp, &format!("{prefix}.svc.cluster.local."), RecordType::A).await;
        assert_eq!(answer.metadata.response_code, ResponseCode::NXDomain, "{prefix}");
    }
}

#[tokio::test]
async fn autopath_resolves_search_path_in_first_query() {
    let (address, count) = start_upstream().await;
    let server = start(Config { upstreams: vec![address], ..Config::default() }).await;
    server.assert_nxdomain("web.default.shop").await;
    server.set_client_pod("shop", "ClusterFirst");
    for relative_name in ["web.default", "web.default.svc", "web.default.svc.cluster.local"] {
        let name = format!("{relative_name}.shop.svc.cluster.local.");
        server.wait_for_answer(&name, &[WEB, "10.96.0.10"]).await;
        // A CNAME alone would end glibc's search, even if the query for A records had failed.
        let other_family = lookup(server.udp, &name, RecordType::AAAA).await;
        assert_eq!(
            (other_family.metadata.response_code, other_family.answers),
            (ResponseCode::NoError, vec![])
        );
    }
    for name in ["web.default.other", "no.default.shop", "default.svc.shop", "example.test.shop", "shop"] {
        server.assert_nxdomain(name).await;
    }
    assert_eq!(count.load(Ordering::Relaxed), 0);
    server.set_client_pod("shop", "None");
    server.wait_for_answer("web.default.shop.svc.cluster.local.", &[]).await;
}

#[tokio::test]
async fn autopath_resolves_external_names_when_enabled() {
    let (address, count) = start_upstream().await;
    let server =
        start(Config { upstreams: vec![address], search_domains: vec!["lan".into()], ..Config::default() })
            .await;
    server.set_client_pod("default", "ClusterFirst");
    server.send_config_map("ADDED", json!({"shortcuts": "All"}));
    server.wait_for_answer("example.test.default.svc.cluster.local.", &["example.test.", "192.0.2.1"]).await;
    server.assert_nxdomain("db-0.many.default").await;
    server.assert_nxdomain("missing.default").await;
    assert_eq!(
        count.load(Ordering::Relaxed),
        2,
        "below the node's domain, then as it is, and no name of a Service"
    );
    server.assert_nxdomain("nowhere.test.default").await;
    server.send_config_map("MODIFIED", json!({"shortcuts": "None"}));
    server.wait_for_answer("web.default.default.svc.cluster.local.", &[]).await;
}

#[tokio::test]
async fn dns_config_map_nameservers_apply_until_deleted() {
    let (address, _) = start_upstream().await;
    let server = start(Config::default()).await;
    for (key, value) in
        [("stubDomains", json!({"test": [address]})), ("upstreamNameservers", json!([address]))]
    {
        server.send_config_map("ADDED", json!({key: value.to_string()}));
        server.wait_for_answer("example.test.", &["192.0.2.1"]).await;
        server.send_config_map("DELETED", json!({}));
        server.wait_for_answer("example.test.", &[]).await;
    }
}
