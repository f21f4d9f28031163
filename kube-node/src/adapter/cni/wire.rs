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
    /// Returns an environment variable. An empty one counts as unset.
    pub(super) fn variable(&self, name: &str) -> Result<&str, CniError> {
        match self.env.get(name) {
            Some(value) if !value.is_empty() => Ok(value),
            _ => Err(CniError::new(code::ENVIRONMENT, format!("{name} is not set"))),
        }
    }

    /// Returns the configuration's `cniVersion`, or an empty string if it has none.
    pub(super) fn version(&self) -> &str {
        self.config["cniVersion"].as_str().unwrap_or_default()
    }

    /// Returns the sandbox that the request refers to, without labels and annotations.
    pub(super) fn pod(&self) -> Result<PodNetwork, CniError> {
        Ok(PodNetwork {
            pod: PodRef {
                namespace: self.arg("K8S_POD_NAMESPACE"),
                name: self.arg("K8S_POD_NAME"),
                uid: self.arg("K8S_POD_UID"),
            },
            sandbox: SandboxId(self.variable("CNI_CONTAINERID")?.to_owned()),
            netns: self.variable("CNI_NETNS").unwrap_or_default().into(),
            interface: self.variable("CNI_IFNAME")?.to_owned(),
            port_mappings: self.port_mappings()?,
            bandwidth: self.bandwidth(),
            ..PodNetwork::default()
        })
    }

    /// Returns one of the `KEY=value` pairs in `CNI_ARGS`, or an empty string if it is missing.
    fn arg(&self, name: &str) -> String {
        let args = self.variable("CNI_ARGS").unwrap_or_default();
        args.split(';')
            .filter_map(|arg| arg.split_once('='))
            .find(|(key, _)| *key == name)
            .map_or_default(|(_, value)| value.to_owned())
    }

    fn port_mappings(&self) -> Result<Vec<PortMapping>, CniError> {
        let mut mappings = Vec::new();
        for port in elements(&self.config["runtimeConfig"]["portMappings"]) {
            let Some(mapping) = port_mapping(port) else {
                return Err(CniError::new(code::CONFIGURATION, format!("invalid port mapping {port}")));
            };
            mappings.push(mapping);
        }
        Ok(mappings)
    }

    fn bandwidth(&self) -> Bandwidth {
        let limits = &self.config["runtimeConfig"]["bandwidth"];
        Bandwidth {
            ingress: positive_field(limits, "ingressRate"),
            egress: positive_field(limits, "egressRate"),
        }
    }

    /// Returns the sandboxes that a `GC` must keep. A missing list is an error, so that nothing is collected.
    pub(super) fn valid_sandboxes(&self) -> Result<Vec<SandboxId>, CniError> {
        let config = &self.config;
        let list = config.get("cni.dev/valid-attachments").or_else(|| config.get("cni.dev/attachments"));
        let Some(list) = list else {
            return Err(CniError::new(code::CONFIGURATION, "cni.dev/valid-attachments is missing"));
        };

        let ids = elements(list).iter().filter_map(|attachment| attachment["containerID"].as_str());
        Ok(ids.map(|id| SandboxId(id.to_owned())).collect())
    }

    /// Builds the result of an `ADD`, in the request's CNI version.
    pub(super) fn add_result(&self, pod: &PodNetwork, status: &NetworkStatus) -> Value {
        let host_end = Interface { name: status.host_interface.clone(), ..Interface::default() };
        let pod_end = Interface {
            name: pod.interface.clone(),
            mac: status.mac.clone(),
            sandbox: self.variable("CNI_NETNS").unwrap_or_default().to_owned(),
            ..Interface::default()
        };
        let interfaces: Vec<_> =
            [host_end, pod_end].into_iter().filter(|link| !link.name.is_empty()).collect();

        let pod_end_index = interfaces.len().checked_sub(1);
        let ips = status.ips.iter().map(|ip| Address {
            address: *ip,
            gateway: status.gateway.filter(|gateway| gateway.is_ipv4() == ip.addr().is_ipv4()),
            interface: pod_end_index,
        });
        let mut result = json!(AddResult {
            cni_version: self.version().to_owned(),
            ips: ips.collect(),
            interfaces,
            ..AddResult::default()
        });

        // Before CNI 1.0.0, each address also states its IP version.
        if self.version().starts_with("0.") {
            for (index, ip) in status.ips.iter().enumerate() {
                let version = if ip.addr().is_ipv4() { "4" } else { "6" };
                result["ips"][index]["version"] = version.into();
            }
        }
        result
    }
}

/// Parses one entry of the `portMappings` capability. Returns `None` if it is invalid.
fn port_mapping(port: &Value) -> Option<PortMapping> {
    let protocol_name = text_field(port, "protocol").unwrap_or("tcp");
    let (protocol, _) = PROTOCOLS.iter().find(|(_, name)| name.eq_ignore_ascii_case(protocol_name))?;
    let host_ip = match text_field(port, "hostIP") {
        Some(text) => Some(text.parse().ok()?),
        None => None,
    };

    Some(PortMapping {
        protocol: *protocol,
        container_port: positive_field(port, "containerPort")?.try_into().ok()?,
        host_port: positive_field(port, "hostPort")?.try_into().ok()?,
        host_ip,
    })
}

/// Returns the elements of a JSON array. Any other value has none.
fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or_default(Vec::as_slice)
}

/// Looks up a JSON key case-insensitively, as Go does; containerd sends `HostPort`.
fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn positive_field(object: &Value, name: &str) -> Option<u64> {
    field(object, name)?.as_u64().filter(|number| *number > 0)
}

/// Returns a string field. An empty one counts as unset.
fn text_field<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    field(object, name)?.as_str().filter(|text| !text.is_empty())
}
