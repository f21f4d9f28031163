//! Flags for certificates and backups.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use jiff::SignedDuration;
use kube_cluster_backup::Recipient;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::parse;
use kube_cluster_machine::{BackupTarget, MaintenanceConfig};
use kube_cluster_programs::host;

/// Flags for certificates and backups.
#[derive(Args, Clone, Debug)]
pub(crate) struct MaintenanceFlags {
    /// Additional DNS names and IP addresses (SANs) for the API server's certificate, such as those of a load
    /// balancer.
    #[arg(long, value_delimiter = ',', value_parser = parse::san, value_name = "NAMES")]
    tls_san: Vec<String>,
    #[command(flatten)]
    target: BackupFlags,
    /// Interval between scheduled backups; 0s disables them [default: 12h].
    #[arg(long, value_parser = parse_interval, value_name = "DURATION")]
    backup_interval: Option<SignedDuration>,
    /// Number of scheduled backups to keep, and separately of pre-upgrade backups; 0 disables both [default: 5].
    #[arg(long, value_name = "N")]
    backup_retention: Option<usize>,
    /// Address that serves certificate expiry and backup metrics, over HTTPS without authentication; port 0
    /// disables it [default: 127.0.0.1:10263].
    #[arg(long, value_name = "IP:PORT")]
    maintenance_metrics_address: Option<SocketAddr>,
}

/// Flags for the destination and encryption of backups.
#[derive(Args, Clone, Debug)]
pub(crate) struct BackupFlags {
    /// The directory for backups [default: DATA_DIR/backups].
    #[arg(long, value_parser = host::absolute, value_name = "DIR")]
    backup_dir: Option<PathBuf>,
    /// Encrypt backups to these age public keys.
    #[arg(long, value_delimiter = ',', value_name = "KEYS")]
    backup_recipient: Vec<Recipient>,
    /// Copy backups to the S3 bucket at https://HOST/BUCKET[/PREFIX], with the credentials in
    /// AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Requires the cargo feature s3.
    #[arg(long, value_parser = parse::s3_url, value_name = "URL")]
    backup_s3_url: Option<String>,
    /// The region of --backup-s3-url [default: AWS_REGION, or us-east-1].
    #[arg(long, value_name = "REGION")]
    backup_s3_region: Option<String>,
}

impl From<MaintenanceFlags> for MaintenanceConfig {
    fn from(flags: MaintenanceFlags) -> Self {
        let MaintenanceFlags {
            tls_san,
            target,
            backup_interval,
            backup_retention,
            maintenance_metrics_address,
        } = flags;

        let mut config = Self::default();
        config.tls_san = tls_san;
        config.target = target.into();
        config.backup_interval = backup_interval;
        config.backup_retention = backup_retention;
        config.maintenance_metrics_address = maintenance_metrics_address;
        config
    }
}

impl From<BackupFlags> for BackupTarget {
    fn from(flags: BackupFlags) -> Self {
        let BackupFlags { backup_dir, backup_recipient, backup_s3_url, backup_s3_region } = flags;

        let mut target = Self::default();
        target.backup_dir = backup_dir;
        target.backup_recipient = backup_recipient;
        target.backup_s3_url = backup_s3_url;
        target.backup_s3_region = backup_s3_region;
        target
    }
}

/// Parses `--backup-interval`.
fn parse_interval(text: &str) -> Result<SignedDuration, Failure> {
    // clap quotes the text, so the message needs only the expected format.
    let Ok(interval) = kube_api_values::duration::parse(text) else {
        return Err("expected a duration such as 30m or 12h, or 0s".into());
    };
    parse::check_backup_interval(interval)?;
    Ok(interval)
}
