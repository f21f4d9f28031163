//! Runs the upstream kube-apiserver against the `kube-store` binary over TLS, driven by kubectl.
//!
//! The kube-apiserver binary is taken from the `KUBE_APISERVER` environment variable or from `PATH`.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use tempfile::TempDir;
use test_support::{Deadline, require, require_programs};

use crate::certs::TestCa;
use crate::process::{ChildGuard, free_address};

/// The bearer token of an admin in `system:masters`.
const ADMIN_TOKEN: &str = "the-token-of-the-test";

/// The number of ConfigMaps created before the store is killed.
const CONFIG_MAP_COUNT: usize = 40;

/// Returns the path of the upstream kube-apiserver, or `None` if the test must be skipped.
fn find_apiserver() -> Option<PathBuf> {
    let binary = std::env::var_os("KUBE_APISERVER").map_or_else(|| "kube-apiserver".into(), PathBuf::from);
    let runs = Command::new(&binary).arg("--version").output().is_ok_and(|output| output.status.success());
    (require_programs(&["kubectl"]) && require(runs, "needs a stock kube-apiserver")).then_some(binary)
}

/// The `kube-store` and kube-apiserver processes, with their addresses and working directory.
struct ApiServerFixture {
    dir: TempDir,
    store_address: String,
    api_address: String,
    store_process: Option<ChildGuard>,
    apiserver: Option<ChildGuard>,
}

impl ApiServerFixture {
    /// Starts the store and the API server, and waits until both are ready.
    async fn start(binary: &Path) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut ca = TestCa::new(dir.path());
        ca.sign("server", "localhost");
        ca.sign("apiserver", "apiserver");
        let service_account_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        std::fs::write(dir.path().join("accounts.key"), service_account_key.serialize_pem()).unwrap();
        std::fs::write(dir.path().join("accounts.pub"), service_account_key.public_key_pem()).unwrap();
        std::fs::write(dir.path().join("tokens"), format!("{ADMIN_TOKEN},admin,1,system:masters\n")).unwrap();
        let store_address = free_address();
        let api_address = free_address();
        let mut fixture = Self { dir, store_address, api_address, store_process: None, apiserver: None };
        fixture.start_store();
        fixture.apiserver = Some(fixture.start_apiserver(binary));
        fixture.wait_ready().await;
        fixture
    }

    fn file(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    fn start_store(&mut self) {
        let child = Command::new(env!("CARGO_BIN_EXE_kube-store"))
            .args(["--data-dir", &self.file("data"), "--log-outputs", &self.file("store.log")])
            .args(["--listen-client-urls", &format!("https://{}", self.store_address)])
            .args(["--cert-file", &self.file("server.crt"), "--key-file", &self.file("server.key")])
            .args(["--trusted-ca-file", &self.file("ca.crt"), "--client-cert-auth"])
            .stdin(Stdio::null())
            .spawn();
        self.store_process = Some(ChildGuard(child.unwrap()));
    }

    fn start_apiserver(&self, binary: &Path) -> ChildGuard {
        let (_, port) = self.api_address.split_once(':').unwrap();
        let log = std::fs::File::create(self.file("apiserver.log")).unwrap();
        let child = Command::new(binary)
            .arg(format!("--etcd-servers=https://{}", self.store_address))
            .args([format!("--etcd-cafile={}", self.file("ca.crt"))])
            .args([format!("--etcd-certfile={}", self.file("apiserver.crt"))])
            .args([format!("--etcd-keyfile={}", self.file("apiserver.key"))])
            .args(["--service-account-issuer=https://kubernetes.default.svc", "--authorization-mode=RBAC"])
            .arg(format!("--service-account-key-file={}", self.file("accounts.pub")))
            .arg(format!("--service-account-signing-key-file={}", self.file("accounts.key")))
            .arg(format!("--token-auth-file={}", self.file("tokens")))
            .arg(format!("--cert-dir={}", self.file("certificates")))
            .args(["--bind-address=127.0.0.1", "--advertise-address=10.255.0.1"])
            .args([&format!("--secure-port={port}"), "--service-cluster-ip-range=10.96.0.0/24"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        ChildGuard(child.unwrap())
    }

    fn kubectl(&self, args: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command
            .args(["--kubeconfig=/dev/null", "--insecure-skip-tls-verify"])
            .args([&format!("--server=https://{}", self.api_address), &format!("--token={ADMIN_TOKEN}")])
            // A private cache directory keeps kubectl from sharing its discovery cache between clusters.
            .env("KUBECACHEDIR", self.file("cache"))
            .args(args);
        command
    }

    /// Runs kubectl with `input` on stdin. Returns stdout on success and stderr on failure.
    fn run(&self, args: &[&str], input: &str) -> Result<String, String> {
        let mut command = self.kubectl(args);
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().unwrap();
        // A failing kubectl may exit without reading stdin.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let output = child.wait_with_output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    fn run_ok(&self, args: &[&str], input: &str) -> String {
        self.run(args, input).unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    /// Waits until the API server's `/readyz`, which also checks the store, reports `ok`.
    async fn wait_ready(&mut self) {
        let deadline = Deadline::start();
        while self.run(&["get", "--raw", "/readyz"], "").as_deref() != Ok("ok") {
            let process = &mut self.apiserver.as_mut().unwrap().0;
            if let Some(status) = process.try_wait().unwrap() {
                let log = std::fs::read_to_string(self.file("apiserver.log")).unwrap();
                let last: Vec<_> = log.lines().rev().take(20).collect();
                panic!("the apiserver ended with {status}: {last:#?}");
            }
            deadline.sleep(Duration::from_millis(200)).await;
        }
    }

    /// Spawns `kubectl get --watch` for the ConfigMaps in the `test` namespace.
    fn watch(&self) -> KubectlWatch {
        let args = ["get", "configmaps", "--namespace=test", "--watch", "--output=name"];
        let mut child = self.kubectl(&args).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap());
        KubectlWatch { lines, _process: ChildGuard(child) }
    }
}

/// A running `kubectl get --watch`, which prints one line per event.
struct KubectlWatch {
    lines: BufReader<ChildStdout>,
    _process: ChildGuard,
}

impl KubectlWatch {
    /// Reads the watch output until a line equals `expected`.
    fn wait_for(&mut self, expected: &str) {
        let mut line = String::new();
        while line.trim() != expected {
            line.clear();
            assert!(self.lines.read_line(&mut line).unwrap() > 0, "the watch ended before {expected}");
        }
    }
}

fn config_map(name: &str, value: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: test}}\ndata: {{value: '{value}'}}\n---\n"
    )
}

