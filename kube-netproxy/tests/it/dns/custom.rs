//! Tests of the ConfigMap `coredns-custom`.

use super::watches::WEB;
use super::*;

pub(super) fn with_custom(dns: Dns) -> Dns {
    dns.with_custom_config_map("kube-system", "coredns-custom")
}

#[tokio::test]
async fn coredns_custom_rewrite_answers_under_queried_name() {
    let server = start_with(Config::default(), with_custom).await;
    let rules = format!(
        "log\nrewrite name login.test {WEB}\nrewrite name example.test out.default.svc.cluster.local"
    );
    server.send_config_map("ADDED", json!({"a.override": rules}));
    server.wait_for_answer("login.test.", &["10.96.0.10"]).await;
    assert_eq!(
        lookup(server.udp, "login.test.", RecordType::A).await.answers[0].name.to_ascii(),
        "login.test."
    );
    let looping = lookup(server.udp, "example.test.", RecordType::A).await;
    assert_eq!(answer_data(&looping), ["example.test."; 5]);
    server.send_config_map("DELETED", json!({}));
    server.wait_for_answer("login.test.", &[]).await;
}

#[tokio::test]
async fn coredns_custom_hosts_apply_to_external_names_and_spare_cluster_names() {
    let server = start_with(Config::default(), with_custom).await;
    server.send_config_map("ADDED", json!({"a.override": "hosts {\n 192.0.2.7 example.test\n}"}));
    server.wait_for_answer("out.default.svc.cluster.local.", &["example.test.", "192.0.2.7"]).await;
    server.wait_for_answer(WEB, &["10.96.0.10"]).await;
    let unlisted = lookup(server.udp, "other.test.", RecordType::A).await;
    assert_eq!(unlisted.metadata.response_code, ResponseCode::ServFail);
}

#[tokio::test]
async fn coredns_custom_forward_block_uses_its_own_nameservers() {
    let (address, udp_queries) = start_upstream().await;
    let server = start_with(Config::default(), with_custom).await;
    let block = format!("example.test:53 {{\n forward . {address} {{\n force_tcp\n }}\n}}");
    server.send_config_map("ADDED", json!({"a.server": block}));
    server.wait_for_answer("example.test.", &["192.0.2.1"]).await;
    assert_eq!(udp_queries.load(Ordering::Relaxed), 0);
    let other = lookup(server.udp, "other.test.", RecordType::A).await;
    assert_eq!(other.metadata.response_code, ResponseCode::Refused);
}

#[tokio::test]
async fn coredns_custom_acl_refuses_outside_names_and_spares_cluster_names() {
    let server = start_with(Config::default(), with_custom).await;
    let hosts = "hosts {\n 192.0.2.7 secret.test open.test\n}";
    server.send_config_map("ADDED", json!({"a.override": hosts}));
    server.wait_for_answer("secret.test.", &["192.0.2.7"]).await;

    let acl = "acl secret.test cluster.local {\n block\n}";
    server.send_config_map("MODIFIED", json!({"a.override": hosts, "b.override": acl}));

    server.wait_for_answer("secret.test.", &[]).await;
    let closed = lookup(server.udp, "secret.test.", RecordType::A).await;
    assert_eq!(closed.metadata.response_code, ResponseCode::Refused);
    server.wait_for_answer("open.test.", &["192.0.2.7"]).await;
    server.wait_for_answer(WEB, &["10.96.0.10"]).await;
}
