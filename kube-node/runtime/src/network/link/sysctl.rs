//! The host's kernel parameters.

use std::path::Path;
use std::{fs, io};

use kube_node_seam::{Error, Result};

use super::Host;
use crate::network::family::Family;
use crate::network::netlink::within;

/// Linux forgets a half-closed connection after a minute, and with it its NAT. kube-proxy gives it an hour.
const CLOSE_WAIT: &str = "net/netfilter/nf_conntrack_tcp_timeout_close_wait";
const KERNELS_CLOSE_WAIT: &str = "60";

fn forwarding(family: Family) -> &'static str {
    if family == Family::V4 { "net/ipv4/ip_forward" } else { "net/ipv6/conf/all/forwarding" }
}

impl Host {
    /// Works on the file of a kernel parameter, by its path below `/proc/sys`, which shows the namespace of the thread.
    fn with_sysctl<T: Send>(&self, path: &str, act: impl FnOnce(&Path) -> io::Result<T> + Send) -> Result<T> {
        let act = || act(&Path::new("/proc/sys").join(path));
        let done = match &self.netns {
            Some(netns) => within(netns, act),
            None => act(),
        };
        done.map_err(Error::io(format!("sysctl {path}")))
    }

    /// Writes only what differs: writing `ip_forward` resets other parameters.
    pub(super) fn ensure_sysctl(&self, path: &str, value: &str) -> Result<()> {
        self.with_sysctl(path, |file| match fs::read_to_string(file)?.trim() == value {
            true => Ok(()),
            false => fs::write(file, value),
        })
    }

    /// Whether packets of others are passed on.
    pub(in crate::network) fn forwards(&self, family: Family) -> Result<bool> {
        self.with_sysctl(forwarding(family), |file| Ok(fs::read_to_string(file)?.trim() != "0"))
    }

    pub(super) fn start_forwarding(&self, family: Family) -> Result<()> {
        if self.forwards(family)? {
            return Ok(());
        }
        if family == Family::V6 {
            // With 1, forwarding would cost the host the default route that its router advertises.
            self.set_accept_ra(&self.accepting_ra()?, "2")?;
        }
        self.ensure_sysctl(forwarding(family), "1")
    }

    pub(in crate::network) fn stop_forwarding(&self, family: Family) -> Result<()> {
        self.ensure_sysctl(forwarding(family), "0")
    }

    /// Whether conntrack's CLOSE_WAIT timeout is the kernel's default. Another one is the administrator's choice.
    pub(in crate::network) fn has_short_close_wait(&self) -> bool {
        self.with_sysctl(CLOSE_WAIT, |file| fs::read_to_string(file))
            .is_ok_and(|now| now.trim() == KERNELS_CLOSE_WAIT)
    }

    pub(in crate::network) fn lengthen_close_wait(&self) -> Result<()> {
        self.ensure_sysctl(CLOSE_WAIT, "3600")
    }

    pub(in crate::network) fn shorten_close_wait(&self) -> Result<()> {
        self.ensure_sysctl(CLOSE_WAIT, KERNELS_CLOSE_WAIT)
    }

    /// The interfaces that accept router advertisements only while IPv6 forwarding is off.
    pub(in crate::network) fn accepting_ra(&self) -> Result<Vec<String>> {
        self.with_sysctl("net/ipv6/conf", |dir| {
            let names = fs::read_dir(dir)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
            let accepts =
                |name: &String| fs::read(dir.join(name).join("accept_ra")).is_ok_and(|value| value == b"1\n");
            Ok(names
                .filter(|name| !["all", "default", "lo"].contains(&name.as_str()))
                .filter(accepts)
                .collect())
        })
    }

    /// Sets `accept_ra` of those interfaces that still exist.
    pub(in crate::network) fn set_accept_ra(&self, interfaces: &[String], value: &str) -> Result<()> {
        for name in interfaces {
            self.with_sysctl(&format!("net/ipv6/conf/{name}/accept_ra"), |file| {
                match fs::write(file, value) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    written => written,
                }
            })?;
        }
        Ok(())
    }
}
