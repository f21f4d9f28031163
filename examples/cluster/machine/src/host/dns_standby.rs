//! Identifies the DNS standby among the host's processes.

pub(crate) const PROGRAM: &str = "cluster-dns-standby";
