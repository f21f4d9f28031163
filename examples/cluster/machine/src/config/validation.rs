//! The checks of single values, which flags, files, stored settings and the library share.
//!
//! Earlier releases accepted some of these values, so they are reported rather than fatal on a machine that has run.

use std::net::IpAddr;

use ipnet::IpNet;
use jiff::SignedDuration;

use super::{MachineConfig, ResolvedSettings, maintenance, node_name, store_quota};

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname=";
/// The limit of a label's value.
const MAX_NODE_NAME_LENGTH: usize = 63;

/// A setting with an invalid value.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("--{name}: {cause}")]
pub(crate) struct InvalidSetting {
    /// The name of the setting's flag.
    pub(crate) name: &'static str,
    /// The validation message, which is the error of each check in this module.
    pub(crate) cause: String,
}

impl InvalidSetting {
    pub(super) fn new(name: &'static str, cause: impl Into<String>) -> Self {
        Self { name, cause: cause.into() }
    }
}

impl MachineConfig {
    /// Checks all settings, the cluster-wide ones first.
    pub(crate) fn invalid_settings(&self) -> Vec<InvalidSetting> {
        [self.settings().invalid_settings(), self.invalid_local_settings()].concat()
    }

    /// Checks the settings that are not cluster-wide.
    pub(crate) fn invalid_local_settings(&self) -> Vec<InvalidSetting> {
        let mut invalid = Vec::new();

        if let Some(name) = &self.node.name
            && let Err(cause) = self.check_node_name(&name.to_lowercase())
        {
            invalid.push(InvalidSetting::new("node-name", cause));
        }
        if let Err(setting) = check_one_per_family("node-ip", self.node.ips.iter().copied()) {
            invalid.push(setting);
        }

        if let Some(cause) = self.maintenance.tls_san.iter().find_map(|name| parse_san(name).err()) {
            invalid.push(InvalidSetting::new("tls-san", cause));
        }
        if let Some(interval) = self.maintenance.backup_interval
            && let Err(cause) = check_backup_interval(interval)
        {
            invalid.push(InvalidSetting::new("backup-interval", cause));
        }
        if let Some(url) = &self.maintenance.target.backup_s3_url
            && let Err(cause) = maintenance::parse_s3_url(url)
        {
            invalid.push(InvalidSetting::new("backup-s3-url", cause));
        }

        if let Some(bytes) = self.roles.store_quota
            && let Err(cause) = store_quota::check(bytes)
        {
            invalid.push(InvalidSetting::new("store-quota", cause));
        }
        invalid
    }

    /// Checks that each list of CIDRs has at most one per IP family.
    pub(super) fn check_ip_families(&self) -> Result<(), InvalidSetting> {
        check_one_per_family("service-cidr", self.ranges.services.iter().map(IpNet::addr))?;
        check_one_per_family("cluster-cidr", self.ranges.pods.iter().map(IpNet::addr))
    }

    /// Checks that a node can register under this name, which is also its host name label.
    pub(crate) fn check_node_name(&self, name: &str) -> Result<(), String> {
        let has_own_label = self.roles.node_label.iter().any(|label| label.starts_with(HOSTNAME_LABEL));
        if is_lowercase_dns_name(name) && (name.len() <= MAX_NODE_NAME_LENGTH || has_own_label) {
            return Ok(());
        }

        let rule = format!("at most {MAX_NODE_NAME_LENGTH} lowercase letters, digits, - and dots");
        Err(format!("{name:?} is not a valid node name ({rule})"))
    }
}

