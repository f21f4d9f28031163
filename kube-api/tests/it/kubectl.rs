//! The upstream kubectl against the server, over TLS on loopback.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Output;
use std::sync::Arc;

use kube_api::auth::AuthorizationMode;
use kube_api::pki::{Pki, Subject, kubeconfig};
use kube_api::serve::{ServeConfig, serve, tls_config};
use kube_api::{ApiServer, Clock, Config};
use kube_store::MemoryStore;
use serde_json::Value;
use test_support::{Deadline, require_programs};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

pub(crate) struct KubectlFixture {
    dir: tempfile::TempDir,
    _stop: tokio_util::sync::DropGuard,
}

impl KubectlFixture {
    /// Starts a server and a kubectl configured for it. Returns `None` if kubectl is not installed.
    pub(crate) async fn try_start() -> Option<Self> {
        if !require_programs(&["kubectl"]) {
            return None;
        }
        Some(Self::start().await)
    }

    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let clock = Clock::system();
        let pki = Pki::open(dir.path().join("pki"), clock.now()).unwrap();
        let key = Some(pki.service_account_key().to_owned());
        let config = Config { advertise_port: port, service_account_key: key, clock, ..Config::default() };
        let builder = ApiServer::builder(Arc::new(MemoryStore::new())).config(config);
        let modes = [AuthorizationMode::Node, AuthorizationMode::Rbac];
        let server = builder.authorization(modes).build().await.unwrap();
        let identity =
            pki.server("apiserver", "kube-apiserver", &["localhost"], &[Ipv4Addr::LOCALHOST.into()]).unwrap();
        let tls = tls_config(&identity, pki.ca_pem()).unwrap();
        let stop = CancellationToken::new();
        tokio::spawn(serve(listener, tls, server, ServeConfig::default(), stop.clone()));
        let admin =
            pki.client("admin", &Subject::new("kubernetes-admin").organization("system:masters")).unwrap();
        let url = format!("https://127.0.0.1:{port}");
        std::fs::write(dir.path().join("config"), kubeconfig(&url, pki.ca_pem(), &admin, "admin")).unwrap();
        Self { dir, _stop: stop.drop_guard() }
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        self.tool_command("kubectl", line)
    }

    /// Builds a command for another binary, such as `helm`, with the same kubeconfig.
    pub(crate) fn tool_command(&self, name: &str, line: &str) -> Command {
        let mut command = Command::new(name);
        command.args(line.split_whitespace()).current_dir(self.path());
        command.env("KUBECONFIG", self.path().join("config")).env("HOME", self.path());
        command
    }

    pub(crate) async fn run(&self, line: &str) -> Output {
        self.command(line).output().await.unwrap()
    }

    /// Runs a kubectl command that must succeed and returns its stdout.
    pub(crate) async fn ok(&self, line: &str) -> String {
        let output = self.run(line).await;
        assert!(output.status.success(), "kubectl {line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a kubectl command that must fail and returns its stderr.
    pub(crate) async fn fails(&self, line: &str) -> String {
        let output = self.run(line).await;
        assert!(!output.status.success(), "kubectl {line}: {}", String::from_utf8_lossy(&output.stdout));
        String::from_utf8(output.stderr).unwrap()
    }
}

const MANIFEST: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {color: COLOR}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web, ports: [{containerPort: 80}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
";

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_common_commands_work_end_to_end() {
    let Some(kubectl) = KubectlFixture::try_start().await else { return };
    assert!(kubectl.ok("version").await.contains("Server Version: v1.37"));
    assert!(kubectl.ok("api-resources").await.contains("deployments"));
    assert!(kubectl.ok("get --raw /readyz?verbose").await.contains("[+]etcd ok"));
    assert!(kubectl.ok("explain deployment.spec.strategy").await.contains("RollingUpdate"));
    assert!(kubectl.ok("auth whoami").await.contains("kubernetes-admin"));
    assert_eq!(kubectl.ok("auth can-i delete pods").await.trim(), "yes");
    check_create_commands(&kubectl).await;
    check_apply(&kubectl).await;
    check_edit_commands(&kubectl).await;
    check_errors(&kubectl).await;
    check_rbac_commands(&kubectl).await;
    assert!(
        kubectl
            .fails("get pods nothing")
            .await
            .contains("Error from server (NotFound): pods \"nothing\" not found")
    );
    assert!(kubectl.ok("delete -f m.yaml").await.contains("deployment.apps \"web\" deleted"));
    assert!(kubectl.ok("get namespaces").await.contains("kube-system"));
}

async fn check_errors(kubectl: &KubectlFixture) {
    let monitor = "apiVersion: monitoring.coreos.com/v1\nkind: ServiceMonitor\nmetadata: {name: web}\n";
    std::fs::write(kubectl.path().join("unknown.yaml"), monitor).unwrap();
    for command in ["apply", "create"] {
        let stderr = kubectl.fails(&format!("{command} -f unknown.yaml")).await;
        let expected = "no matches for kind \"ServiceMonitor\" in version \"monitoring.coreos.com/v1\"";
        assert!(stderr.contains(expected), "{stderr}");
    }
    for flags in ["--as alice", "--as alice --as-group people", "--as alice --as-uid 1"] {
        let stderr = kubectl.fails(&format!("delete cm plain {flags}")).await;
        let expected = "User \"alice\" cannot delete resource \"configmaps\" in API group \"\"";
        assert!(stderr.contains("Error from server (Forbidden)"), "{stderr}");
        assert!(stderr.contains(expected), "{stderr}");
    }
    assert_eq!(kubectl.ok("get cm plain -o jsonpath={.data.a}").await, "b");
}

const READER_ROLE: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader, namespace: default}
rules: [{apiGroups: [''], resources: [secrets], verbs: [VERB]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader, namespace: default}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: alice}]
";

