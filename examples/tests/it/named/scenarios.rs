use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::host::output;
use super::maintenance::on_node;
use super::{Cluster, HOST_IP, Host, User, eventually, outside};

#[tokio::test]
async fn named_cluster_of_an_ordinary_user() {
    life_cycle(User::Ordinary).await;
}

#[tokio::test]
#[ignore = "runs in .ci/long"]
async fn named_cluster_of_root() {
    life_cycle(User::Root).await;
}

#[tokio::test]
#[ignore = "runs in .ci/long"]
async fn named_clusters_run_side_by_side() {
    let Some(host) = Host::new(User::Root) else { return };
    let one = host.create("one", "");
    let two = host.create("two", "");

    for cluster in [&one, &two] {
        cluster.run_pod(cluster.name, "control-plane").await;
        expose(cluster, cluster.name);
        eventually(cluster.name, || cluster.get("HTTP ingress")).await;
    }
    assert_fails(one.command("create"), "the cluster one exists");

    host.run("mkdir own kube-clusters/one/nodes/own; touch own/file kube-clusters/one/notes").unwrap();
    host.run("mount --bind own kube-clusters/one/nodes/own").unwrap();
    assert_fails(one.command("delete"), "is a mount point");
    host.run("umount kube-clusters/one/nodes/own; cluster delete one; test -f own/file").unwrap();
    assert_eq!(host.run("ls kube-clusters/one").unwrap(), "notes");
    assert_eq!(two.get("HTTP ingress").unwrap(), "two");

    // The context follows the API server to another port, and does not become the current one.
    let api_server = two.address("API server").unwrap();
    two.command("stop").unwrap();
    let _taken = TcpListener::bind(api_server).unwrap();
    two.kubectl("config set current-context work").unwrap();
    two.command("start").unwrap();
    assert_eq!(two.kubectl("config current-context").unwrap(), "work");
    two.kubectl("get pod two").unwrap();
}

#[tokio::test]
#[ignore = "runs in .ci/long"]
async fn named_cluster_survives_its_first_control_plane_node() {
    let Some(host) = Host::new(User::Ordinary) else { return };
    let cluster = host.create("ha", "--control-planes 3");

    cluster.command("stop control-plane --max-grace-period 0").unwrap();
    let label = "label namespace default written=yes --overwrite -o name";
    eventually("namespace/default", || cluster.kubectl(label)).await;

    host.run(&on_node("backup", "ha", "control-plane")).unwrap();
    cluster.command("stop").unwrap();
    assert_fails(host.run(&on_node("restore --force", "ha", "control-plane")), "several control plane nodes");
    cluster.command("start").unwrap();
    eventually("namespace/default", || cluster.kubectl("get namespaces -l written -o name")).await;
    cluster.run_pod("web", "control-plane").await;
}

#[test]
fn failed_named_cluster_leaves_nothing() {
    let Some(host) = Host::new(User::Root) else { return };
    let _taken = TcpListener::bind("127.0.0.1:8080").unwrap();

    for (arguments, cause) in [
        ("../dev", "not a DNS label"),
        ("dev --control-planes 0", "needs a control plane node"),
        ("dev --port 8080:80", "listen on 127.0.0.1:8080"),
        ("dev --node-name other", "--node-name: nodes are named after their cluster"),
        ("dev --addons-dir /srv/addons", "needs --mount /srv/addons:/srv/addons"),
        ("dev --system-reserved memory=2GB", "2GB"),
        ("dev --mount missing:/data", "home/missing: No such file"),
    ] {
        assert_fails(host.run(&format!("cluster create {arguments}")), cause);
        assert_eq!(host.run("ls -A").unwrap(), "", "{arguments}");
    }
}

async fn life_cycle(user: User) {
    let Some(host) = Host::new(user) else { return };
    outside::serve();
    host.run("mkdir src; echo kept >src/file").unwrap();
    let before = network_and_mounts(&host);

    let cluster =
        host.create("dev", "--workers 1 --port 8081:80 --mount src:/data --mount src:/read-only:ro");
    cluster.kubectl("get --raw /api/v1/nodes/dev-worker/proxy/healthz").unwrap();
    let control_plane = cluster.kubectl("get nodes -l node-role.kubernetes.io/control-plane -o name");
    assert_eq!(control_plane.unwrap(), "node/dev-control-plane");

    cluster.run_pod("client", "control-plane").await;
    cluster.run_pod("web", "worker").await;
    expose(&cluster, "web");

    check_inbound(&cluster).await;
    check_outbound(&cluster).await;
    check_files(&cluster);
    assert_eq!(network_and_mounts(&host), before);

    check_graceful_stop(&cluster).await;
    check_inbound(&cluster).await;

    kill_supervisor(&cluster).await;
    cluster.command("start").unwrap();
    check_inbound(&cluster).await;

    let cgroup = format!("kube-{}", kill_supervisor(&cluster).await);
    cluster.command("delete").unwrap();
    assert_eq!(host.run("cat src/file src/new").unwrap(), "kept\nwritten");
    assert!(!host.clusters_dir().exists());
    assert!(!fs::read_to_string(host.home().join(".kube/config")).unwrap_or_default().contains("dev"));
    for hierarchy in ["/sys/fs/cgroup", "/sys/fs/cgroup/memory"] {
        assert!(!Path::new(hierarchy).join(&cgroup).exists());
    }
}

