//! Generates the control plane's static pod manifests, with upstream's names, labels, ports and paths. Does no I/O.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::demo_image::ROLES as IMAGE;
use kube_cluster_programs::scheduler;
use serde_json::{Value, json};

use super::manifest_patch::ManifestPatch;
use super::{Role, generated_flags, host_paths, proxy_variables};
use crate::resolve::specs::CONTROLLER_MANAGER_PORT;
use crate::state::membership::ControlPlaneMembership;

pub(super) const ETCD_CLIENT_PORT: u16 = 2379;
pub(super) const ETCD_PEER_PORT: u16 = 2380;
const ETCD_METRICS_PORT: u16 = 2381;

/// The value of the `system-node-critical` PriorityClass.
const SYSTEM_NODE_CRITICAL_PRIORITY: i32 = 2_000_001_000;

/// The annotation that identifies the binary's build, so that an upgrade replaces the static pods.
pub(crate) const PROGRAM: &str = "cluster.local/program";

/// The PKI directory inside the containers.
const PKI: &str = "/etc/kubernetes/pki";
/// The directory of the Unix socket through which the API server reaches the store.
const SOCKET_DIR: &str = "/run/etcd";

/// The inputs from which the static pod manifests are generated.
#[derive(Clone)]
pub(super) struct ManifestParams<'a> {
    pub(super) data_dir: &'a Path,
    pub(super) node: &'a str,
    /// The node's HA membership, if it has one.
    pub(super) membership: Option<&'a ControlPlaneMembership>,
    /// The address at which other machines reach the API server.
    pub(super) advertise_address: IpAddr,
    pub(super) secure_port: u16,
    pub(super) cluster_cidr: String,
    pub(super) service_cidr: String,
    pub(super) proxy_variables: Vec<(&'static str, String)>,
    pub(super) authorization_mode: String,
    pub(super) options: Vec<ManifestPatch>,
    /// The ID of this binary's build.
    pub(super) program: &'a str,
}

/// A hostPath mount of a file or directory in a static pod.
struct HostPathMount<'a> {
    name: &'a str,
    /// The host path, relative to the data directory.
    from: &'a str,
    to: &'a str,
    read_only: bool,
}