impl ResolvedSettings {
    /// Checks the cluster-wide settings.
    pub(crate) fn invalid_settings(&self) -> Vec<InvalidSetting> {
        let mut invalid = Vec::new();

        if !self.ingress_class.iter().all(|name| is_lowercase_dns_name(name)) {
            invalid.push(InvalidSetting::new("ingress-class", "expected lowercase DNS names"));
        }
        if let Some(ip) = self.virtual_ip
            && (ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
        {
            invalid.push(InvalidSetting::new("virtual-ip", format!("{ip} is not an address of a LAN")));
        }
        if let Some(range) = self.load_balancer_range
            && let Err(cause) = check_ip_range(range)
        {
            invalid.push(InvalidSetting::new("load-balancer-range", cause));
        }

        invalid.extend(self.invalid_kubelet_settings());
        invalid
    }
}

/// Checks the first and the last address of `--load-balancer-range`.
pub fn check_ip_range(range: (IpAddr, IpAddr)) -> Result<(), String> {
    let (first, last) = range;
    if first > last || first.is_ipv4() != last.is_ipv4() {
        return Err("expected a first and a last address of one IP family, in that order".to_owned());
    }
    Ok(())
}

/// Checks `--backup-interval`.
pub fn check_backup_interval(interval: SignedDuration) -> Result<(), String> {
    if !interval.is_zero() && interval.as_secs() <= 0 {
        return Err("expected a duration such as 30m or 12h, or 0s".to_owned());
    }
    Ok(())
}

/// Parses a name of `--tls-san`, and returns it in lowercase.
pub fn parse_san(text: &str) -> Result<String, String> {
    let name = text.trim().trim_start_matches("*.");
    if name.parse::<IpAddr>().is_err() && rustls::pki_types::DnsName::try_from(name).is_err() {
        return Err("expected a DNS name or an IP address, without a scheme or port".to_owned());
    }
    Ok(text.trim().to_lowercase())
}

fn check_one_per_family(
    setting: &'static str,
    addresses: impl Iterator<Item = IpAddr>,
) -> Result<(), InvalidSetting> {
    let (ipv4, ipv6): (Vec<_>, Vec<_>) = addresses.partition(IpAddr::is_ipv4);
    if ipv4.len() > 1 || ipv6.len() > 1 {
        return Err(InvalidSetting::new(setting, "expected one of each IP family"));
    }
    Ok(())
}

fn is_lowercase_dns_name(name: &str) -> bool {
    node_name::parse(name).is_ok_and(|parsed| parsed == name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn validation_names_each_invalid_cluster_setting() {
        assert_eq!(ResolvedSettings::default().invalid_settings(), []);

        for (name, value) in [
            ("eviction-hard", json!({"memory.available": "500MB"})),
            ("eviction-hard", json!({"memory.avail": "500Mi"})),
            ("image-gc-high-threshold", json!(200)),
            ("image-gc-high-threshold", json!(0)),
            ("shutdown-grace-period", json!("-5s")),
            ("system-reserved", json!({"memory": "2GB"})),
            ("system-reserved", json!({"memory": "-1Gi"})),
            ("system-reserved", json!({"ram": "2Gi"})),
            ("load-balancer-range", json!(["192.0.2.9", "192.0.2.1"])),
            ("virtual-ip", json!("127.0.0.1")),
            ("ingress-class", json!(["My Class"])),
        ] {
            let mut config = MachineConfig::new("/data");
            config.cluster = serde_json::from_value(json!({name: value})).unwrap();

            let error = config.validate().err().map(|error| error.to_string()).unwrap_or_default();
            assert!(error.starts_with(&format!("--{name}: ")), "{name} {value}: {error}");
        }
    }

    #[test]
    fn validation_names_each_invalid_local_setting() {
        type Change = fn(&mut MachineConfig);
        let cases: [(&str, Change); 4] = [
            ("node-name", |config| config.node.name = Some("a".repeat(64))),
            ("tls-san", |config| config.maintenance.tls_san = vec!["https://a".into()]),
            ("backup-interval", |config| config.maintenance.backup_interval = Some(SignedDuration::MIN)),
            ("store-quota", |config| config.roles.store_quota = Some(1)),
        ];

        for (name, change) in cases {
            let invalid = MachineConfig::example(change).invalid_settings();
            assert_eq!(Vec::from_iter(invalid.iter().map(|setting| setting.name)), [name]);
        }
    }

    #[test]
    fn validation_refuses_two_addresses_of_one_family() {
        let cidrs = ["10.1.0.0/16", "10.2.0.0/16"].map(|cidr| cidr.parse::<IpNet>().unwrap());
        let pods = MachineConfig::example(|config| config.ranges.pods = cidrs.into());
        let ips = MachineConfig::example(|config| config.node.ips = cidrs.map(|cidr| cidr.addr()).into());

        for (config, name) in [(pods, "cluster-cidr"), (ips, "node-ip")] {
            assert_eq!(
                config.validate().unwrap_err().to_string(),
                format!("--{name}: expected one of each IP family")
            );
        }
    }

    #[test]
    fn node_name_must_be_dns_subdomain_and_label_value() {
        let check = |name: &str| MachineConfig::new("/data").check_node_name(name);
        for good in ["two", "2", "two.example.org", "ip-192-0-2-1"] {
            check(good).unwrap();
        }
        for wrong in ["", "Two", "my_node", "-two", "two-", "a..b", &"a".repeat(64)] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
