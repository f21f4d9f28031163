//! Reads and sets the host's network sysctls.

use std::path::Path;
use std::{fs, io};

use kube_node_seam::{Error, Result};

use super::HostNetns;
use crate::network::family::IpFamily;
use crate::network::netlink::run_in_netns;

/// The conntrack CLOSE_WAIT timeout. By default Linux drops a half-closed connection and its NAT mapping
/// after a minute; kube-proxy raises this to an hour.
const CLOSE_WAIT_SYSCTL: &str = "net/netfilter/nf_conntrack_tcp_timeout_close_wait";
const DEFAULT_CLOSE_WAIT: &str = "60";
const RAISED_CLOSE_WAIT: &str = "3600";

/// The values of `accept_ra` with which an interface accepts IPv6 router advertisements.
#[derive(Clone, Copy, Debug)]
pub(in crate::network) enum AcceptRa {
    UnlessForwarding,
    Always,
}

impl AcceptRa {
    fn value(self) -> &'static str {
        match self {
            Self::UnlessForwarding => "1",
            Self::Always => "2",
        }
    }
}

fn forwarding_sysctl(family: IpFamily) -> &'static str {
    if family == IpFamily::V4 { "net/ipv4/ip_forward" } else { "net/ipv6/conf/all/forwarding" }
}

impl HostNetns {
    /// Runs `action` on a sysctl file under `/proc/sys`, which reflects the calling thread's network namespace.
    fn with_sysctl<T: Send>(
        &self,
        path: &str,
        action: impl FnOnce(&Path) -> io::Result<T> + Send,
    ) -> Result<T> {
        let action = || action(&Path::new("/proc/sys").join(path));
        let done = match &self.netns {
            Some(netns) => run_in_netns(netns, action),
            None => action(),
        };
        done.map_err(Error::io(format!("sysctl {path}")))
    }

    /// Sets a sysctl only if its value differs, because writing `ip_forward` resets other sysctls.
    pub(super) fn ensure_sysctl(&self, path: &str, value: &str) -> Result<()> {
        self.with_sysctl(path, |file| {
            if fs::read_to_string(file)?.trim() != value {
                fs::write(file, value)?;
            }
            Ok(())
        })
    }

    /// Returns whether IP forwarding is enabled.
    pub(in crate::network) fn is_forwarding_enabled(&self, family: IpFamily) -> Result<bool> {
        self.with_sysctl(forwarding_sysctl(family), |file| Ok(fs::read_to_string(file)?.trim() != "0"))
    }

    pub(super) fn enable_forwarding(&self, family: IpFamily) -> Result<()> {
        if self.is_forwarding_enabled(family)? {
            return Ok(());
        }
        if family == IpFamily::V6 {
            // With `accept_ra=1`, enabling forwarding would make the host lose the default route from router
            // advertisements.
            self.set_accept_ra(&self.interfaces_accepting_ra()?, AcceptRa::Always)?;
        }
        self.ensure_sysctl(forwarding_sysctl(family), "1")
    }

    pub(in crate::network) fn disable_forwarding(&self, family: IpFamily) -> Result<()> {
        self.ensure_sysctl(forwarding_sysctl(family), "0")
    }

    /// Returns whether the conntrack CLOSE_WAIT timeout is the kernel default. Any other value is assumed to
    /// be the administrator's choice.
    pub(in crate::network) fn has_default_close_wait(&self) -> bool {
        self.with_sysctl(CLOSE_WAIT_SYSCTL, |file| fs::read_to_string(file))
            .is_ok_and(|now| now.trim() == DEFAULT_CLOSE_WAIT)
    }

    pub(in crate::network) fn raise_close_wait(&self) -> Result<()> {
        self.ensure_sysctl(CLOSE_WAIT_SYSCTL, RAISED_CLOSE_WAIT)
    }

    pub(in crate::network) fn reset_close_wait(&self) -> Result<()> {
        self.ensure_sysctl(CLOSE_WAIT_SYSCTL, DEFAULT_CLOSE_WAIT)
    }

    /// Returns the interfaces with `accept_ra=1`, which accept router advertisements only while IPv6
    /// forwarding is off.
    pub(in crate::network) fn interfaces_accepting_ra(&self) -> Result<Vec<String>> {
        self.with_sysctl("net/ipv6/conf", |dir| {
            let mut accepting = Vec::new();
            for name in fs::read_dir(dir)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok()) {
                // An interface may be gone by the time its file is read.
                if !matches!(name.as_str(), "all" | "default" | "lo")
                    && fs::read(dir.join(&name).join("accept_ra")).is_ok_and(|value| value == b"1\n")
                {
                    accepting.push(name);
                }
            }
            Ok(accepting)
        })
    }

    /// Sets `accept_ra` on the given interfaces, skipping those that no longer exist.
    pub(in crate::network) fn set_accept_ra(&self, interfaces: &[String], accept: AcceptRa) -> Result<()> {
        for name in interfaces {
            self.with_sysctl(&format!("net/ipv6/conf/{name}/accept_ra"), |file| {
                match fs::write(file, accept.value()) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    written => written,
                }
            })?;
        }
        Ok(())
    }
}