impl ManifestParams<'_> {
    /// Renders a component's manifest as YAML.
    pub(super) fn manifest(&self, role: Role) -> Result<String, Failure> {
        let mut pod = match role {
            Role::Etcd => self.etcd(),
            Role::ApiServer => self.api_server(),
            Role::ControllerManager => self.controller_manager(),
            Role::Scheduler => self.scheduler(),
        };
        generated_flags::record(&mut pod, role, self);
        host_paths::record(&mut pod, self.data_dir);
        Ok(serde_saphyr::to_string(&pod)?)
    }

    /// Builds the pod as JSON, because the functions that complete it also update manually edited manifests, of
    /// which a typed `Pod` would drop unknown fields.
    fn pod(&self, role: Role, flags: Vec<String>, mounts: &[HostPathMount<'_>], probes: Probes) -> Value {
        let name = role.name();
        let command: Vec<String> = std::iter::once(name.to_owned()).chain(flags).collect();
        let volume_mounts: Vec<Value> = mounts.iter().map(HostPathMount::volume_mount).collect();
        let volumes: Vec<Value> = mounts.iter().map(|mount| mount.volume(self.data_dir)).collect();

        let container = json!({
            "name": name,
            "image": IMAGE,
            "imagePullPolicy": "Never",
            "command": command,
            "env": [{"name": "RUST_LOG", "value": "info,kube_client=off"}],
            "resources": {"requests": {"cpu": "100m"}},
            "livenessProbe": probes.liveness(),
            "readinessProbe": probes.readiness(),
            "volumeMounts": volume_mounts,
        });

        json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": name,
                "namespace": "kube-system",
                "labels": {"component": name, "tier": "control-plane"},
                "annotations": {PROGRAM: self.program},
            },
            "spec": {
                "hostNetwork": true,
                "priorityClassName": "system-node-critical",
                "priority": SYSTEM_NODE_CRITICAL_PRIORITY,
                "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}},
                "containers": [container],
                "volumes": volumes,
            },
        })
    }

    fn etcd(&self) -> Value {
        let dir = format!("{PKI}/etcd");
        let listen_ip =
            self.membership.map_or(Ipv4Addr::LOCALHOST.into(), ControlPlaneMembership::listen_address);
        let listen = SocketAddr::new(listen_ip, ETCD_CLIENT_PORT);
        let advertised = SocketAddr::new(self.advertise_address, ETCD_CLIENT_PORT);

        let mut flags = vec![
            format!("--advertise-client-urls=https://{advertised}"),
            format!("--cert-file={dir}/server.crt"),
            "--client-cert-auth=true".to_owned(),
            "--data-dir=/var/lib/etcd".to_owned(),
            format!("--key-file={dir}/server.key"),
            format!("--listen-client-urls=https://{listen},unix://{SOCKET_DIR}/etcd.sock"),
            format!("--listen-metrics-urls=http://127.0.0.1:{ETCD_METRICS_PORT}"),
            format!("--name={}", self.node),
            format!("--trusted-ca-file={dir}/ca.crt"),
        ];
        if let Some(membership) = self.membership {
            flags.extend(membership.etcd_flags(&dir));
        }

        let mounts = [
            HostPathMount { name: "etcd-data", from: "store", to: "/var/lib/etcd", read_only: false },
            HostPathMount { name: "etcd-certs", from: "pki/etcd", to: &dir, read_only: true },
            HostPathMount { name: "etcd-socket", from: "etcd", to: SOCKET_DIR, read_only: false },
        ];
        let probes = Probes { scheme: "HTTP", port: ETCD_METRICS_PORT, liveness_path: "/livez" };
        let mut pod = self.pod(Role::Etcd, flags, &mounts, probes);

        // Set the `ETCDCTL_*` variables, so that `etcdctl` needs no flags.
        if let Some(env) = pod["spec"]["containers"][0]["env"].as_array_mut() {
            env.extend([
                json!({"name": "ETCDCTL_ENDPOINTS", "value": format!("https://127.0.0.1:{ETCD_CLIENT_PORT}")}),
                json!({"name": "ETCDCTL_CACERT", "value": format!("{dir}/ca.crt")}),
                json!({"name": "ETCDCTL_CERT", "value": format!("{dir}/server.crt")}),
                json!({"name": "ETCDCTL_KEY", "value": format!("{dir}/server.key")}),
            ]);
        }
        pod
    }

    fn api_server(&self) -> Value {
        let mut flags = vec![
            format!("--advertise-address={}", self.advertise_address),
            format!("--authorization-mode={}", self.authorization_mode),
        ];

        let has_ipv6 = self.service_cidr.contains(':');
        if has_ipv6 {
            flags.push("--bind-address=::".to_owned());
        }

        flags.extend([
            format!("--client-ca-file={PKI}/ca.crt"),
            // Other machines join with bootstrap tokens.
            "--enable-bootstrap-token-auth=true".to_owned(),
            format!("--etcd-servers=unix://{SOCKET_DIR}/etcd.sock"),
            format!("--kubelet-client-certificate={PKI}/apiserver-kubelet-client.crt"),
            format!("--kubelet-client-key={PKI}/apiserver-kubelet-client.key"),
            format!("--proxy-client-cert-file={PKI}/front-proxy/front-proxy-client.crt"),
            format!("--proxy-client-key-file={PKI}/front-proxy/front-proxy-client.key"),
            "--requestheader-allowed-names=front-proxy-client".to_owned(),
            format!("--requestheader-client-ca-file={PKI}/front-proxy/ca.crt"),
            format!("--secure-port={}", self.secure_port),
            format!("--service-account-signing-key-file={PKI}/sa.key"),
            format!("--service-cluster-ip-range={}", self.service_cidr),
            format!("--tls-cert-file={PKI}/apiserver.crt"),
            format!("--tls-private-key-file={PKI}/apiserver.key"),
        ]);

        let mounts = [
            HostPathMount { name: "k8s-certs", from: "pki", to: PKI, read_only: true },
            HostPathMount { name: "etcd-socket", from: "etcd", to: SOCKET_DIR, read_only: false },
        ];
        let probes = Probes { scheme: "HTTPS", port: self.secure_port, liveness_path: "/livez" };
        let mut pod = self.pod(Role::ApiServer, flags, &mounts, probes);

        proxy_variables::set(&mut pod, self);
        pod
    }

    fn controller_manager(&self) -> Value {
        let kubeconfig = "/etc/kubernetes/controller-manager.conf";
        let flags = vec![
            format!("--authentication-kubeconfig={kubeconfig}"),
            format!("--authorization-kubeconfig={kubeconfig}"),
            "--bind-address=127.0.0.1".to_owned(),
            format!("--client-ca-file={PKI}/ca.crt"),
            format!("--cluster-cidr={}", self.cluster_cidr),
            format!("--cluster-signing-cert-file={PKI}/ca.crt"),
            format!("--cluster-signing-key-file={PKI}/ca.key"),
            format!("--kubeconfig={kubeconfig}"),
            "--leader-elect=true".to_owned(),
            format!("--root-ca-file={PKI}/ca.crt"),
            format!("--secure-port={CONTROLLER_MANAGER_PORT}"),
            "--use-service-account-credentials=true".to_owned(),
        ];

        let mounts = [
            HostPathMount { name: "k8s-certs", from: "pki", to: PKI, read_only: true },
            HostPathMount {
                name: "kubeconfig",
                from: "controller-manager.kubeconfig",
                to: kubeconfig,
                read_only: true,
            },
        ];
        let probes = Probes { scheme: "HTTPS", port: CONTROLLER_MANAGER_PORT, liveness_path: "/healthz" };
        self.pod(Role::ControllerManager, flags, &mounts, probes)
    }

    fn scheduler(&self) -> Value {
        let kubeconfig = "/etc/kubernetes/scheduler.conf";
        let flags = vec![
            format!("--authentication-kubeconfig={kubeconfig}"),
            format!("--authorization-kubeconfig={kubeconfig}"),
            "--bind-address=127.0.0.1".to_owned(),
            format!("--kubeconfig={kubeconfig}"),
            "--leader-elect=true".to_owned(),
            format!("--secure-port={}", scheduler::PORT),
        ];

        let mounts = [HostPathMount {
            name: "kubeconfig",
            from: "scheduler.kubeconfig",
            to: kubeconfig,
            read_only: true,
        }];
        let probes = Probes { scheme: "HTTPS", port: scheduler::PORT, liveness_path: "/livez" };
        self.pod(Role::Scheduler, flags, &mounts, probes)
    }
}

