//! Hides the values of settings that are not known to be public. Does no I/O.

use kube_cluster_redact::{REDACTED, Redactor};

/// The settings whose values are shown. A setting that is added later is hidden until it is listed here.
const PUBLIC_SETTINGS: &[&str] = &[
    "addons-dir",
    "advertise-address",
    "authorization-mode",
    "backup-dir",
    "backup-interval",
    "backup-retention",
    "cgroup-driver",
    "cluster-cidr",
    "cluster-domain",
    "cni",
    "cni-chaining",
    "config",
    "data-dir",
    "disable",
    "dns-pods",
    "emulated-version",
    "eviction-hard",
    "feature-gates",
    "gateway-api",
    "image-gc-high-threshold",
    "image-gc-low-threshold",
    "ingress-class",
    "ingress-http-port",
    "ingress-https-port",
    "kubeconfig",
    "kubelet-port",
    "load-balancer-cidr",
    "load-balancer-on-nodes",
    "load-balancer-range",
    "local-storage-path",
    "log-format",
    "log-level",
    "maintenance-metrics-address",
    "metrics-bind-address",
    "no-firewall-rules",
    "node-external-ip",
    "node-ip",
    "node-name",
    "node-tunnel",
    "pod-network",
    "private-registry",
    "runtime",
    "secure-port",
    "service-cidr",
    "shutdown-grace-period",
    "static-pods",
    "store-quota",
    "tls-san",
    "virtual-ip",
];

/// Returns a setting's value if it is public. Of a component's arguments, only the names are.
pub(super) fn setting(redactor: &mut Redactor, key: &str, value: &str) -> String {
    if PUBLIC_SETTINGS.contains(&key) {
        return value.to_owned();
    }

    // A secret in the value may also appear in the logs.
    redactor.learn_from(&format!("{key}={value}"));
    redactor.learn_from(value);
    if !takes_component_argument(key) {
        return REDACTED.to_owned();
    }

    // A value may contain spaces and `=` itself, so only words that look like a flag's name are shown.
    let names: Vec<_> = value
        .split(' ')
        .filter_map(|word| word.split_once('='))
        .map(|(name, _)| name)
        .filter(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'))
        .collect();
    format!("{} with values {REDACTED}", names.join(" "))
}

/// Whether a flag, such as `kubelet-arg`, passes its value on to a component.
fn takes_component_argument(flag: &str) -> bool {
    flag.ends_with("-arg")
}

/// Returns the arguments of a command line, with only the values of public settings.
pub(super) fn command_line(redactor: &mut Redactor, words: &[String]) -> String {
    // The flag or subcommand to which the next value belongs.
    let mut flag: Option<&str> = None;
    let mut shown = Vec::new();

    for word in words.iter().skip(1) {
        // A component's argument may start with `--` too, and is still a value.
        if !flag.is_some_and(takes_component_argument)
            && let Some(option) = word.strip_prefix("--")
        {
            let (name, value) = match option.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (option, None),
            };
            if !name.is_empty() {
                flag = Some(name);
                shown.push(format!("--{name}"));
            }
            if let Some(value) = value {
                shown.push(argument(redactor, flag, value));
                flag = None;
            }
        } else if word == "join" && shown.is_empty() {
            flag = Some("join");
            shown.push(word.clone());
        } else {
            shown.push(argument(redactor, flag, word));
            flag = None;
        }
    }

    shown.join(" ")
}

/// Returns a value of the command line if it is public. One without a flag never is.
fn argument(redactor: &mut Redactor, flag: Option<&str>, value: &str) -> String {
    if let Some(flag) = flag {
        return setting(redactor, flag, value);
    }

    redactor.learn_from(value);
    REDACTED.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_shows_only_public_values() {
        let line = "cluster join hidden --token=hidden --new hidden --node-name one --kubelet-arg --v=hidden --no-demo";
        let shown =
            command_line(&mut Redactor::default(), &Vec::from_iter(line.split(' ').map(String::from)));
        assert!(!shown.contains("hidden") && shown.contains("--node-name one --kubelet-arg --v "), "{shown}");
    }
}
