use std::io::ErrorKind;
use std::net::IpAddr;

use k8s_openapi::api::networking::v1::IngressClass;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, ListParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client};
use kube_netproxy_ingress::{Config, Identity, IngressProxy, gateway_class, gateway_definitions};
use prometheus_client::registry::Registry;
use serde_json::json;
use tokio::net::TcpListener;

use super::control_plane::{ControlPlane, until};
use super::{Flags, Parts, objects, reports};
use crate::cli::cores::Cores;
use crate::cli::progress::Progress;
use crate::cli::{Failure, machine, rights};

/// Marks the class that Ingresses get which name none.
const DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
/// Where ingress controllers usually show their health and metrics.
const METRICS_PORT: u16 = 10254;

/// Serves Ingresses on the machine's own ports, as far as they are to be had.
pub(super) async fn start(
    flags: &Flags,
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let http = listen(flags.ingress_http_port, progress).await;
    let https = listen(flags.ingress_https_port, progress).await;
    if http.is_none() && https.is_none() {
        return Ok(());
    }
    let ports: Vec<_> =
        [&http, &https].into_iter().flatten().filter_map(|one| one.local_addr().ok()).collect();
    let ports: Vec<_> = ports.iter().map(|address| address.port().to_string()).collect();
    let admin = control_plane.admin();
    ingress_class(&admin).await?;
    if flags.gateway_api {
        gateway_api(&admin).await?;
    }
    let fallback = control_plane.pki.server("ingress", "ingress", &["localhost"], &flags.node_ips())?;
    let config = Config {
        classless: true,
        gateways: true,
        announce: true,
        gateway_endpoint: gateway_endpoint(flags, &admin).await?,
        addresses: flags.node_ips(),
        fallback: Some(Identity { cert_pem: fallback.cert_pem, key_pem: fallback.key_pem }),
        ..Config::default()
    };
    let cores = Cores::start("ingress")?;
    let proxy = IngressProxy::new(control_plane.accounts()(rights::INGRESS), config)?.on(cores.runtimes());
    let mut metrics = Registry::default();
    proxy.metrics().register(&mut metrics);
    reports::serve(("ingress", METRICS_PORT), proxy.ready(), metrics, control_plane, parts);
    let (ready, served) = (proxy.ready(), proxy.run(http, https, parts.shutdown.clone()));
    parts.spawn("ingress", async move {
        served.await;
        drop(cores);
        Ok::<_, Failure>(())
    });
    until(ready).await?;
    progress.ready("ingress", &format!("port {}", ports.join(" and ")));
    Ok(())
}

async fn ingress_class(admin: &Client) -> Result<(), Failure> {
    let classes = objects::all::<IngressClass>(admin);
    let known = classes.list(&ListParams::default()).await?.items;
    let is_default = (!objects::has_default(&known, DEFAULT)).to_string();
    // New Ingresses get the default class where they name none; those from before have none.
    let class = json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "spec": {"controller": Config::default().controller},
        "metadata": {"name": "cluster", "annotations": {DEFAULT: is_default}}});
    objects::create(&classes, class).await?;
    Ok(())
}

/// Where load balancers work, lets the proxy make one for each Gateway; the address that these lead to.
async fn gateway_endpoint(flags: &Flags, admin: &Client) -> Result<Option<IpAddr>, Failure> {
    let ip = flags.node_ip();
    if !machine::is_root() || ip.is_loopback() || ip.is_ipv4() != flags.service_cidr.addr().is_ipv4() {
        return Ok(None);
    }
    let (version, name) = ("rbac.authorization.k8s.io/v1", "cluster:gateway-addresses");
    let role = json!({"apiVersion": version, "kind": "ClusterRole", "metadata": {"name": name}, "rules": [
        {"verbs": ["create", "patch", "delete"], "apiGroups": ["", "discovery.k8s.io"], "resources": ["services", "endpointslices"]}]});
    let binding = json!({"apiVersion": version, "kind": "ClusterRoleBinding", "metadata": {"name": name},
        "roleRef": {"kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": rights::INGRESS, "namespace": "kube-system"}]});
    objects::create(&objects::all::<ClusterRole>(admin), role).await?;
    objects::create(&objects::all::<ClusterRoleBinding>(admin), binding).await?;
    let user = format!("system:serviceaccount:kube-system:{}", rights::INGRESS);
    rights::until_allowed(admin, &user, "create", "services").await?;
    Ok(Some(ip))
}

/// Brings the kinds of the Gateway API, as far as they are missing, and a class that is served here.
async fn gateway_api(admin: &Client) -> Result<(), Failure> {
    let definitions = objects::all::<CustomResourceDefinition>(admin);
    for definition in gateway_definitions() {
        objects::create(&definitions, definition).await?;
    }
    let kind = GroupVersionKind::gvk("gateway.networking.k8s.io", "v1", "GatewayClass");
    let classes = Api::all_with(admin.clone(), &ApiResource::from_gvk_with_plural(&kind, "gatewayclasses"));
    objects::create(&classes, gateway_class("cluster", &Config::default().controller)).await?;
    Ok(())
}

/// Another web server may run on this machine, which is no reason to go without a cluster.
async fn listen(port: u16, progress: &mut Progress) -> Option<TcpListener> {
    if port == 0 {
        return None;
    }
    let listener = match TcpListener::bind(("::", port)).await {
        // A machine without IPv6.
        Err(error) if error.kind() != ErrorKind::AddrInUse => TcpListener::bind(("0.0.0.0", port)).await,
        bound => bound,
    };
    listener
        .inspect_err(|error| {
            progress.say(&format!("  no Ingresses on port {port}: {error} (see --ingress-http-port)"))
        })
        .ok()
}
