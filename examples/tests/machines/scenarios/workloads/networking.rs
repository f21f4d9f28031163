//! Follows `docs/workloads/networking.md`. The settings that are fixed at the first start get a cluster each.

use super::fixtures::{NODE_IP, boot_node};
use crate::guide::Guide;
use crate::machine::Machine;
use crate::node::{FOREGROUND, Node};
use crate::shell::assert_refused;

/// The page's two nameservers. Each has other names, and the host uses neither.
const RUN_NAMESERVERS: &str = r#"
ip address add 192.0.2.1/24 dev eth0
printf '. {\n bind %s\n hosts {\n %s\n }\n}\n' 192.0.2.1 '203.0.113.1 www.example' >Corefile
printf 'corp.example {\n bind %s\n hosts {\n %s\n }\n}\n' 192.0.2.53 '203.0.113.53 wiki.corp.example' >>Corefile
exec coredns
"#;

#[test]
#[ignore = "takes minutes: .ci/long workloads"]
fn services_and_names_are_reachable() {
    let Some(node) = boot_node(&["coredns", "dig"]) else { return };
    let guide = Guide::open("workloads/networking.md");
    node.run("ip address add 192.168.1.11/24 dev eth0; echo 'nameserver 192.0.2.10' >/etc/resolv.conf");
    node.network.run("ip address add 192.168.1.1/24 dev lan").unwrap();
    node.start_cluster("cluster");

    node.run(guide.commands("Exposing a Service", 1));
    node.assert_prints(guide.commands("Node ports", 1), &["\nweb-"]);

    serve_virtual_ips(&node, &guide);
    take_service_back(&node, &guide);

    node.start_cluster(guide.commands("Load balancers at the nodes' addresses", 1));
    node.assert_prints(guide.commands("Load balancers at the nodes' addresses", 2), &["\nweb-"]);
    node.await_lan_response(&format!("{NODE_IP}:8000"), "web-");

    resolve_names(&node, &guide);
    restrict_egress(&node, &guide);
    drop(node);

    choose_domain(&guide);
    choose_families(guide.commands("Dual stack and IPv6", 1), &["10.244.", "fd00:10:244:"]);
    choose_families(guide.commands("Dual stack and IPv6", 2), &["fd00:10:244:"]);
    guide.skip("Encryption", 1, "it needs the module wireguard; .ci/scenarios/guest-wireguard has one");
}

fn serve_virtual_ips(node: &Node, guide: &Guide) {
    node.start_cluster(guide.commands("Virtual IPs", 1));
    node.assert_prints(guide.commands("Virtual IPs", 2), &[" 192.168.1.2"]);
    node.await_lan_response(&node.run(&external_ip("web-lan")), "web-");

    node.run(guide.commands("Choosing and sharing a load balancer address", 1));
    node.await_lan_response("192.168.1.245", "web-");

    node.run(guide.commands("Choosing and sharing a load balancer address", 2));
    node.await_lan_response("192.168.1.245:81", "web-");
    node.await_lan_response("192.168.1.245:80", "web-");
}

/// Gives `web-lan` an address as another controller would.
fn take_service_back(node: &Node, guide: &Guide) {
    let status = r#"{"status": {"loadBalancer": {"ingress": [{"ip": "192.168.1.99"}]}}}"#;
    node.run(&format!(
        "kubectl patch service web-lan --subresource status --field-manager metallb -p '{status}'"
    ));
    node.await_output("cluster status || true", "web-lan");
    node.assert_prints(&external_ip("web-lan"), &["192.168.1.99"]);

    node.run(guide.commands("Another load balancer", 1));
    node.await_output(&external_ip("web-lan"), "192.168.1.245");
}

fn resolve_names(node: &Node, guide: &Guide) {
    node.network.run("ip address delete 192.0.2.1/24 dev lan").unwrap();
    let nameservers = Machine::power_on_at(&node.network, "dns", 53);
    nameservers.spawn("coredns", RUN_NAMESERVERS);
    node.run("ip neighbour flush dev eth0");

    node.run(guide.commands("Nameservers", 1));
    node.await_output(&lookup("www.example"), "203.0.113.1");
    node.await_output(&lookup("wiki.corp.example"), "203.0.113.53");

    node.run("kubectl -n kube-system delete configmap kube-dns; kubectl create namespace auth");
    node.run("kubectl -n auth create service clusterip keycloak --tcp 80 --clusterip 10.96.7.7");
    node.apply(guide.listing("Custom names", "yaml"));
    node.await_output(&lookup("nas.lan"), "192.168.1.20");
    node.await_output(&lookup("login.shop.example"), "10.96.7.7");
    node.assert_prints(&lookup("wiki.corp.example"), &["203.0.113.53"]);
}

fn restrict_egress(node: &Node, guide: &Guide) {
    let get = |url| format!("kubectl exec client -- get {url} 2>&1 || true");
    node.run_pod("client", "localhost/demo");
    node.assert_prints(&get("web-node-port"), &["web-"]);

    node.apply(guide.listing("Network policies", "yaml"));
    node.await_output(&get("web-node-port"), "timed out");

    // The demo image has no TLS client, but a TLS alert in response shows that DNS and the connection work.
    node.assert_prints(&get("http://kubernetes:443/"), &["invalid HTTP version"]);
}

fn choose_domain(guide: &Guide) {
    let node = boot_node(&[]).unwrap();
    node.start_cluster(guide.commands("The cluster domain", 1));

    node.await_output(&lookup("kubernetes.default.svc.k8s.example"), "10.96.0.1");
    node.assert_prints("kubectl get --raw /.well-known/openid-configuration", &["svc.k8s.example"]);

    node.interrupt(FOREGROUND);
    assert_refused(node.try_run("timeout 1m cluster --cluster-domain other.example"), "k8s.example");
}

/// Checks that a pod has an address with each prefix, in that order, and answers through a Service of each family.
fn choose_families(command: &str, prefixes: &[&str]) {
    let node = boot_node(&[]).unwrap();
    node.run("ip address add 2001:db8::10/64 dev eth0 nodad; ip route add default via 2001:db8::1");
    node.start_cluster(command);

    node.run_pod("web", "localhost/demo");
    let addresses = node.run("kubectl get pod web -o 'jsonpath={.status.podIPs[*].ip}'");
    let addresses = Vec::from_iter(addresses.split(' '));
    assert_eq!(addresses.len(), prefixes.len(), "{addresses:?}");
    assert!(addresses.iter().zip(prefixes).all(|(ip, prefix)| ip.starts_with(prefix)), "{addresses:?}");

    node.run(
        r#"kubectl expose pod web --port 8080 --overrides '{"spec": {"ipFamilyPolicy": "PreferDualStack"}}'"#,
    );
    let cluster_ips = node.run("kubectl get service web -o 'jsonpath={.spec.clusterIPs[*]}'");
    assert_eq!(cluster_ips.split(' ').count(), prefixes.len(), "{cluster_ips}");

    for ip in cluster_ips.split(' ') {
        let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
        node.await_output(&format!("curl -fsS --max-time 3 'http://{host}:8080/'"), "web");
    }
}

fn external_ip(service: &str) -> String {
    format!("kubectl get service {service} -o 'jsonpath={{.status.loadBalancer.ingress[0].ip}}'")
}

fn lookup(name: &str) -> String {
    format!("dig +short +tries=1 @10.96.0.10 {name}")
}
