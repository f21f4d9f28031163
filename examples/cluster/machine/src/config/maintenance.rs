use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use jiff::SignedDuration;
use kube_cluster_backup::{Recipient, Schedule};
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::state_dir::make_private;
use serde::{Deserialize, Serialize};

/// The settings in force, for the commands that run beside the cluster and for a machine that has joined.
const FILE: &str = "maintenance.json";

/// Certificates and backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct MaintenanceConfig {
    /// Further DNS names and IP addresses for the API server's certificate, such as a load balancer's.
    pub tls_san: Vec<String>,
    /// Where backups go.
    #[serde(flatten)]
    pub target: BackupTarget,
    /// The time between scheduled backups; 0s takes none. Default: 12h.
    pub backup_interval: Option<SignedDuration>,
    /// How many scheduled backups to keep, and how many from before upgrades; 0 takes neither. Default: 5.
    pub backup_retention: Option<usize>,
    /// Where to serve the metrics of certificate expiry and backups, over HTTPS to anybody; port 0 serves none. Default:
    /// 127.0.0.1:10263.
    pub maintenance_metrics_address: Option<SocketAddr>,
    /// The cluster's `--addons-dir`, for its backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) addons_dir: Option<PathBuf>,
}

/// Where backups go, and who can read them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupTarget {
    /// The directory for backups. Default: DATA_DIR/backups.
    pub backup_dir: Option<PathBuf>,
    /// Encrypt backups to these age public keys.
    pub backup_recipient: Vec<Recipient>,
    /// Copy backups to `https://HOST/BUCKET[/PREFIX]`, as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Needs the cargo feature s3.
    pub backup_s3_url: Option<String>,
    /// The region of that bucket. Default: us-east-1.
    pub backup_s3_region: Option<String>,
}

impl BackupTarget {
    /// These settings, and for the rest those of the last start.
    pub(crate) fn or_stored(self, dir: &Path) -> Result<MaintenanceConfig, Failure> {
        MaintenanceConfig { target: self, ..MaintenanceConfig::default() }.or_stored(dir)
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

impl MaintenanceConfig {
    /// Those of the last start.
    pub(crate) fn stored(dir: &Path) -> Result<Self, Failure> {
        Ok(json_file::read(&dir.join(FILE))?.unwrap_or_default())
    }

    pub(crate) fn store(&self, dir: &Path) -> Result<(), Failure> {
        crate::maintenance::s3::check(self)?;
        if *self == Self::stored(dir)? {
            return Ok(());
        }
        make_private(dir)?;
        json_file::write(&dir.join(FILE), self)
    }

    pub(crate) fn or_stored(self, dir: &Path) -> Result<Self, Failure> {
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

    pub(crate) fn schedule(&self) -> Schedule {
        let mut schedule = Schedule::default();
        schedule.interval = self.backup_interval.unwrap_or(schedule.interval);
        schedule.retention = self.backup_retention.unwrap_or(schedule.retention);
        schedule
    }

    pub(crate) fn metrics_address(&self) -> SocketAddr {
        self.maintenance_metrics_address.unwrap_or((Ipv4Addr::LOCALHOST, 10263).into())
    }
}
