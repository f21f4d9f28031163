use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::Args;
use jiff::SignedDuration;
use kube_cluster_backup::{Recipient, Schedule};
use kube_cluster_compose::Failure;
use kube_cluster_programs::state_dir::make_private;
use kube_cluster_programs::{host, json_file};
use serde::{Deserialize, Serialize};

/// The flags in force, for the commands that run beside the cluster and for a machine that has joined.
const FILE: &str = "maintenance.json";

/// Certificates and backups.
#[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MaintenanceFlags {
    /// Further DNS names and IP addresses for the API server's certificate, such as a load balancer's.
    #[arg(long, value_delimiter = ',', value_parser = san, value_name = "NAMES")]
    tls_san: Vec<String>,
    #[command(flatten)]
    #[serde(flatten)]
    pub(super) target: BackupTarget,
    /// The time between scheduled backups; 0s takes none [default: 12h].
    #[arg(long, value_parser = interval, value_name = "DURATION")]
    backup_interval: Option<SignedDuration>,
    /// How many scheduled backups to keep, and how many from before upgrades; 0 takes neither [default: 5].
    #[arg(long, value_name = "N")]
    backup_retention: Option<usize>,
    /// Where to serve the metrics of certificate expiry and backups, over HTTPS to anybody; port 0 serves none [default:
    /// 127.0.0.1:10263].
    #[arg(long, value_name = "IP:PORT")]
    maintenance_metrics_address: Option<SocketAddr>,
    /// The cluster's `--addons-dir`, for its backups.
    #[arg(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) addons_dir: Option<PathBuf>,
}

/// Where backups go, and who can read them.
#[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct BackupTarget {
    /// The directory for backups [default: DATA_DIR/backups].
    #[arg(long, value_parser = host::absolute, value_name = "DIR")]
    backup_dir: Option<PathBuf>,
    /// Encrypt backups to these age public keys.
    #[arg(long, value_delimiter = ',', value_name = "KEYS")]
    pub(super) backup_recipient: Vec<Recipient>,
    /// Copy backups to https://HOST/BUCKET[/PREFIX], as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Needs the cargo feature s3.
    #[arg(long, value_parser = super::s3::url, value_name = "URL")]
    pub(super) backup_s3_url: Option<String>,
    /// The region of --backup-s3-url [default: us-east-1].
    #[arg(long, value_name = "REGION")]
    pub(super) backup_s3_region: Option<String>,
}

impl BackupTarget {
    /// These flags, and for the rest those of the last start.
    pub(crate) fn or_stored(self, dir: &Path) -> Result<MaintenanceFlags, Failure> {
        MaintenanceFlags { target: self, ..MaintenanceFlags::default() }.or_stored(dir)
    }

    fn or(self, stored: Self) -> Self {
        Self {
            backup_dir: self.backup_dir.or(stored.backup_dir),
            backup_recipient: either(self.backup_recipient, stored.backup_recipient),
            backup_s3_url: self.backup_s3_url.or(stored.backup_s3_url),
            backup_s3_region: self.backup_s3_region.or(stored.backup_s3_region),
        }
    }
}

fn either<T>(typed: Vec<T>, stored: Vec<T>) -> Vec<T> {
    if typed.is_empty() { stored } else { typed }
}

fn san(text: &str) -> Result<String, &'static str> {
    let (name, text) = (text.trim().trim_start_matches("*."), text.trim().to_lowercase());
    let is_valid = name.parse::<IpAddr>().is_ok() || rustls::pki_types::DnsName::try_from(name).is_ok();
    is_valid.then_some(text).ok_or("expected a DNS name or an IP address, without a scheme or port")
}

fn interval(text: &str) -> Result<SignedDuration, &'static str> {
    let read = if text == "0" { Ok(SignedDuration::ZERO) } else { text.parse::<SignedDuration>() };
    read.ok()
        .filter(|time| time.is_zero() || time.as_secs() > 0)
        .ok_or("expected a duration such as 30m or 12h, or 0s")
}

impl MaintenanceFlags {
    /// Those of the last start.
    pub(crate) fn stored(dir: &Path) -> Result<Self, Failure> {
        Ok(json_file::read(&dir.join(FILE))?.unwrap_or_default())
    }

    pub(super) fn store(&self, dir: &Path) -> Result<(), Failure> {
        super::s3::check(self)?;
        if *self == Self::stored(dir)? {
            return Ok(());
        }
        make_private(dir)?;
        json_file::write(&dir.join(FILE), self)
    }

    /// On a machine that joins, what was typed once counts until it is typed again.
    pub(crate) fn remember(&self, dir: &Path) -> Result<(), Failure> {
        self.clone().or_stored(dir)?.store(dir)
    }

    fn or_stored(self, dir: &Path) -> Result<Self, Failure> {
        let stored = Self::stored(dir)?;
        Ok(Self {
            addons_dir: stored.addons_dir,
            tls_san: either(self.tls_san, stored.tls_san),
            target: self.target.or(stored.target),
            backup_interval: self.backup_interval.or(stored.backup_interval),
            backup_retention: self.backup_retention.or(stored.backup_retention),
            maintenance_metrics_address: self
                .maintenance_metrics_address
                .or(stored.maintenance_metrics_address),
        })
    }

    /// The DNS names and the addresses of `--tls-san`.
    pub(crate) fn sans(&self) -> (Vec<&str>, Vec<IpAddr>) {
        let names = self.tls_san.iter().map(String::as_str);
        let ips = names.clone().filter_map(|name| name.parse().ok()).collect();
        (names.filter(|name| name.parse::<IpAddr>().is_err()).collect(), ips)
    }

    pub(crate) fn backup_dir(&self, data_dir: &Path) -> PathBuf {
        self.target.backup_dir.clone().unwrap_or_else(|| data_dir.join("backups"))
    }

    pub(super) fn schedule(&self) -> Schedule {
        let mut schedule = Schedule::default();
        schedule.interval = self.backup_interval.unwrap_or(schedule.interval);
        schedule.retention = self.backup_retention.unwrap_or(schedule.retention);
        schedule
    }

    pub(super) fn metrics_address(&self) -> SocketAddr {
        self.maintenance_metrics_address.unwrap_or((Ipv4Addr::LOCALHOST, 10263).into())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Flags;

    fn read(typed: &str) -> Result<MaintenanceFlags, clap::Error> {
        Flags::try_parse_from(["cluster"].into_iter().chain(typed.split(' '))).map(|flags| flags.maintenance)
    }

    #[test]
    fn what_a_joining_machine_was_told_counts_until_it_is_told_again() {
        let dir = tempfile::tempdir().unwrap();
        for typed in
            ["--tls-san API.example.test,2001:db8::1,*.k.test --backup-retention 2", "--backup-retention 3"]
        {
            read(typed).unwrap().remember(dir.path()).unwrap();
        }
        let stored = MaintenanceFlags::stored(dir.path()).unwrap();
        assert_eq!(
            stored.sans(),
            (vec!["api.example.test", "*.k.test"], vec!["2001:db8::1".parse().unwrap()])
        );
        assert_eq!(stored.schedule().retention, 3);
        for wrong in
            ["--tls-san https://a", "--tls-san a:6443", "--backup-interval=-1h", "--backup-recipient age1"]
        {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
