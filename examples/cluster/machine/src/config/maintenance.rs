//! The settings for certificates and backups.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use jiff::SignedDuration;
use kube_cluster_backup::{Recipient, Schedule};
use serde::{Deserialize, Serialize};

const DEFAULT_METRICS_PORT: u16 = 10263;
pub(crate) const S3_DISABLED_MESSAGE: &str = "built without S3: add --features s3 to cargo's command line";

/// Settings for certificates and backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct MaintenanceConfig {
    /// Additional DNS names and IP addresses (SANs) for the API server's certificate, such as those of a load
    /// balancer.
    pub tls_san: Vec<String>,
    /// The destination and encryption of backups.
    #[serde(flatten)]
    pub target: BackupTarget,
    /// The interval between scheduled backups. 0s disables them. Default: 12h.
    pub backup_interval: Option<SignedDuration>,
    /// The number of scheduled backups to keep, and separately of pre-upgrade backups. 0 disables both. Default: 5.
    pub backup_retention: Option<usize>,
    /// The address that serves certificate expiry and backup metrics, over HTTPS without authentication. Port
    /// 0 disables it. Default: 127.0.0.1:10263.
    pub maintenance_metrics_address: Option<SocketAddr>,
    /// The value of `--addons-dir`, recorded so that backups can include the addons.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) addons_dir: Option<PathBuf>,
}

/// The destination of backups, and the keys that they are encrypted to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupTarget {
    /// The directory for backups. Default: `DATA_DIR/backups`.
    pub backup_dir: Option<PathBuf>,
    /// The age public keys that backups are encrypted to.
    pub backup_recipient: Vec<Recipient>,
    /// The S3 location that backups are copied to, as `https://HOST/BUCKET[/PREFIX]`. Credentials come from
    /// `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Requires the cargo feature `s3`.
    pub backup_s3_url: Option<String>,
    /// The region of the S3 bucket. Default: `AWS_REGION`, `AWS_DEFAULT_REGION`, or `us-east-1`.
    pub backup_s3_region: Option<String>,
}

impl MaintenanceConfig {
    /// Splits `--tls-san` into DNS names and IP addresses.
    pub(crate) fn sans(&self) -> (Vec<&str>, Vec<IpAddr>) {
        let mut names = Vec::new();
        let mut ips = Vec::new();
        for san in &self.tls_san {
            match san.parse::<IpAddr>() {
                Ok(ip) => ips.push(ip),
                Err(_) => names.push(san.as_str()),
            }
        }
        (names, ips)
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
        self.maintenance_metrics_address.unwrap_or((Ipv4Addr::LOCALHOST, DEFAULT_METRICS_PORT).into())
    }
}

/// Parses `--backup-s3-url`. Rejects every URL in a build without the `s3` feature, with a validation message.
pub fn parse_s3_url(text: &str) -> Result<String, &'static str> {
    if cfg!(feature = "s3") { Ok(text.to_owned()) } else { Err(S3_DISABLED_MESSAGE) }
}
