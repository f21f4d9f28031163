//! Builds the `/etc/hosts` of pods.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{HostAlias, Pod};

use super::{
    config::{domain, hostname},
    spec::spec_of,
};

const STANDARD_ENTRIES: &str = "\
    # Kubernetes-managed hosts file.\n\
    127.0.0.1\tlocalhost\n\
    ::1\tlocalhost ip6-localhost ip6-loopback\n\
    fe00::0\tip6-localnet\n\
    fe00::0\tip6-mcastprefix\n\
    fe00::1\tip6-allnodes\n\
    fe00::2\tip6-allrouters\n";

/// Builds `/etc/hosts` for a pod with its own network namespace.
pub(crate) fn hosts_file(pod: &Pod, ips: &[IpAddr], cluster_domain: &str) -> String {
    let name = hostname(pod, cluster_domain);

    let mut text = String::from(STANDARD_ENTRIES);
    for ip in ips {
        match domain(pod, cluster_domain) {
            Some(domain) => {
                // With `setHostnameAsFQDN`, the hostname already ends with the domain.
                let short = name.trim_suffix(&format!(".{domain}"));
                text.push_str(&format!("{ip}\t{short}.{domain}\t{short}\n"));
            }
            None => text.push_str(&format!("{ip}\t{name}\n")),
        }
    }
    let spec = spec_of(pod);
    text + &format_host_aliases(spec.host_aliases.as_deref().unwrap_or_default())
}

/// Builds `/etc/hosts` for a `hostNetwork` pod from the node's own file content, `host`.
pub(crate) fn host_network_hosts_file(host: &str, host_aliases: &[HostAlias]) -> String {
    format!("# Kubernetes-managed hosts file (host network).\n{host}{}", format_host_aliases(host_aliases))
}

/// Formats the `/etc/hosts` lines for `hostAliases`.
fn format_host_aliases(aliases: &[HostAlias]) -> String {
    if aliases.is_empty() {
        return String::new();
    }

    let mut text = String::from("\n# Entries added by HostAliases.\n");
    for alias in aliases {
        let hostnames = alias.hostnames.as_deref().unwrap_or_default().join("\t");
        text.push_str(&format!("{}\t{hostnames}\n", alias.ip));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hosts_file_keeps_dots_in_pod_name() {
        let metadata = serde_json::json!({"name": "a.b", "namespace": "n"});
        let pod = serde_json::json!({"metadata": metadata, "spec": {"containers": [], "subdomain": "s"}});
        let text = hosts_file(&serde_json::from_value(pod).unwrap(), &[[10, 0, 0, 1].into()], "c");
        assert!(text.ends_with("10.0.0.1\ta.b.s.n.svc.c\ta.b\n"), "{text}");
    }

    #[test]
    fn hostname_override_gets_no_subdomain_in_hosts_file() {
        let spec = json!({"containers": [], "hostnameOverride": "chosen.example", "subdomain": "part"});
        let pod = serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap();
        let hosts = hosts_file(&pod, &[[10, 0, 0, 1].into()], "cluster.local");
        assert!(hosts.ends_with("10.0.0.1\tchosen.example\n"), "{hosts}");
    }
}
