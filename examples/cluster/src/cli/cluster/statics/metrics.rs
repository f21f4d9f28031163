//! The metrics of this process as an API server elsewhere finds them: by an APIService.

use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::Client;
use kube::api::DeleteParams;
use kube_api::serve::{ServeConfig, serve};
use serde_json::json;
use tokio::net::TcpListener;

use super::super::control_plane::ControlPlane;
use super::super::{Flags, Parts, identities, objects};
use crate::cli::Failure;

/// The Service, in `kube-system`.
const NAME: &str = "metrics-server";
const API: &str = "v1beta1.metrics.k8s.io";

/// Answers whom the CA of front proxies vouches for, and nobody else; where.
pub(super) async fn listen(
    flags: &Flags,
    control_plane: &ControlPlane,
    parts: &mut Parts,
) -> Result<SocketAddr, Failure> {
    let (pki, ip) = (&control_plane.pki, flags.node_ip());
    let host = format!("{NAME}.kube-system.svc");
    let identity = pki.server(NAME, &host, &[&host], &[ip])?;
    let front = std::fs::read_to_string(pki.dir().join("front-proxy/ca.crt"))?;
    let tls = identities::mutual_tls(&identity, &front, pki.dir(), NAME)?;
    let listener = TcpListener::bind((ip, 0)).await?;
    let address = listener.local_addr()?;
    let serving =
        serve(listener, tls, control_plane.metrics.clone(), ServeConfig::default(), parts.shutdown.clone());
    parts.spawn("measurements", async move {
        serving.await;
        Ok::<_, Failure>(())
    });
    Ok(address)
}

/// Sends the API servers there.
pub(super) async fn publish(admin: &Client, address: SocketAddr, ca_pem: &str) -> Result<(), Failure> {
    let (ip, port) = (address.ip(), address.port());
    let metadata = json!({"name": NAME});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata,
        "spec": {"ports": [{"name": "https", "port": 443, "protocol": "TCP"}]}});
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": if ip.is_ipv4() { "IPv4" } else { "IPv6" },
        "metadata": {"name": NAME, "labels": {"kubernetes.io/service-name": NAME,
            "endpointslice.kubernetes.io/managed-by": "cluster"}},
        "endpoints": [{"addresses": [ip], "conditions": {"ready": true}}],
        "ports": [{"name": "https", "port": port, "protocol": "TCP"}]});
    let api = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": API},
        "spec": {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": {"name": NAME, "namespace": "kube-system"}, "caBundle": STANDARD.encode(ca_pem)}});
    objects::put(&objects::namespaced::<Service>(admin, "kube-system"), service).await?;
    objects::put(&objects::namespaced::<EndpointSlice>(admin, "kube-system"), slice).await?;
    objects::put(&objects::all::<APIService>(admin), api).await
}

/// Takes that back, for an API server that has the metrics in its own process.
pub(in crate::cli::cluster) async fn withdraw(admin: &Client) -> Result<(), Failure> {
    for (api, name) in [
        (objects::all::<APIService>(admin), API),
        (objects::namespaced::<Service>(admin, "kube-system"), NAME),
        (objects::namespaced::<EndpointSlice>(admin, "kube-system"), NAME),
    ] {
        match api.delete(name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            deleted => drop(deleted?),
        }
    }
    Ok(())
}
