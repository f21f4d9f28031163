//! Generates rules laid out like those of kube-proxy's nftables mode: one chain per Service port and one per
//! endpoint.

use std::fmt::Write;
use std::process::Command;
use std::time::Duration;

use tempfile::NamedTempFile;
use tokio::time::Instant;

use super::netns::NetNamespace;
use super::objects::{POD_CIDR, endpoint_ip, service_ip};
use crate::Failure;

/// A script for `nft -f`.
pub(super) struct NftScript(NamedTempFile);

/// Whether the `nft` binary is installed.
pub(super) fn has_nft() -> bool {
    Command::new("nft").arg("--version").output().is_ok()
}

const BASE: &str = "\
add table ip kube-proxy
delete table ip kube-proxy
add table ip kube-proxy
add chain ip kube-proxy mark-for-masquerade
add rule ip kube-proxy mark-for-masquerade mark set mark or 0x4000
add map ip kube-proxy service-ips { type ipv4_addr . inet_proto . inet_service : verdict ; }
add chain ip kube-proxy services
add rule ip kube-proxy services ip daddr . meta l4proto . th dport vmap @service-ips
add chain ip kube-proxy nat-prerouting { type nat hook prerouting priority -100 ; }
add rule ip kube-proxy nat-prerouting jump services
add chain ip kube-proxy nat-output { type nat hook output priority -100 ; }
add rule ip kube-proxy nat-output jump services
add chain ip kube-proxy nat-postrouting { type nat hook postrouting priority 100 ; }
add rule ip kube-proxy nat-postrouting mark and 0x4000 != 0 masquerade fully-random
";

fn service_chain(n: usize) -> String {
    format!("service-{n:08}-default/s{n}/udp/")
}

fn endpoint_chain(n: usize, endpoint: usize) -> String {
    format!("endpoint-{endpoint:08}-default/s{n}/udp/__{}/8080", endpoint_ip(endpoint))
}

fn write_endpoint(out: &mut String, n: usize, endpoint: usize) -> std::fmt::Result {
    let chain = endpoint_chain(n, endpoint);
    let ip = endpoint_ip(endpoint);
    writeln!(out, "add chain ip kube-proxy {chain}")?;
    writeln!(out, "add rule ip kube-proxy {chain} ip saddr {ip} jump mark-for-masquerade")?;
    writeln!(out, "add rule ip kube-proxy {chain} meta l4proto udp dnat to {ip}:8080")
}

fn write_service(out: &mut String, n: usize, endpoints: [usize; 3]) -> std::fmt::Result {
    let chain = service_chain(n);
    let ip = service_ip(n);
    writeln!(
        out,
        "add rule ip kube-proxy {chain} ip daddr {ip} udp dport 80 ip saddr != {POD_CIDR} jump mark-for-masquerade"
    )?;
    let [a, b, c] = endpoints.map(|endpoint| endpoint_chain(n, endpoint));
    writeln!(
        out,
        "add rule ip kube-proxy {chain} numgen random mod 3 vmap {{ 0 : goto {a} , 1 : goto {b} , 2 : goto {c} }}"
    )
}

impl NftScript {
    /// Returns a script that replaces all rules with those for `services` Services.
    pub(super) fn full_sync(services: usize) -> Result<Self, Failure> {
        let mut out = BASE.to_owned();
        for n in 0..services {
            let endpoints = [3 * n, 3 * n + 1, 3 * n + 2];
            writeln!(out, "add chain ip kube-proxy {}", service_chain(n))?;
            endpoints.iter().try_for_each(|endpoint| write_endpoint(&mut out, n, *endpoint))?;
            write_service(&mut out, n, endpoints)?;
            let ip = service_ip(n);
            let chain = service_chain(n);
            writeln!(out, "add element ip kube-proxy service-ips {{ {ip} . udp . 80 : goto {chain} }}")?;
        }
        Self::new(&out)
    }

    /// Returns a script that replaces the third endpoint of Service `n`.
    pub(super) fn partial_sync(n: usize, endpoints: [usize; 3]) -> Result<Self, Failure> {
        let mut out = String::new();
        write_endpoint(&mut out, n, endpoints[2])?;
        writeln!(out, "flush chain ip kube-proxy {}", service_chain(n))?;
        write_service(&mut out, n, endpoints)?;
        Self::new(&out)
    }

    fn new(text: &str) -> Result<Self, Failure> {
        let file = NamedTempFile::new()?;
        std::fs::write(&file, text)?;
        Ok(Self(file))
    }

    /// Loads the script in a network namespace and returns how long that took.
    pub(super) fn load(&self, netns: &NetNamespace) -> Result<Duration, Failure> {
        let path = self.0.path().to_owned();
        let (output, took) = netns.run(move || {
            let started = Instant::now();
            (Command::new("nft").arg("-f").arg(path).output(), started.elapsed())
        })?;
        let output = output?;
        if !output.status.success() {
            return Err(format!("nft: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        Ok(took)
    }
}
