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

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("--{name}: {cause}")]
pub(crate) struct InvalidSetting {
    pub(crate) name: &'static str,
    pub(crate) cause: String,
}

type Check = (&'static str, Result<(), String>);

fn failures(checks: impl IntoIterator<Item = Check>) -> Vec<InvalidSetting> {
    let failure = |(name, result): Check| Some(InvalidSetting { name, cause: result.err()? });
    checks.into_iter().filter_map(failure).collect()
}

fn require(condition: bool, cause: &str) -> Result<(), String> {
    condition.ok_or_else(|| cause.to_owned())
}

impl MachineConfig {
    pub(crate) fn invalid_settings(&self) -> Vec<InvalidSetting> {
        [self.settings().invalid_settings(), self.invalid_local_settings()].concat()
    }

    /// Checks the settings that are not cluster-wide.
    pub(crate) fn invalid_local_settings(&self) -> Vec<InvalidSetting> {
        let maintenance = &self.maintenance;
        let name = self.node.name.as_deref().map(str::to_lowercase);

        let sans = maintenance.tls_san.iter().try_for_each(|name| parse_san(name).map(drop));
        let s3_url = maintenance.target.backup_s3_url.as_deref().map(maintenance::parse_s3_url);

        failures([
            ("node-name", name.map_or(Ok(()), |name| self.check_node_name(&name))),
            ("node-ip", check_one_per_family(self.node.ips.iter().copied())),
            ("tls-san", sans),
            ("backup-interval", maintenance.backup_interval.map_or(Ok(()), check_backup_interval)),
            ("backup-s3-url", s3_url.transpose().map(drop).map_err(Into::into)),
            ("store-quota", self.roles.store_quota.map_or(Ok(()), store_quota::check)),
        ])
    }

    /// Checks that each list of CIDRs has at most one per IP family.
    pub(super) fn check_ip_families(&self) -> Result<(), InvalidSetting> {
        for (name, cidrs) in [("service-cidr", &self.ranges.services), ("cluster-cidr", &self.ranges.pods)] {
            let checked = check_one_per_family(cidrs.iter().map(IpNet::addr));
            checked.map_err(|cause| InvalidSetting { name, cause })?;
        }
        Ok(())
    }

    /// Checks that a node can register under this name, which is also its host name label.
    pub(crate) fn check_node_name(&self, name: &str) -> Result<(), String> {
        let has_own_label = self.roles.node_label.iter().any(|label| label.starts_with(HOSTNAME_LABEL));
        let is_valid = node_name::parse(name).is_ok_and(|parsed| parsed == name)
            && (name.len() <= MAX_NODE_NAME_LENGTH || has_own_label);

        let rule = format!("at most {MAX_NODE_NAME_LENGTH} lowercase letters, digits, - and dots");
        require(is_valid, &format!("{name:?} is not a valid node name ({rule})"))
    }
}

impl ResolvedSettings {
    pub(crate) fn invalid_settings(&self) -> Vec<InvalidSetting> {
        let is_class = |name: &String| node_name::parse(name).is_ok_and(|parsed| parsed == *name);
        let own = [
            (
                "ingress-class",
                require(self.ingress_class.iter().all(is_class), "expected lowercase DNS names"),
            ),
            ("virtual-ip", self.virtual_ip.map_or(Ok(()), check_lan_address)),
            ("load-balancer-range", self.load_balancer_range.map_or(Ok(()), check_ip_range)),
        ];
        failures(own.into_iter().chain(self.kubelet_checks()))
    }
}

fn check_one_per_family(addresses: impl Iterator<Item = IpAddr>) -> Result<(), String> {
    let (ipv4, ipv6): (Vec<_>, Vec<_>) = addresses.partition(IpAddr::is_ipv4);
    require(ipv4.len() <= 1 && ipv6.len() <= 1, "expected one of each IP family")
}

fn check_lan_address(ip: IpAddr) -> Result<(), String> {
    let is_special = ip.is_unspecified() || ip.is_loopback() || ip.is_multicast();
    require(!is_special, &format!("{ip} is not an address of a LAN"))
}

/// Checks the first and the last address of `--load-balancer-range`.
pub fn check_ip_range((first, last): (IpAddr, IpAddr)) -> Result<(), String> {
    let is_ordered = first <= last && first.is_ipv4() == last.is_ipv4();
    require(is_ordered, "expected a first and a last address of one IP family, in that order")
}

/// Checks `--backup-interval`.
pub fn check_backup_interval(interval: SignedDuration) -> Result<(), String> {
    require(interval.is_zero() || interval.as_secs() > 0, "expected a duration such as 30m or 12h, or 0s")
}

/// Parses a name of `--tls-san`, and returns it in lowercase.
pub fn parse_san(text: &str) -> Result<String, String> {
    let name = text.trim().trim_start_matches("*.");
    let is_valid = name.parse::<IpAddr>().is_ok() || rustls::pki_types::DnsName::try_from(name).is_ok();

    require(is_valid, "expected a DNS name or an IP address, without a scheme or port")?;
    Ok(text.trim().to_lowercase())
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
