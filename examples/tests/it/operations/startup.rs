use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::machine::{MachineFixture, wait_until};

/// One built-in object of each kind, as kubectl arguments.
const BUILT_IN_OBJECTS: [&str; 7] = [
    "storageclass/local-path",
    "ingressclass/cluster",
    "service/kube-dns -n kube-system",
    "clusterrole/system:ingress",
    "clusterrolebinding/cluster:metrics",
    "configmap/api-server-names -n kube-system",
    "crd/grpcroutes.gateway.networking.k8s.io",
];

/// Returns a fail-closed ValidatingWebhookConfiguration whose backend does not exist.
fn unavailable_webhook(resources: &str) -> Value {
    json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "down"},
        "webhooks": [{"name": "down.example.test", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": {"service": {"namespace": "default", "name": "down"}},
            "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], "resources": [resources]}]}]})
}

/// A start does not wait for all built-in objects. The GatewayClass is created after its CRDs.
async fn start_with_built_in_objects(machine: &mut MachineFixture) {
    machine.start("--gateway-api").await;
    for object in BUILT_IN_OBJECTS.into_iter().chain(["gatewayclasses"]) {
        wait_until(|| machine.kubectl(&format!("get -o name {object}")).is_ok_and(|names| !names.is_empty()))
            .await;
    }
}

#[tokio::test]
async fn restart_succeeds_while_admission_webhook_is_down() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    start_with_built_in_objects(&mut machine).await;
    machine.create(&unavailable_webhook("*")).unwrap();
    machine.start("--gateway-api").await;
    assert!(machine.log().contains(" is Ready"));
    assert!(!machine.log().contains("failed to reconcile"));
}

#[tokio::test]
async fn rejected_built_in_objects_are_logged_and_retried() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    start_with_built_in_objects(&mut machine).await;
    machine.create(&unavailable_webhook("*/*")).unwrap();
    wait_until(|| machine.kubectl("create configmap probe --dry-run=server").is_err()).await;
    for object in BUILT_IN_OBJECTS.into_iter().chain(["nodes --all"]) {
        machine.kubectl(&format!("delete --wait=false {object}")).unwrap();
    }
    machine.start("--gateway-api").await;
    wait_until(|| machine.log().contains("failed to reconcile the StorageClasses, retrying")).await;
    machine.kubectl("delete validatingwebhookconfiguration down").unwrap();
    wait_until(|| BUILT_IN_OBJECTS.iter().all(|object| machine.has_object(object))).await;
    wait_until(|| machine.kubectl("get nodes").unwrap().contains(" Ready")).await;
}

#[tokio::test]
async fn startup_ignores_unavailable_api_service_and_conversion_webhook() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    let service = json!({"namespace": "default", "name": "down"});
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let version =
        |name: &str| json!({"name": name, "served": true, "storage": name == "v1", "schema": schema});
    let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "trees.example.test"},
        "spec": {"group": "example.test", "scope": "Cluster", "names": {"plural": "trees", "kind": "Tree"}, "versions": [version("v1"), version("v2")],
            "conversion": {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": {"service": service}}}}});
    machine.create(&crd).unwrap();
    wait_until(|| {
        machine
            .create(&json!({"apiVersion": "example.test/v1", "kind": "Tree", "metadata": {"name": "oak"}}))
            .is_ok()
    })
    .await;
    let api = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.down.test"},
        "spec": {"group": "down.test", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1, "service": service}});
    machine.create(&api).unwrap();
    machine.kubectl("create quota none -n kube-system --hard=configmaps=0,services=0,pods=0").unwrap();
    machine.start("").await;
    machine.kubectl("create deployment web --image=localhost/demo").unwrap();
    wait_until(|| machine.kubectl("get deployment web").unwrap().contains("1/1")).await;
}

/// Runs itself as a program that leaves a thread blocked, as a call on a hung share does.
#[tokio::test]
async fn program_exits_despite_blocked_thread() {
    const IS_PROGRAM: &str = "RUN_AS_PROGRAM";
    if std::env::var_os(IS_PROGRAM).is_some() {
        let role = |_| async {
            let (started, has_started) = tokio::sync::oneshot::channel();
            tokio::task::spawn_blocking(|| {
                started.send(()).unwrap();
                std::io::stdin().lines().count()
            });
            Ok(has_started.await?)
        };
        let code = std::thread::spawn(move || kube_cluster::cli::roles::main(role)).join().unwrap();
        assert_eq!(code, std::process::ExitCode::SUCCESS);
        return;
    }

    let mut program = Command::new(std::env::current_exe().unwrap())
        .arg("program_exits_despite_blocked_thread")
        .env(IS_PROGRAM, "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    wait_until(|| program.try_wait().unwrap().is_some()).await;
    assert!(program.wait().unwrap().success());
}
