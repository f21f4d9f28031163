//! Hides the values of settings that are not known to be public. Does no I/O.

use kube_cluster_redact::{REDACTED, Redactor};

/// The settings whose values are shown. A setting that is added later is hidden until it is listed here.
const PUBLIC_SETTINGS: &str = "addons-dir advertise-address authorization-mode backup-dir backup-interval \
    backup-retention cgroup-driver cluster-cidr cluster-domain cni config data-dir disable emulated-version eviction-hard \
    cni-chaining dns-pods \
    feature-gates gateway-api image-gc-high-threshold image-gc-low-threshold ingress-class ingress-http-port \
    ingress-https-port kubeconfig kubelet-port local-storage-path load-balancer-on-nodes metrics-bind-address \
    load-balancer-cidr load-balancer-range log-format log-level maintenance-metrics-address no-firewall-rules node-ip \
    node-name pod-network private-registry runtime secure-port service-cidr shutdown-grace-period static-pods \
    node-external-ip node-tunnel store-quota tls-san virtual-ip";

/// Returns a setting's value if it is public. Of a component's arguments, only the names are.
pub(super) fn setting(redactor: &mut Redactor, key: &str, value: &str) -> String {
    if PUBLIC_SETTINGS.split_whitespace().any(|public| public == key) {
        return value.to_owned();
    }

    redactor.learn_from(&format!("{key}={value}"));
    redactor.learn_from(value);

    let names = value.split(' ').filter_map(|word| word.split_once('=')).map(|(name, _)| name);
    let names = names.filter(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'));
    match key.ends_with("-arg") {
        true => format!("{} with values {REDACTED}", Vec::from_iter(names).join(" ")),
        false => REDACTED.to_owned(),
    }
}

/// Returns the arguments of a command line, with only the values of public settings.
pub(super) fn command_line(redactor: &mut Redactor, words: &[String]) -> String {
    let mut flag = "";
    let mut shown = Vec::new();

    for word in words.iter().skip(1) {
        let is_value = flag.ends_with("-arg");
        let (name, value) = match word.strip_prefix("--").filter(|_| !is_value) {
            Some(rest) => rest.split_once('=').map_or((rest, None), |(name, value)| (name, Some(value))),
            None if word == "join" && shown.is_empty() => ("join", None),
            None => ("", Some(word.as_str())),
        };

        if !name.is_empty() {
            flag = name;
            shown.push(word.split('=').next().unwrap_or_default().to_owned());
        }
        if let Some(value) = value {
            shown.push(setting(redactor, std::mem::take(&mut flag), value));
        }
    }

    shown.join(" ")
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
