//! The targets of kube-prometheus-stack, found through its selectors and read with its permissions.

use serde_json::json;
use test_support::{require_programs, require_root};

use crate::cluster::{BINARY, Backend, Cluster, IMAGE};
use crate::network::address;
use crate::shell::{Output, assert_refused, ensure, eventually, progress};

/// A component that a headless Service selects with `label=name`.
struct Target {
    label: &'static str,
    name: &'static str,
    port: u16,
    metric: &'static str,
}

const TARGETS: [Target; 5] = [
    Target { label: "component", name: "kube-controller-manager", port: 10257, metric: "workqueue_" },
    Target { label: "component", name: "kube-scheduler", port: 10259, metric: "scheduler_" },
    Target { label: "component", name: "etcd", port: 2381, metric: "etcd_server_has_leader 1" },
    Target { label: "k8s-app", name: "kube-proxy", port: 10249, metric: "kubeproxy_sync_proxy_rules" },
    Target { label: "k8s-app", name: "kube-dns", port: 9153, metric: "coredns_dns_request_duration" },
];

#[test]
#[ignore = "takes minutes: .ci/long scrape-targets"]
fn all_answer_in_process_and_as_static_pods() {
    if !require_root() || !require_programs(&["kubectl", "curl"]) {
        return;
    }
    let flags =
        format!("--metrics-bind-address {} --kube-scheduler-arg bind-address=0.0.0.0", address("one"));
    let mut cluster =
        Cluster::new(Backend { program: BINARY.to_owned(), flags, prepare: String::new(), boot: |_| {} });
    cluster.init();

    install(&cluster);
    scrape_all(&cluster, &["one"]);
    check_dns_is_counted(&cluster);

    // The token is printed only once the static pods have taken over, although the label is there before.
    let labelled =
        cluster.get("one", "nodes -l node-role.kubernetes.io/control-plane", ".items[*].metadata.name");
    assert_eq!(labelled, "one");
    cluster.join_arguments("--control-plane");
    cluster.kubectl("one", "get -n kube-system lease cluster").unwrap();

    cluster.join("worker", "--metrics-bind-address 0.0.0.0");
    scrape_all(&cluster, &["one", "worker"]);
}

fn install(cluster: &Cluster) {
    for arguments in [
        "create serviceaccount scraper",
        "create clusterrole scraper --verb get --resource nodes/metrics --non-resource-url /metrics",
        "create clusterrolebinding scraper --clusterrole scraper --serviceaccount default:scraper",
        "create token scraper >scraper.token",
    ] {
        cluster.kubectl("one", arguments).unwrap();
    }

    for Target { label, name, port, .. } in TARGETS {
        let service = json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": format!("scrape-{name}"), "namespace": "kube-system"},
            "spec": {"clusterIP": "None", "selector": {label: name}, "ports": [{"port": port}]}});
        cluster.apply("one", &service);
    }
}

fn scrape_all(cluster: &Cluster, nodes: &[&str]) {
    for Target { label, name, port, metric } in TARGETS {
        let endpoints = format!("-n kube-system endpoints scrape-{name}");
        for node in nodes.iter().filter(|node| **node == "one" || label == "k8s-app") {
            eventually(|| {
                let ready = cluster.get("one", &endpoints, ".subsets[*].addresses[*].ip");
                ensure(ready.contains(&address(node)), format!("{name} is at {ready:?}"))
            });
            await_metric(cluster, &url(node, port), metric);
        }
    }

    await_metric(cluster, &url("one", 6443), "apiserver_request_total");
    for node in nodes {
        for (path, metric) in [("", "kubelet_"), ("/cadvisor", "machine_"), ("/probes", "")] {
            await_metric(cluster, &(url(node, 10250) + path), metric);
        }
    }

    for port in [10257, 10259] {
        assert_refused(curl(cluster, &url("one", port)), "error: 40");
    }
    progress(&format!("all targets of {nodes:?} answer"));
}

fn check_dns_is_counted(cluster: &Cluster) {
    let run = format!(
        "run client --image {IMAGE} --image-pull-policy Never --command -- get http://missing.default.svc.cluster.local/"
    );
    cluster.kubectl("one", &run).unwrap();
    await_metric(cluster, &url("one", 9153), r#"rcode="NXDOMAIN""#);
}

fn await_metric(cluster: &Cluster, url: &str, metric: &str) {
    eventually(|| {
        let page = curl(cluster, &format!("--oauth2-bearer $(<scraper.token) {url}"))?;
        ensure(page.contains(metric), format!("{url} lacks {metric}"))
    });
}

fn url(node: &str, port: u16) -> String {
    let scheme = if matches!(port, 2381 | 9153 | 10249) { "http" } else { "https" };
    format!("{scheme}://{}:{port}/metrics", address(node))
}

fn curl(cluster: &Cluster, arguments: &str) -> Output {
    cluster.network.run(&format!("curl -fsSk --noproxy '*' --max-time 20 {arguments}"))
}
