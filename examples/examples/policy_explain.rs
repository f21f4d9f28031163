//! Explains whether one pod may connect to another, and which NetworkPolicy decides that.
//!
//! `kubectl get pods,ns,netpol -A -o json | cargo run --example policy_explain -- - shop/web shop/db 5432`
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::io::Read;
use std::net::IpAddr;
use std::path::PathBuf;

use clap::Parser;
use k8s_openapi::api::core::v1::Pod;
use kube_cluster::Failure;
use kube_netproxy::Protocol;
use kube_netproxy::policy::{Flow, Policies};
use serde_json::{Value, from_value};

/// Explain whether NetworkPolicies allow a connection.
#[derive(Parser)]
struct PolicyExplainFlags {
    /// The output of `kubectl get pods,ns,netpol -A -o json`; `-` reads standard input.
    dump: PathBuf,
    /// Source of the connection: NAMESPACE/POD or an IP address.
    from: String,
    /// Destination of the connection: NAMESPACE/POD or an IP address. For a Service, give one of its endpoints.
    to: String,
    /// Destination port, such as 80 or 53/udp.
    port: String,
}

fn main() -> Result<(), Failure> {
    let flags = PolicyExplainFlags::parse();
    let mut text = String::new();
    if flags.dump.as_os_str() == "-" {
        std::io::stdin().read_to_string(&mut text)?;
    } else {
        text = std::fs::read_to_string(&flags.dump)?;
    }
    println!("{}", explain(&text, &flags.from, &flags.to, &flags.port)?);
    Ok(())
}

fn explain(dump: &str, from: &str, to: &str, port: &str) -> Result<String, Failure> {
    let list: Value = serde_json::from_str(dump)?;
    let mut policies = Policies::default();
    let mut pods = Vec::<Pod>::new();
    for item in list["items"].as_array().ok_or("not a list of objects")? {
        match item["kind"].as_str() {
            Some("Pod") => pods.push(from_value(item.clone())?),
            Some("Namespace") => policies.set_namespace(&from_value(item.clone())?),
            Some("NetworkPolicy") => policies.set_policy(&from_value(item.clone())?),
            _ => {}
        }
    }
    for pod in &pods {
        policies.set_pod(pod);
    }

    let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
    let protocol =
        Protocol::parse(Some(&protocol.to_uppercase())).ok_or("the protocol is tcp, udp or sctp")?;
    let flow = Flow::new(resolve_ip(&pods, from)?, resolve_ip(&pods, to)?, protocol, number.parse()?);
    Ok(policies.decide(&flow).to_string())
}

/// Resolves `NAMESPACE/POD` to the pod's IP, or parses a literal IP address.
fn resolve_ip(pods: &[Pod], endpoint: &str) -> Result<IpAddr, Failure> {
    let Some((namespace, name)) = endpoint.split_once('/') else { return Ok(endpoint.parse()?) };
    let pod = pods
        .iter()
        .filter(|pod| pod.metadata.namespace.as_deref() == Some(namespace))
        .find(|pod| pod.metadata.name.as_deref() == Some(name))
        .ok_or_else(|| format!("there is no pod {endpoint}"))?;
    let ip = pod.status.as_ref().and_then(|status| status.pod_ip.as_deref());
    Ok(ip.ok_or_else(|| format!("{endpoint} has no address"))?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUMP: &str = r#"{"kind": "List", "items": [
        {"kind": "Namespace", "metadata": {"name": "shop"}},
        {"kind": "Pod", "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}}, "status": {"podIP": "10.0.0.1"}},
        {"kind": "Pod", "metadata": {"name": "db", "namespace": "shop"}, "status": {"podIP": "10.0.0.2"}},
        {"kind": "NetworkPolicy", "metadata": {"name": "db", "namespace": "shop"}, "spec": {"podSelector": {}, "ingress": [
            {"from": [{"podSelector": {"matchLabels": {"app": "web"}}}], "ports": [{"port": 5432}]}]}}]}"#;

    #[test]
    fn explanation_names_deciding_network_policy() {
        let allowed = explain(DUMP, "shop/web", "shop/db", "5432").expect("an answer");
        assert!(allowed.starts_with("allowed") && allowed.ends_with("rule 0 of shop/db"), "{allowed}");
        assert!(explain(DUMP, "192.0.2.1", "shop/db", "5432").expect("an answer").starts_with("denied"));
        assert!(explain(DUMP, "shop/web", "shop/db", "53/udp").expect("an answer").starts_with("denied"));
        assert!(explain(DUMP, "shop/none", "shop/db", "53").is_err());
    }
}
