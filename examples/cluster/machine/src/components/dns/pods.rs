//! The DaemonSet of `--dns-pods`, which runs this executable as `kube-dns`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetSpec};
use k8s_openapi::api::core::v1::{
    Capabilities, Container, ContainerPort, EnvVar, EnvVarSource, HTTPGetAction, Lifecycle, LifecycleHandler,
    ObjectFieldSelector, PodSecurityContext, PodSpec, PodTemplateSpec, Probe, ResourceRequirements,
    SeccompProfile, SecurityContext, ServiceAccount, SleepAction, Sysctl, Toleration,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_cluster_programs::binaries::kube_dns::READY_PORT;
use kube_cluster_programs::demo_image;
use kube_ctrl_informer::Field;

use crate::components::health::build;
use crate::resolve::cluster_dns;
use crate::resolve::specs::DnsSpec;

const NAME: &str = "kube-dns";
const NAMESPACE: &str = "kube-system";
const ACCOUNT: &str = "coredns";
/// The label that tells this DaemonSet and its pods from a user's own `kube-dns`.
const LABEL: &str = "cluster.local/dns-pod";
const DNS_PORT: i32 = 53;
/// The conventional user ID of `nobody`.
const UNPRIVILEGED_USER: i64 = 65534;
/// How long a deleted pod keeps serving, because the Service's rules follow a moment after its deletion.
const PRE_STOP_SECONDS: i64 = 5;

/// Returns the label selector of the pods.
pub(super) fn selector() -> String {
    format!("{LABEL}=true")
}

/// Creates or deletes the DaemonSet, in the background.
pub(super) async fn reconcile(spec: &DnsSpec, assembly: &ComponentAssembler) {
    if spec.has_pods
        && let Some(service_ip) = cluster_dns::address(&spec.node)
    {
        let domain = spec.cluster_domain.clone();
        assembly
            .reconcile("the pods of cluster DNS", move |admin| install(admin, domain.clone(), service_ip))
            .await;
    } else {
        assembly.reconcile_once("the pods of cluster DNS", remove).await;
    }
}

async fn install(admin: Client, cluster_domain: String, service_ip: IpAddr) -> Result<(), Failure> {
    let account = serde_json::to_value(ServiceAccount {
        metadata: ObjectMeta { name: Some(ACCOUNT.to_owned()), ..ObjectMeta::default() },
        ..ServiceAccount::default()
    })?;
    objects::ensure(&objects::namespaced::<ServiceAccount>(&admin, NAMESPACE), account).await?;

    let daemon_set = serde_json::to_value(daemon_set(&cluster_domain, service_ip))?;
    objects::apply(&objects::namespaced::<DaemonSet>(&admin, NAMESPACE), &daemon_set).await
}

async fn remove(admin: Client) -> Result<(), Failure> {
    let daemon_sets = objects::namespaced::<DaemonSet>(&admin, NAMESPACE);
    objects::delete_if(&daemon_sets, NAME, |found| found.labels().contains_key(LABEL)).await
}

fn daemon_set(cluster_domain: &str, service_ip: IpAddr) -> DaemonSet {
    let labels =
        BTreeMap::from([("k8s-app".to_owned(), NAME.to_owned()), (LABEL.to_owned(), "true".to_owned())]);
    // The image's name stays the same in a new build, so this annotation is what replaces the pods.
    let annotations = BTreeMap::from([("cluster.local/build".to_owned(), build().to_owned())]);

    let template = PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(labels.clone()),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(pod_spec(cluster_domain, service_ip)),
    };
    let selector = LabelSelector { match_labels: Some(labels.clone()), ..LabelSelector::default() };

    DaemonSet {
        metadata: ObjectMeta { name: Some(NAME.to_owned()), labels: Some(labels), ..ObjectMeta::default() },
        spec: Field::of(DaemonSetSpec { selector, template, ..DaemonSetSpec::default() }),
        status: None,
    }
}

fn pod_spec(cluster_domain: &str, service_ip: IpAddr) -> PodSpec {
    let any_no_schedule_taint = Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoSchedule".to_owned()),
        ..Toleration::default()
    };
    let security_context = PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: Some(UNPRIVILEGED_USER),
        seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None }),
        // This lets the container bind the DNS port without any capability.
        sysctls: Some(vec![Sysctl {
            name: "net.ipv4.ip_unprivileged_port_start".to_owned(),
            value: DNS_PORT.to_string(),
        }]),
        ..PodSecurityContext::default()
    };

    PodSpec {
        service_account_name: Some(ACCOUNT.to_owned()),
        priority_class_name: Some("system-cluster-critical".to_owned()),
        dns_policy: Some("Default".to_owned()),
        tolerations: Some(vec![any_no_schedule_taint]),
        security_context: Some(security_context),
        containers: vec![container(cluster_domain, service_ip)],
        ..PodSpec::default()
    }
}

fn container(cluster_domain: &str, service_ip: IpAddr) -> Container {
    let command = vec![
        NAME.to_owned(),
        "--node=$(NODE)".to_owned(),
        format!("--cluster-domain={cluster_domain}"),
        format!("--service-ip={service_ip}"),
    ];
    let pre_stop = LifecycleHandler {
        sleep: Some(SleepAction { seconds: PRE_STOP_SECONDS }),
        ..LifecycleHandler::default()
    };
    let requests = BTreeMap::from([
        ("cpu".to_owned(), Quantity("10m".to_owned())),
        ("memory".to_owned(), Quantity("16Mi".to_owned())),
    ]);
    let security_context = SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        capabilities: Some(Capabilities { add: None, drop: Some(vec!["ALL".to_owned()]) }),
        ..SecurityContext::default()
    };

    Container {
        name: "dns".to_owned(),
        image: Some(demo_image::ROLES.to_owned()),
        image_pull_policy: Some("Never".to_owned()),
        command: Some(command),
        env: Some(vec![node_name_variable()]),
        ports: Some(vec![dns_port("dns", "UDP"), dns_port("dns-tcp", "TCP")]),
        readiness_probe: Some(readiness_probe()),
        lifecycle: Some(Lifecycle { pre_stop: Some(pre_stop), ..Lifecycle::default() }),
        resources: Some(ResourceRequirements { requests: Some(requests), ..ResourceRequirements::default() }),
        security_context: Some(security_context),
        ..Container::default()
    }
}

fn node_name_variable() -> EnvVar {
    let field = ObjectFieldSelector { api_version: None, field_path: "spec.nodeName".to_owned() };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    EnvVar { name: "NODE".to_owned(), value: None, value_from: Some(source) }
}

fn dns_port(name: &str, protocol: &str) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: DNS_PORT,
        protocol: Some(protocol.to_owned()),
        ..ContainerPort::default()
    }
}

fn readiness_probe() -> Probe {
    let get = HTTPGetAction {
        path: Some("/ready".to_owned()),
        port: IntOrString::Int(READY_PORT.into()),
        ..HTTPGetAction::default()
    };
    Probe { http_get: Some(get), period_seconds: Some(2), ..Probe::default() }
}