const SHIP_CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ships.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: ships, singular: ship, kind: Ship}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties: {spec: {type: object, properties: {sails: {type: integer}}}}
";
const SHIP: &str = "
apiVersion: example.com/v1
kind: Ship
metadata: {name: argo, namespace: test}
spec: {sails: 1}
";

/// Returns a ConfigMap's resourceVersion, which grows with every write to the store.
fn resource_version(fixture: &ApiServerFixture, name: &str) -> u64 {
    let path = "--output=jsonpath={.metadata.resourceVersion}";
    fixture.run_ok(&["get", "configmap", name, "--namespace=test", path], "").parse().unwrap()
}

/// Exercises namespaces, ConfigMaps, a CRD, paginated lists, watches and update conflicts.
fn exercise_api(fixture: &ApiServerFixture) {
    fixture.run_ok(&["create", "namespace", "test"], "");
    let all: String = (0..CONFIG_MAP_COUNT).map(|n| config_map(&format!("c{n}"), "1")).collect();
    fixture.run_ok(&["apply", "--filename=-"], &all);
    let listed =
        fixture.run_ok(&["get", "configmaps", "--namespace=test", "--output=name", "--chunk-size=7"], "");
    let created = listed.lines().filter(|line| line.starts_with("configmap/c")).count();
    assert_eq!(created, CONFIG_MAP_COUNT, "{listed}");

    let mut watch = fixture.watch();
    watch.wait_for("configmap/c9");
    fixture.run_ok(&["apply", "--filename=-"], &config_map("later", "1"));
    watch.wait_for("configmap/later");
    fixture.run_ok(
        &["patch", "configmap", "c1", "--namespace=test", "--patch={\"data\":{\"value\":\"2\"}}"],
        "",
    );
    watch.wait_for("configmap/c1");
    fixture.run_ok(&["delete", "configmap", "c2", "--namespace=test"], "");
    watch.wait_for("configmap/c2");

    fixture.run_ok(&["apply", "--filename=-"], SHIP_CRD);
    fixture.run_ok(&["wait", "--for=condition=Established", "crd/ships.example.com", "--timeout=60s"], "");
    fixture.run_ok(&["apply", "--filename=-"], SHIP);
    let stale = fixture.run(
        &["replace", "--filename=-"],
        &SHIP.replace("namespace: test", "namespace: test, resourceVersion: '1'"),
    );
    assert!(stale.is_err_and(|error| error.contains("Conflict")), "an old version is not replaced");
}

/// Asserts that all earlier writes survived and that new writes reach watchers.
fn assert_data_survived(fixture: &ApiServerFixture, before: u64) {
    let listed = fixture.run_ok(&["get", "configmaps", "--namespace=test", "--output=name"], "");
    for n in (0..CONFIG_MAP_COUNT).filter(|n| *n != 2) {
        assert!(listed.lines().any(|line| line == format!("configmap/c{n}")), "c{n} in {listed}");
    }
    assert!(!listed.contains("configmap/c2\n"), "it was deleted");
    let value = "--output=jsonpath={.data.value}";
    assert_eq!(fixture.run_ok(&["get", "configmap", "c1", "--namespace=test", value], ""), "2");
    let sails = "--output=jsonpath={.spec.sails}";
    assert_eq!(fixture.run_ok(&["get", "ship", "argo", "--namespace=test", sails], ""), "1");
    let mut watch = fixture.watch();
    watch.wait_for("configmap/later");
    fixture.run_ok(&["apply", "--filename=-"], &config_map("last", "1"));
    watch.wait_for("configmap/last");
    assert!(resource_version(fixture, "last") > before, "versions go on rising");
}

#[tokio::test(flavor = "multi_thread")]
async fn upstream_apiserver_on_kube_store_survives_store_crash() {
    let Some(binary) = find_apiserver() else { return };
    let mut fixture = ApiServerFixture::start(&binary).await;
    exercise_api(&fixture);
    let before = resource_version(&fixture, "c1");
    for _ in 0..2 {
        // Dropping a `ChildGuard` kills it with SIGKILL.
        drop(fixture.store_process.take());
        assert!(
            fixture.run(&["create", "namespace", "lost", "--request-timeout=3s"], "").is_err(),
            "nothing is kept without a store"
        );
        fixture.start_store();
        fixture.wait_ready().await;
        assert_data_survived(&fixture, before);
        fixture.run_ok(&["delete", "configmap", "last", "--namespace=test"], "");
    }
    fixture.run_ok(&["delete", "namespace", "test", "--wait=false"], "");
}