fn expose(cluster: &Cluster<'_>, pod: &str) {
    cluster.kubectl(&format!("expose pod {pod} --type=LoadBalancer --port=80 --target-port=8080")).unwrap();
    cluster.kubectl(&format!("create ingress {pod} --rule='/*={pod}:80'")).unwrap();
}

async fn check_inbound(cluster: &Cluster<'_>) {
    for destination in
        ["HTTP ingress", "dev-control-plane:80", "NodePort default/web:80", "LoadBalancer default/web:80"]
    {
        eventually("web", || cluster.get(destination)).await;
    }

    eventually("web", || cluster.kubectl("exec client -- get web")).await;
    assert!(cluster.status().endpoints.iter().all(|endpoint| endpoint.address.ip().is_loopback()));
}

async fn check_outbound(cluster: &Cluster<'_>) {
    eventually("outside", || cluster.kubectl("exec web -- get outside.test:8000")).await;

    let echo = format!("exec 3<>/dev/udp/{HOST_IP}/8000; echo ping >&3; timeout 5 head -c 4 <&3");
    eventually("ping", || cluster.command(&format!("enter worker -- bash -c '{echo}'"))).await;

    // The gateway does not lead to the host's listeners.
    assert_fails(cluster.kubectl("exec web -- get 198.19.0.1:8000"), "refused");
}

fn check_files(cluster: &Cluster<'_>) {
    cluster.kubectl("exec web -- sh -c 'echo written > /data/new'").unwrap();
    assert_eq!(cluster.kubectl("exec client -- cat /data/file").unwrap(), "kept");
    assert_fails(cluster.command("enter -- touch /read-only/file"), "Read-only");

    // An ordinary user cannot delete this without a user namespace.
    cluster.command("enter worker -- install -d -o 999 -m 700 /own /own/inner").unwrap();
    assert_fails(cluster.command("enter control-plane -- ls /own"), "No such file");

    // The command fails on any fault, such as a nearly full disk.
    let (Ok(status) | Err(status)) = cluster.command("status");
    assert!(status.contains("dev-worker"), "{status}");
}

/// Stops and starts the worker under a pod that exits with 0 on SIGTERM, and whose hook needs DNS and another node.
async fn check_graceful_stop(cluster: &Cluster<'_>) {
    cluster.kubectl("expose pod client --port=80 --target-port=8080").unwrap();
    let overrides = json!({"spec": {
        "nodeName": "dev-worker",
        "volumes": [{"name": "scratch", "emptyDir": {}}],
        "containers": [{
            "name": "task", "image": "localhost/demo", "imagePullPolicy": "Never",
            "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
            "lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", "get client > /scratch/hook"]}}},
        }],
    }});
    let run = format!("run task --image=localhost/demo --restart=OnFailure --overrides='{overrides}'");
    cluster.kubectl(&run).unwrap();
    eventually("client", || cluster.kubectl("exec task -- get client")).await;

    cluster.command("stop worker").unwrap();
    assert_fails(cluster.command("enter worker -- true"), "is stopped");
    let state = "get pod task -o 'jsonpath={.status.phase} {.status.containerStatuses[0].ready}'";
    assert_eq!(cluster.kubectl(state).unwrap(), "Running false");

    cluster.command("start worker").unwrap();
    eventually("client", || cluster.kubectl("exec task -- cat /scratch/hook")).await;
}

/// Returns the supervisor's PID once the nodes have ended with it.
async fn kill_supervisor(cluster: &Cluster<'_>) -> u32 {
    let pid = cluster.status().pid.unwrap();
    cluster.host.run(&format!("kill -9 {pid}")).unwrap();

    eventually("0", || Ok(cluster.command("list")?.matches("running").count().to_string())).await;
    pid
}

fn network_and_mounts(host: &Host) -> [String; 2] {
    let network = "ip address; ip route show table all; nft list ruleset; cat /proc/sys/net/ipv4/ip_forward";
    let mounts = r#"grep -F "$HOME" /proc/self/mountinfo || true"#;
    [output(Command::new("sh").args(["-ec", network])).unwrap(), host.run(mounts).unwrap()]
}

#[track_caller]
pub(super) fn assert_fails(outcome: Result<String, String>, cause: &str) {
    assert!(
        outcome.as_ref().is_err_and(|error| error.contains(cause)),
        "expected {cause:?}, got {outcome:?}"
    );
}
