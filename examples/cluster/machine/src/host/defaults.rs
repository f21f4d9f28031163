//! The values of a configuration whose defaults come from the host.

use std::net::{IpAddr, SocketAddr};

use kube_cluster_programs::host;

use super::local_node::LocalNode;
use crate::config::{MachineConfig, RuntimeChoice, RuntimeKind};

impl MachineConfig {
    /// Returns the node name. Until startup has resolved the name, the default is the host name.
    pub fn node_name(&self) -> String {
        self.node.name.clone().unwrap_or_else(host::host_name)
    }

    /// Returns the runtime that is to run the containers. It is the embedded one for the default, for
    /// [`RuntimeChoice::Auto`] and for [`RuntimeChoice::Rootless`].
    /// A [custom runtime](crate::CustomBackends::runtime) takes its place.
    pub fn runtime(&self) -> RuntimeChoice {
        self.node.concrete_runtime().cloned().unwrap_or(RuntimeChoice::Embedded)
    }

    /// A custom runtime counts as real until it has been opened.
    pub(crate) fn runtime_kind(&self) -> RuntimeKind {
        match &self.backends.opened_runtime {
            Some(opened) if opened.is_simulated => RuntimeKind::Fake,
            _ if self.backends.has_runtime() => RuntimeKind::Custom,
            _ => self.runtime().into(),
        }
    }

    /// Returns the node's primary IP address.
    pub fn node_ip(&self) -> IpAddr {
        if let Some(configured) = self.node.ips.first() {
            return *configured;
        }
        if self.cidrs().services.addr().is_ipv6()
            && let Some(ipv6) = host::node_ipv6()
        {
            return ipv6;
        }
        host::node_ip()
    }

    /// Returns the node's IP addresses, primary first. A dual-stack node has two, if the machine has an
    /// address of each family.
    pub fn node_ips(&self) -> Vec<IpAddr> {
        LocalNode::detect(self).ips()
    }

    /// Returns the IP address at which other machines reach the API server.
    pub fn advertise_address(&self) -> IpAddr {
        self.control_plane.fixed_address().unwrap_or_else(|| self.node_ip())
    }

    /// Returns the API server URL for other machines.
    pub fn server(&self) -> String {
        format!("https://{}", SocketAddr::new(self.advertise_address(), self.control_plane.secure_port()))
    }

    /// Returns the API server URL for generated kubeconfigs. The default is loopback, which stays valid when
    /// the machine's address changes.
    pub fn kubeconfigs_server(&self) -> String {
        let address = self.control_plane.fixed_address().unwrap_or(IpAddr::from([127, 0, 0, 1]));
        format!("https://{}", SocketAddr::new(address, self.control_plane.secure_port()))
    }
}
