//! The protocol between the plugin binary and the server: one [`CniRequest`] as a line of JSON, then one
//! [`CniResponse`].

use std::collections::BTreeMap;

use cni_client::{AddResult, Address, Interface};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::convert::PROTOCOLS;
use crate::seam::{Bandwidth, NetworkStatus, PodNetwork, PodRef, PortMapping, SandboxId};

/// The maximum size of a request or response, in bytes.
pub(super) const MAX_MESSAGE_BYTES: u64 = 4 << 20;

/// The error codes of the CNI specification.
pub(super) mod code {
    pub(in super::super) const VERSION: u32 = 1;
    pub(in super::super) const ENVIRONMENT: u32 = 4;
    pub(in super::super) const UNDECODABLE: u32 = 6;
    pub(in super::super) const CONFIGURATION: u32 = 7;
    pub(in super::super) const TRY_AGAIN: u32 = 11;
    pub(in super::super) const UNAVAILABLE: u32 = 50;
    pub(in super::super) const FAILED: u32 = 999;
}

/// One invocation of the plugin binary, as sent to the server.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct CniRequest {
    /// The `CNI_*` environment variables.
    pub(super) env: BTreeMap<String, String>,
    /// The network configuration that the plugin read from stdin.
    pub(super) config: Value,
    /// The plugin's file descriptor for `CNI_NETNS`. The path alone is not enough, since the runtime may have
    /// its own mount namespace.
    pub(super) netns_fd: Option<i32>,
}

/// The CNI result or error. The result is `Null` for commands that have none.
pub(super) type CniResponse = Result<Value, CniError>;

/// A CNI error result, with its code and message.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CniError {
    pub(super) code: u32,
    pub(super) msg: String,
}

impl CniError {
    pub(super) fn new(code: u32, cause: impl ToString) -> Self {
        Self { code, msg: cause.to_string() }
    }
}

impl CniRequest {
    pub(super) fn variable(&self, name: &str) -> Result<&str, CniError> {
        let value = self.env.get(name).filter(|value| !value.is_empty());
        value
            .map(String::as_str)
            .ok_or_else(|| CniError::new(code::ENVIRONMENT, format!("{name} is not set")))
    }

    pub(super) fn version(&self) -> &str {
        self.config["cniVersion"].as_str().unwrap_or_default()
    }

    /// Returns the sandbox that the request refers to, without labels and annotations.
    pub(super) fn pod(&self) -> Result<PodNetwork, CniError> {
        let args =
            self.variable("CNI_ARGS").unwrap_or_default().split(';').filter_map(|arg| arg.split_once('='));
        let arg = |name| {
            args.clone().find(|(key, _)| *key == name).map(|(_, value)| value.to_owned()).unwrap_or_default()
        };
        let ports = self.config["runtimeConfig"]["portMappings"].as_array().into_iter().flatten();
        let invalid = |port| CniError::new(code::CONFIGURATION, format!("invalid port mapping {port}"));
        Ok(PodNetwork {
            pod: PodRef {
                namespace: arg("K8S_POD_NAMESPACE"),
                name: arg("K8S_POD_NAME"),
                uid: arg("K8S_POD_UID"),
            },
            sandbox: SandboxId(self.variable("CNI_CONTAINERID")?.to_owned()),
            netns: self.variable("CNI_NETNS").unwrap_or_default().into(),
            interface: self.variable("CNI_IFNAME")?.to_owned(),
            port_mappings: ports
                .map(|port| port_mapping(port).ok_or_else(|| invalid(port)))
                .collect::<Result<_, _>>()?,
            bandwidth: self.bandwidth(),
            ..PodNetwork::default()
        })
    }

    fn bandwidth(&self) -> Bandwidth {
        let rate =
            |name| field(&self.config["runtimeConfig"]["bandwidth"], name)?.as_u64().filter(|rate| *rate > 0);
        Bandwidth { ingress: rate("ingressRate"), egress: rate("egressRate") }
    }

    /// Returns the sandboxes that a `GC` must keep. A missing list is an error, so that nothing is collected.
    pub(super) fn valid_sandboxes(&self) -> Result<Vec<SandboxId>, CniError> {
        let listed =
            ["cni.dev/valid-attachments", "cni.dev/attachments"].iter().find_map(|key| self.config.get(key));
        let listed = listed
            .ok_or_else(|| CniError::new(code::CONFIGURATION, "cni.dev/valid-attachments is missing"))?;
        let ids = listed.as_array().into_iter().flatten().filter_map(|valid| valid["containerID"].as_str());
        Ok(ids.map(|id| SandboxId(id.to_owned())).collect())
    }

    /// Builds the result of an `ADD`, in the request's CNI version.
    pub(super) fn add_result(&self, pod: &PodNetwork, status: &NetworkStatus) -> Value {
        let sandbox = self.variable("CNI_NETNS").unwrap_or_default().to_owned();
        let host = Interface { name: status.host_interface.clone(), ..Interface::default() };
        let pod_interface = Interface {
            name: pod.interface.clone(),
            mac: status.mac.clone(),
            sandbox,
            ..Interface::default()
        };
        let interfaces: Vec<_> =
            [host, pod_interface].into_iter().filter(|link| !link.name.is_empty()).collect();
        let ips = status.ips.iter().map(|ip| Address {
            address: *ip,
            gateway: status.gateway.filter(|gateway| gateway.is_ipv4() == ip.addr().is_ipv4()),
            interface: interfaces.len().checked_sub(1),
        });
        let ips = ips.collect();
        let mut result = json!(AddResult {
            cni_version: self.version().to_owned(),
            ips,
            interfaces,
            ..AddResult::default()
        });
        for (index, ip) in status.ips.iter().enumerate().filter(|_| self.version().starts_with("0.")) {
            result["ips"][index]["version"] = if ip.addr().is_ipv4() { "4" } else { "6" }.into();
        }
        result
    }
}

/// Looks up a JSON key case-insensitively, as Go does; containerd sends `HostPort`.
fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn port_mapping(port: &Value) -> Option<PortMapping> {
    let number = |name| u16::try_from(field(port, name)?.as_u64()?).ok().filter(|number| *number > 0);
    let text = |name| field(port, name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let protocol = text("protocol").unwrap_or("tcp");
    Some(PortMapping {
        protocol: PROTOCOLS.iter().find(|(_, name)| name.eq_ignore_ascii_case(protocol))?.0,
        container_port: number("containerPort")?,
        host_port: number("hostPort")?,
        host_ip: text("hostIP").map(str::parse).transpose().ok()?,
    })
}
