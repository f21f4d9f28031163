use std::fs;
use std::time::Duration;

use kube_node::adapter::cni::{CniConfig, CniNetwork};
use kube_node::seam::{NetworkPlugin, PodNetwork, PortMapping, SandboxId};
use serde_json::{Value, json};

/// A fake IPAM plugin. The file `held` represents its address, from `ADD` until `DEL`.
const IPAM: &str = r#"case $CNI_COMMAND in
ADD) : > held; echo '{"ips": [{"address": "10.1.0.2/24"}]}' ;;
DEL) rm -f held ;;
esac"#;

/// A temporary directory for CNI plugins, configuration and cache.
struct CniFixture(tempfile::TempDir);

impl CniFixture {
    fn new() -> Self {
        let node = Self(tempfile::tempdir().unwrap());
        node.plugin("ipam", IPAM);
        node
    }

    /// Installs a plugin script that saves its last request for each command in the file `NAME.COMMAND`.
    fn plugin(&self, name: &str, body: &str) {
        let script = format!("cd {}; cat > {name}.$CNI_COMMAND\n{body}", self.0.path().display());
        super::install(self.0.path(), name, &script);
    }

    fn configure(&self, name: &str, plugins: &[&str]) {
        let capabilities = json!({"portMappings": true, "bandwidth": true, "ipRanges": true});
        let plugins: Vec<_> =
            plugins.iter().map(|kind| json!({"type": kind, "capabilities": capabilities})).collect();
        let list = json!({"cniVersion": "1.1.0", "name": name, "plugins": plugins});
        fs::write(self.0.path().join("10.conflist"), format!("\u{feff}{list}\r\n")).unwrap();
    }

    async fn start(&self, timeout: Duration) -> CniNetwork {
        let mut config = CniConfig::new(self.0.path());
        config.conf_dir = self.0.path().into();
        config.bin_dirs = vec![self.0.path().into()];
        config.plugin_timeout = timeout;
        let network = CniNetwork::new(config).unwrap();
        network.configure(&["10.1.0.0/24".parse().unwrap()]).await.unwrap();
        network
    }

    fn request(&self, file: &str) -> Value {
        serde_json::from_slice(&fs::read(self.0.path().join(file)).unwrap()).unwrap()
    }

    fn has(&self, file: &str) -> bool {
        self.0.path().join(file).exists()
    }
}

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a pod network whose namespace is a placeholder, because the scripts never enter it.
fn pod() -> PodNetwork {
    PodNetwork {
        sandbox: SandboxId("a".into()),
        netns: "/proc/self/ns/net".into(),
        interface: "eth0".into(),
        ..PodNetwork::default()
    }
}

#[tokio::test]
async fn cni_is_ready_once_config_plugins_and_status_are_ok() {
    let node = CniFixture::new();
    let network = node.start(TIMEOUT).await;
    let check = async |expected: &str| {
        let status = network.ready().await.unwrap();
        assert!(status.message.contains(expected) && status.ready == expected.is_empty(), "{status:?}");
    };
    check("Network plugin returns error: cni plugin not initialized: no network configuration in").await;
    fs::write(node.0.path().join("10.conflist"), "{").unwrap();
    check("10.conflist: error parsing").await;
    node.configure("net", &["ipam", "daemon"]);
    check("failed to find plugin \"daemon\"").await;
    node.plugin("daemon", r#"echo '{"code": 50, "msg": "still starting"}'; exit 1"#);
    check("plugin daemon failed STATUS: still starting").await;
    node.configure("net", &["ipam"]);
    check("").await;
}

#[tokio::test]
async fn cni_del_after_restart_reuses_config_cached_by_add() {
    let node = CniFixture::new();
    node.configure("old", &["ipam"]);
    let port_mappings = vec![PortMapping { host_port: 80, container_port: 8080, ..PortMapping::default() }];
    let annotations = [("kubernetes.io/ingress-bandwidth".to_owned(), "1M".to_owned())].into();
    node.start(TIMEOUT).await.add(&PodNetwork { port_mappings, annotations, ..pod() }).await.unwrap();
    let capabilities = json!({
        "portMappings": [{"hostPort": 80, "containerPort": 8080, "protocol": "tcp", "hostIP": ""}],
        "bandwidth": {"ingressRate": 1_000_000, "ingressBurst": 1_000_000},
        "ipRanges": [[{"subnet": "10.1.0.0/24"}]]});
    assert_eq!(node.request("ipam.ADD")["runtimeConfig"], capabilities);
    node.configure("new", &["other"]);
    let network = node.start(TIMEOUT).await;
    network.check(&pod()).await.unwrap();
    network.remove(&pod()).await.unwrap();
    for request in ["ipam.CHECK", "ipam.DEL"].map(|file| node.request(file)) {
        assert_eq!((&request["name"], &request["runtimeConfig"]), (&json!("old"), &capabilities));
    }
    assert!(!node.has("held") && !network.has_pods().await.unwrap());
}

#[tokio::test]
async fn cni_failed_add_names_plugin_and_leaks_no_address() {
    for (body, timeout, expected) in [
        ("echo rubbish", TIMEOUT, "plugin broken returned no valid result for ADD: output is not JSON"),
        ("echo '[]'", TIMEOUT, "output is not a JSON object"),
        (r#"echo '{"ips": 7}'"#, TIMEOUT, "malformed result"),
        ("echo {}", TIMEOUT, "the CNI result has no IP address for eth0"),
        ("echo oops >&2; exit 3", TIMEOUT, "exit status: 3: oops"),
        ("sleep 1000", Duration::from_secs(2), "timed out on ADD"),
    ] {
        let node = CniFixture::new();
        node.plugin("broken", body);
        node.configure("net", &["ipam", "broken"]);
        let network = node.start(timeout).await;
        let error = network.add(&pod()).await.unwrap_err().to_string();
        assert!(
            error.starts_with("failed to setup network for sandbox \"a\"") && error.contains(expected),
            "{error}"
        );
        network.remove(&pod()).await.unwrap();
        assert!(node.has("ipam.DEL") && !node.has("held"), "{body}");
    }
}

#[tokio::test]
async fn cni_gc_retries_failed_rollback_and_keeps_live_pods() {
    let node = CniFixture::new();
    node.plugin("flaky", &format!("[ -e down ] && {{ : > held; exit 1; }}\n{IPAM}"));
    node.configure("net", &["flaky"]);
    let network = node.start(TIMEOUT).await;
    network.add(&pod()).await.unwrap();
    fs::write(node.0.path().join("down"), "").unwrap();
    let failed = PodNetwork { sandbox: SandboxId("b".into()), netns: "/no/such/namespace".into(), ..pod() };
    network.add(&failed).await.unwrap_err();
    network.remove(&failed).await.unwrap();
    assert!(node.has("held"));
    fs::remove_file(node.0.path().join("down")).unwrap();
    network.ready().await.unwrap();
    let collected = async {
        while !fs::read(node.0.path().join("flaky.GC")).is_ok_and(|request| request.ends_with(b"}")) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, collected).await.unwrap();
    assert_eq!(
        node.request("flaky.GC")["cni.dev/valid-attachments"],
        json!([{"containerID": "a", "ifname": "eth0"}])
    );
    assert!(!node.has("held") && node.has("flaky.CHECK") && network.has_pods().await.unwrap());
}
