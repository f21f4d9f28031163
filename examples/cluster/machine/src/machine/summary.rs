//! The texts that a machine prints when it starts and stops.

use std::collections::BTreeSet;
use std::fmt::Write;

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use kube::api::{DynamicObject, ListParams, ObjectList};
use kube::{Api, Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::{host, kubeconfig};
use kube_ctrl_informer::Field;
use kube_shared_transport::host_network;

use crate::config::store_spec::StoreSpec;
use crate::config::{RuntimeKind, StoreChoice};
use crate::host::local_node::LocalNode;
use crate::resolve::ResolvedMachine;

/// The maximum number of names shown in a list.
const MAX_NAMES: u8 = 8;

/// Returns the first line of startup output, which describes what is about to run.
pub(super) fn greeting(node: &LocalNode, in_process_store: Option<&StoreSpec>) -> String {
    let how = match &node.runtime {
        RuntimeKind::Embedded if host_network::is_separate() => {
            "containers run rootless in the embedded runtime"
        }
        RuntimeKind::Embedded => "containers run in the embedded runtime",
        RuntimeKind::Cri(_) => "containers run in a CRI runtime",
        RuntimeKind::Custom | RuntimeKind::Fake => {
            // The kind does not tell whether containers are real, since a decorator may replace the fake runtime.
            if node.has_pod_files {
                "containers run in this program's own runtime"
            } else if node.runtime == RuntimeKind::Fake && !host::is_root() {
                "containers are simulated and Services are served from user space"
            } else {
                "containers are simulated"
            }
        }
    };

    let mode = if in_process_store.is_none() { "as static pods" } else { "in one process" };
    format!("Kubernetes {mode}, state in {}; {how}", node.data_dir.display())
}

/// Returns the startup summary: what is running, and which commands to try next.
pub(super) async fn summary(machine: &ResolvedMachine, client: &Client) -> Result<String, Failure> {
    let first = ListParams::default().limit(MAX_NAMES.into());
    let nodes = objects::all::<Node>(client).list(&first).await?;
    let pods = objects::all::<Pod>(client).list(&first).await?;
    let services = Api::<Service>::namespaced(client.clone(), "default").list(&first).await?.items;
    let version = client.apiserver_version().await?.git_version;

    let mut text = String::from("\n");
    writeln!(text, "  version   {version}")?;
    writeln!(text, "  nodes     {}", format_page(&nodes))?;
    writeln!(text, "  pods      {}", format_page(&pods))?;

    for service in services {
        let name = service.name_any();
        let spec = service.spec.unwrap_or_default();
        let ports: Vec<_> = spec.ports.items().iter().map(|port| port.port.to_string()).collect();
        let address = spec.cluster_ip.unwrap_or_default();
        writeln!(text, "  service   {name} at {address}, port {}", ports.join(", "))?;
    }

    // The demo's image is made for the embedded runtime.
    let image = match &machine.node.local().runtime {
        RuntimeKind::Cri(_) | RuntimeKind::Custom => "IMAGE",
        RuntimeKind::Embedded | RuntimeKind::Fake => kube_cluster_programs::demo_image::NAME,
    };

    writeln!(text, "\n{}", kubeconfig::export_hint(&machine.control_plane.certificates.admin_kubeconfig))?;
    writeln!(text, "  kubectl get nodes -o wide")?;
    writeln!(text, "  kubectl get pods -A")?;
    writeln!(text, "  kubectl create deployment web --image={image} --replicas=3")?;
    write!(text, "\n  Ctrl-C stops the cluster{}", shutdown_note(machine))?;
    Ok(text)
}

/// Describes what survives a shutdown, as the end of a sentence.
pub(super) fn shutdown_note(machine: &ResolvedMachine) -> &'static str {
    match (&machine.node.local().runtime, &machine.control_plane.store.kind) {
        (RuntimeKind::Fake, StoreChoice::Memory) => ", and everything is gone.",
        (RuntimeKind::Fake, _) => "; the next start with the same --data-dir resumes from here.",
        (RuntimeKind::Custom, _) => "; its containers are left to this program's runtime.",
        (_, StoreChoice::Memory) => "; its containers run until the next start, which knows nothing of them.",
        _ => "; its containers keep running, and the next start with the same --data-dir adopts them.",
    }
}

/// Joins names with commas, truncating a long list.
pub(super) fn list(names: &BTreeSet<String>) -> String {
    format_names(names, 0)
}

fn format_page(page: &ObjectList<DynamicObject>) -> String {
    let more = page.metadata.remaining_item_count.and_then(|more| more.try_into().ok());
    format_names(&page.iter().map(ResourceExt::name_any).collect(), more.unwrap_or(0))
}

fn format_names(names: &BTreeSet<String>, more: usize) -> String {
    let shown: Vec<_> = names.iter().take(MAX_NAMES.into()).map(String::as_str).collect();
    match names.len() + more {
        0 => "none".into(),
        n if n > shown.len() => format!("{}, … ({n})", shown.join(", ")),
        _ => shown.join(", "),
    }
}

/// Returns the warning that an unoptimized build prints at startup. `package` is the directory of the package that `cargo run` runs.
pub(super) fn unoptimized_notice(package: Option<&str>) -> String {
    let remedy = match package {
        Some(package) => format!("cargo install --locked --path {package}"),
        None => "cargo build --release".to_owned(),
    };
    format!("This build is unoptimized, and slow. For real use: {remedy}")
}