impl HostPathMount<'_> {
    fn volume_mount(&self) -> Value {
        json!({"name": self.name, "mountPath": self.to, "readOnly": self.read_only})
    }

    fn volume(&self, data_dir: &Path) -> Value {
        let path = data_dir.join(self.from);
        json!({"name": self.name, "hostPath": {"path": path.display().to_string()}})
    }
}

/// The endpoint at which the kubelet probes a component.
#[derive(Clone, Copy)]
struct Probes {
    scheme: &'static str,
    port: u16,
    liveness_path: &'static str,
}

impl Probes {
    const LIVENESS_PERIOD_SECONDS: u32 = 10;
    const READINESS_PERIOD_SECONDS: u32 = 1;

    fn liveness(self) -> Value {
        self.http_get(self.liveness_path, Self::LIVENESS_PERIOD_SECONDS)
    }

    fn readiness(self) -> Value {
        self.http_get("/readyz", Self::READINESS_PERIOD_SECONDS)
    }

    fn http_get(self, path: &str, period_seconds: u32) -> Value {
        let get = json!({"host": "127.0.0.1", "path": path, "port": self.port, "scheme": self.scheme});
        json!({"httpGet": get, "periodSeconds": period_seconds, "timeoutSeconds": 15, "failureThreshold": 8})
    }
}

/// Sets the annotation that holds this binary's build ID in a static pod manifest, preserving all other text,
/// including manual edits.
pub(super) fn with_build_annotation(text: &str, program: &str) -> String {
    let key = format!("{PROGRAM}: ");
    let mut updated = String::with_capacity(text.len());

    for line in text.lines() {
        match line.split_once(&key) {
            Some((indent, _)) => updated.extend([indent, key.as_str(), program]),
            None => updated.push_str(line),
        }
        updated.push('\n');
    }
    updated
}

#[cfg(test)]
pub(crate) mod tests {
    use k8s_openapi::api::core::v1::Pod;

    use super::super::ROLES;
    use super::*;

    pub(crate) fn plan(program: &str) -> ManifestParams<'_> {
        ManifestParams {
            data_dir: Path::new("/data"),
            node: "n",
            membership: None,
            advertise_address: IpAddr::from([10, 0, 0, 1]),
            secure_port: 6443,
            cluster_cidr: "10.244.0.0/16".to_owned(),
            service_cidr: "10.96.0.0/12".to_owned(),
            proxy_variables: Vec::new(),
            authorization_mode: "Node,RBAC".to_owned(),
            options: Vec::new(),
            program,
        }
    }

    #[test]
    fn static_pod_manifests_follow_upstream_conventions() {
        for role in ROLES {
            let text = plan("abc").manifest(role).expect("a manifest");
            let pod: Pod = serde_saphyr::from_str(&text).expect(&text);
            let labels = pod.metadata.labels.expect("labels");
            assert_eq!(
                (labels["component"].as_str(), labels["tier"].as_str()),
                (role.name(), "control-plane")
            );
            let spec = pod.spec.expect("a spec");
            assert_eq!(spec.containers[0].command.as_ref().expect("a command")[0], role.name());
            let mounts = spec.containers[0].volume_mounts.iter().flatten().map(|mount| &mount.name);
            assert!(mounts.eq(spec.volumes.iter().flatten().map(|volume| &volume.name)), "{text}");
            assert!(text.contains(&format!("    {PROGRAM}: abc\n")), "{text}");
        }
    }

    #[test]
    fn binary_upgrade_preserves_manual_manifest_edits() {
        let text = format!("# mine\nmetadata:\n  annotations:\n    {PROGRAM}: abc\nspec: {{}}\n");
        assert_eq!(with_build_annotation(&text, "def"), text.replace("abc", "def"));
        assert_eq!(with_build_annotation(&text, "abc"), text);
        assert_eq!(with_build_annotation("kind: Pod\n", "def"), "kind: Pod\n");
    }
}