async fn check_rbac_commands(kubectl: &KubectlFixture) {
    kubectl.ok("create rolebinding alice --clusterrole=view --user=alice").await;
    let deadline = Deadline::start();
    // RBAC changes take effect asynchronously.
    while !kubectl.run("auth can-i list pods --as alice").await.status.success() {
        deadline.check();
    }
    assert!(kubectl.fails("get secrets --as alice").await.contains("cannot list resource \"secrets\""));
    let list = kubectl.ok("auth can-i --list --as alice").await;
    assert!(list.contains("endpointslices.discovery.k8s.io") && list.contains("[get list watch]"), "{list}");
    for verb in ["get", "list"] {
        std::fs::write(kubectl.path().join("reader.yaml"), READER_ROLE.replace("VERB", verb)).unwrap();
        let stdout = kubectl.ok("auth reconcile -f reader.yaml").await;
        assert!(stdout.contains("role.rbac.authorization.k8s.io/reader reconciled"), "{stdout}");
    }
    assert_eq!(kubectl.ok("get role reader -o jsonpath={.rules[*].verbs[*]}").await, "get list");
    let deadline = Deadline::start();
    while !kubectl.run("get secrets --as alice").await.status.success() {
        deadline.check();
    }
}

/// Checks the `kubectl create` commands, which send protobuf.
async fn check_create_commands(kubectl: &KubectlFixture) {
    kubectl.ok("create serviceaccount default").await;
    kubectl.ok("create configmap plain --from-literal=a=b").await;
    assert_eq!(kubectl.ok("get cm plain -o jsonpath={.data.a}").await, "b");
    kubectl.ok("create secret generic hidden --from-literal=a=b").await;
    assert_eq!(kubectl.ok("get secret hidden -o jsonpath={.data.a}").await, "Yg==");
    kubectl.ok("create deployment made --image=x --replicas=3 --port=80").await;
    assert_eq!(kubectl.ok("get deploy made -o jsonpath={.spec.replicas}").await, "3");
    assert_eq!(kubectl.ok("get deploy made -o jsonpath={..containerPort}").await, "80");
    kubectl.ok("create namespace elsewhere").await;
    kubectl.ok("create quota few --hard=pods=1,cpu=500m").await;
    assert_eq!(kubectl.ok("get quota few -o jsonpath={.spec.hard.cpu}").await, "500m");
    kubectl.ok("delete quota few").await;
    kubectl.ok("create job once --image=x -- echo hello").await;
    kubectl.ok("create cronjob daily --image=x --schedule=@daily").await;
    kubectl.ok("create service nodeport port --tcp=80:web").await;
    assert_eq!(kubectl.ok("get svc port -o jsonpath={.spec.ports[0].targetPort}").await, "web");
    assert_eq!(kubectl.ok("create token default").await.split('.').count(), 3);
    kubectl.ok("run single --image=x").await;
}

async fn check_apply(kubectl: &KubectlFixture) {
    let file = kubectl.path().join("m.yaml");
    std::fs::write(&file, MANIFEST.replace("COLOR", "red")).unwrap();
    assert!(kubectl.ok("apply -f m.yaml").await.contains("deployment.apps/web created"));
    assert!(kubectl.ok("apply -f m.yaml").await.contains("deployment.apps/web unchanged"));
    std::fs::write(&file, MANIFEST.replace("COLOR", "blue")).unwrap();
    assert!(kubectl.ok("apply -f m.yaml").await.contains("configmap/settings configured"));
    assert_eq!(kubectl.ok("get cm settings -o jsonpath={.data.color}").await, "blue");
    let table = kubectl.ok("get deploy,svc,cm").await;
    assert!(table.contains("READY") && table.contains("CLUSTER-IP") && table.contains("0/2"), "{table}");
    std::fs::write(kubectl.path().join("bad.yaml"), MANIFEST.replace("data:", "datum:")).unwrap();
    let stderr = kubectl.fails("create -f bad.yaml --dry-run=server").await;
    assert!(stderr.contains("unknown field \"datum\""), "{stderr}");
}

async fn check_edit_commands(kubectl: &KubectlFixture) {
    kubectl.ok("scale deploy/web --replicas=5").await;
    kubectl.ok("label deploy/web tier=front").await;
    kubectl.ok("annotate deploy/web note=x").await;
    kubectl.ok("set env deploy/web A=B").await;
    kubectl.ok("patch deploy/web --type=json -p [{\"op\":\"add\",\"path\":\"/metadata/labels/json\",\"value\":\"1\"}]").await;
    kubectl.ok("patch deploy/web --type=merge -p {\"metadata\":{\"labels\":{\"merge\":\"1\"}}}").await;
    kubectl.ok("patch deploy/web -p {\"metadata\":{\"labels\":{\"strategic\":\"1\"}}}").await;
    let deployment: Value = serde_json::from_str(&kubectl.ok("get deploy web -o json").await).unwrap();
    assert_eq!(deployment["spec"]["replicas"], 5);
    for label in ["tier", "json", "merge", "strategic"] {
        assert!(deployment["metadata"]["labels"][label].is_string(), "{label}");
    }
    assert_eq!(deployment["spec"]["template"]["spec"]["containers"][0]["env"][0]["name"], "A");
}
