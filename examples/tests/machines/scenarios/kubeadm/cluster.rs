//! A kubeadm cluster of one node, and its workloads.

use std::fs;

use crate::shell::{Output, ensure, eventually, progress, shell};

const DIAGNOSTICS: &str = "kubectl get pods -A --request-timeout 5s || true
    tail -n 25 ./*.log /var/log/pods/kube-system_*/*/*.log | cut -c -400";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Origin {
    Ours,
    Stock,
}

impl Origin {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ours => "ours",
            Self::Stock => "stock",
        }
    }
}

/// Prints the logs if it is dropped by a panic.
pub(crate) struct Cluster {
    /// The containers that no swap may restart.
    steady_containers: String,
}

impl Cluster {
    pub(crate) fn init() -> Self {
        let mut cluster = Self { steady_containers: String::new() };
        fs::write("kubeadm.yaml", include_str!("kubeadm.yaml")).unwrap();
        fs::write("workloads.yaml", include_str!("workloads.yaml")).unwrap();
        shell(include_str!("init.sh")).unwrap();

        shell("kubectl apply -f workloads.yaml").unwrap();
        for kind in ["deployment", "daemonset", "statefulset"] {
            wait_for_rollout(&format!("{kind}/steady"));
        }
        wait_for_rollout("-n kube-system daemonset/kube-proxy");

        cluster.steady_containers = steady_containers().unwrap();
        assert_eq!(cluster.steady_containers.matches("containerd://").count(), 3);
        cluster
    }

    pub(crate) fn swap(&self, component: &str, origin: Origin) {
        match component {
            "kube-proxy" => swap_proxy(origin),
            "kube-apiserver" => swap_static_pod(component, origin),
            _ => swap_leader(component, origin),
        }
    }

    /// Rolls out a pod that prints and serves `stage`, and reaches it through logs, exec and its Service.
    pub(crate) fn check(&self, stage: &str) {
        eventually(|| shell(&format!("kubectl set env deployment/web STAGE={stage}")));
        wait_for_rollout("deployment/web");

        wait_for_output("kubectl logs deployment/web", stage);
        wait_for_output("kubectl exec steady-0 -- timeout 3 wget -qO- http://10.96.0.80", stage);
        assert_eq!(steady_containers().unwrap(), self.steady_containers);

        // The stock API server issued this token.
        let whoami = "token=$(kubectl exec steady-0 -- cat /var/run/secrets/kubernetes.io/serviceaccount/token)
            kubectl --kubeconfig /dev/null -s https://10.96.0.1 --certificate-authority /etc/kubernetes/pki/ca.crt \
                --token $token auth whoami -o jsonpath={.status.userInfo.username}";
        wait_for_output(whoami, "system:serviceaccount:default:default");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            progress(&shell(DIAGNOSTICS).unwrap_or_else(|error| error));
        }
    }
}

/// Changes the image and adds `--stock-defaults`, which is all that the manual asks for.
fn swap_static_pod(component: &str, origin: Origin) {
    let mut manifest = fs::read_to_string(format!("manifests/{component}.yaml")).unwrap();
    if origin == Origin::Ours {
        let command = format!("    - {component}\n");
        manifest = manifest.replace(&command, &format!("{command}    - --stock-defaults\n"));
        manifest = manifest.replace("localhost/stock/", "localhost/ours/");
    }
    fs::write("/etc/kubernetes/next.yaml", manifest).unwrap();
    fs::rename("/etc/kubernetes/next.yaml", format!("/etc/kubernetes/manifests/{component}.yaml")).unwrap();

    let fields = "{.status.containerStatuses[0].ready} {.status.containerStatuses[0].image}";
    let status = format!("kubectl -n kube-system get pod {component}-node -o 'jsonpath={fields}'");
    wait_for_output(&status, &format!("true localhost/{}/", origin.name()));
}

fn swap_leader(component: &str, origin: Origin) {
    let get_holder =
        format!("kubectl -n kube-system get lease {component} -o jsonpath={{.spec.holderIdentity}}");
    let previous = shell(&get_holder).unwrap();
    swap_static_pod(component, origin);

    eventually(|| {
        let holder = shell(&get_holder)?;
        ensure(!holder.is_empty() && holder != previous, format!("the leader is {holder:?}"))?;

        let events = shell("kubectl -n kube-system get events --field-selector reason=LeaderElection")?;
        ensure(events.contains(&format!("{holder} became leader")), events)
    });
}

/// Neither proxy knows the other's rules, so the one that has stopped must remove its own.
fn swap_proxy(origin: Origin) {
    let to_ours = r#"patch daemonset kube-proxy --type json -p '[
        {"op": "replace", "path": "/spec/template/spec/containers/0/image", "value": "localhost/ours/kube-proxy:v1.34.0"},
        {"op": "add", "path": "/spec/template/spec/containers/0/command/-", "value": "--stock-defaults"}]'"#;
    let (change, stopped) = match origin {
        Origin::Ours => (to_ours, "$STOCK_BINARIES"),
        Origin::Stock => ("rollout undo daemonset/kube-proxy", "$OUR_BINARIES"),
    };

    shell(&format!("kubectl -n kube-system {change}")).unwrap();
    wait_for_rollout("-n kube-system daemonset/kube-proxy");
    shell(&format!(r#""{stopped}/kube-proxy" --cleanup"#)).unwrap();
}

fn steady_containers() -> Output {
    shell("kubectl get pods -l steady -o 'jsonpath={.items[*].status.containerStatuses[0].containerID}'")
}

#[track_caller]
fn wait_for_rollout(workload: &str) {
    eventually(|| shell(&format!("kubectl rollout status --timeout 30s {workload}")));
}

#[track_caller]
fn wait_for_output(script: &str, prefix: &str) {
    eventually(|| shell(script).and_then(|output| ensure(output.starts_with(prefix), output)));
}
