//! LoadBalancers at the nodes' own addresses.

use serde_json::{Value, json};
use test_support::{require_programs, require_root};

use crate::cluster::{BINARY, Backend, Cluster, IMAGE};
use crate::network::address;
use crate::shell::{Output, assert_refused, ensure, eventually, progress};

const BOTH: &[&str] = &["one", "worker"];
const CONNECTION_REFUSED: &str = "curl: (7)";
const TIMED_OUT: &str = "curl: (28)";

#[test]
#[ignore = "takes minutes: .ci/long node-balancers"]
fn services_take_only_free_ports() {
    if !require_root() || !require_programs(&["kubectl", "curl", "python3"]) {
        return;
    }
    let mut cluster = Cluster::new(Backend {
        program: BINARY.to_owned(),
        flags: "$(<../flags)".to_owned(),
        prepare: "echo --load-balancer-on-nodes >flags".into(),
        boot: |_| {},
    });
    cluster.init();

    let container = json!({"name": "main", "image": IMAGE, "imagePullPolicy": "Never",
        "ports": [{"containerPort": 8080, "hostPort": 7000}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {"nodeSelector": {"node-role.kubernetes.io/control-plane": ""}, "containers": [container]}});
    cluster.apply("one", &pod);
    expose(&cluster, "first", 8000, json!({}));
    await_served(&cluster, "first", 8000, &["one"]);

    cluster.join("worker", "");
    await_served(&cluster, "first", 8000, BOTH);
    // The worker gets its serving certificate, although a Service has its address.
    eventually(|| cluster.kubectl("one", "get --raw /api/v1/nodes/worker/proxy/healthz"));

    check_conflicts(&cluster);
    check_traffic_options(&cluster);
    check_unserved_ingress(&cluster, "traefik");
    check_later_host_server(&cluster);

    progress("without the option, Services return to the range");
    cluster.network.run("echo --disable ingress >flags").unwrap();
    cluster.start("one");
    await_field(&cluster, "service second", ".status.loadBalancer.ingress[0].ipMode", "VIP");
    eventually(|| {
        let (Ok(output) | Err(output)) = fetch(&cluster, "worker", 8000);
        ensure(output.contains(CONNECTION_REFUSED), output)
    });

    // The changed settings restart the API server once more.
    eventually(|| cluster.cli("one", "rollout"));
    check_unserved_ingress(&cluster, "nginx");
}

fn check_conflicts(cluster: &Cluster) {
    for (name, port, user) in
        [("api", 6443, "the host"), ("kubelet", 10250, "the host"), ("second", 8000, "another")]
    {
        expose(cluster, name, port, json!({}));
        let cause = format!("port {port}/TCP is used by {user}");
        await_field(
            cluster,
            "events --field-selector reason=SyncLoadBalancerFailed",
            ".items[*].message",
            &cause,
        );
        await_served(cluster, name, port, &[]);
    }

    cluster.kubectl("one", "delete service first").unwrap();
    await_served(cluster, "second", 8000, BOTH);

    expose(cluster, "host-port", 7000, json!({}));
    await_served(cluster, "host-port", 7000, &["worker"]);
}

fn check_traffic_options(cluster: &Cluster) {
    expose(cluster, "local", 8001, json!({"externalTrafficPolicy": "Local"}));
    await_served(cluster, "local", 8001, &["one"]);

    expose(cluster, "private", 8002, json!({"loadBalancerSourceRanges": ["192.0.2.1/32"]}));
    await_served(cluster, "private", 8002, BOTH);
    assert!(cluster.machine("two").run(&curl("one", 8000)).is_ok());
    assert_refused(cluster.machine("two").run(&curl("one", 8002)), TIMED_OUT);

    for node in BOTH {
        eventually(|| cluster.machine("one").run(&curl(node, 8000)));
        eventually(|| cluster.kubectl("one", &format!("exec web -- get http://{}:8000/", address(node))));
    }
}

fn check_unserved_ingress(cluster: &Cluster, class: &str) {
    cluster.kubectl("one", &format!("create ingress {class} --class {class} --rule /=second:8000")).unwrap();
    await_field(cluster, "events --field-selector reason=IngressClassNotFound", ".items[*].message", class);
}

/// A server of the host takes its port from a Service, even without a control plane. Leaves `one` stopped.
fn check_later_host_server(cluster: &Cluster) {
    let listen = |node| {
        cluster
            .machine(node)
            .spawn("ssh", "mkdir www; cd www; echo sshd >index.html; python3 -m http.server 22");
        eventually(|| fetch(cluster, node, 22).and_then(|page| ensure(page == "sshd", page)));
    };
    expose(cluster, "git", 22, json!({}));
    await_served(cluster, "git", 22, BOTH);

    listen("one");
    await_served(cluster, "git", 22, &["worker"]);

    cluster.kill("one");
    listen("worker");
}

fn expose(cluster: &Cluster, name: &str, port: u16, mut spec: Value) {
    spec["type"] = json!("LoadBalancer");
    spec["selector"] = json!({"app": "web"});
    spec["ports"] = json!([{"port": port, "targetPort": 8080}]);
    cluster.apply(
        "one",
        &json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}),
    );
}

fn await_served(cluster: &Cluster, name: &str, port: u16, nodes: &[&str]) {
    let expected = Vec::from_iter(nodes.iter().copied().map(address)).join(" ");
    eventually(|| {
        let listed = cluster.get("one", &format!("service {name}"), ".status.loadBalancer.ingress[*].ip");
        ensure(listed == expected, format!("{name} is at {listed:?}"))
    });

    for node in nodes {
        eventually(|| fetch(cluster, node, port).and_then(|page| ensure(page.contains("web"), page)));
    }
    progress(&format!("{name} answers on {nodes:?}"));
}

fn await_field(cluster: &Cluster, objects: &str, path: &str, expected: &str) {
    eventually(|| {
        let value = cluster.get("one", objects, path);
        ensure(value.contains(expected), format!("{objects}: {value:?} lacks {expected:?}"))
    });
}

fn fetch(cluster: &Cluster, node: &str, port: u16) -> Output {
    cluster.network.run(&curl(node, port))
}

fn curl(node: &str, port: u16) -> String {
    format!("curl -fsS --noproxy '*' --max-time 5 http://{}:{port}/", address(node))
}
