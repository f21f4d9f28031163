//! Stores backups in the S3 bucket of `--backup-s3-url`, if one is configured.

#[cfg(not(feature = "s3"))]
pub(crate) use absent::{check, download, list, upload};
#[cfg(feature = "s3")]
pub(crate) use present::{check, download, list, upload};

const S3_DISABLED_MESSAGE: &str = "built without S3: add --features s3 to cargo's command line";

/// Parses `--backup-s3-url`. Rejects every URL in a build without the `s3` feature.
pub fn url(text: &str) -> Result<String, &'static str> {
    if cfg!(feature = "s3") { Ok(text.to_owned()) } else { Err(S3_DISABLED_MESSAGE) }
}

#[cfg(feature = "s3")]
mod present {
    use std::path::Path;

    use crate::MaintenanceConfig;
    use kube_cluster_backup::{BackupFileName, Bucket};
    use kube_cluster_compose::Failure;
    use kube_cluster_programs::reach;

    fn bucket(config: &MaintenanceConfig) -> Result<Option<Bucket>, Failure> {
        let Some(url) = &config.target.backup_s3_url else { return Ok(None) };
        let variable = |name| {
            std::env::var(name).map_err(|_| format!("--backup-s3-url needs {name} in the environment"))
        };
        let keys = (
            variable("AWS_ACCESS_KEY_ID")?,
            variable("AWS_SECRET_ACCESS_KEY")?,
            variable("AWS_SESSION_TOKEN").ok(),
        );
        Ok(Some(Bucket::new(
            url,
            config.target.backup_s3_region.as_deref().unwrap_or("us-east-1"),
            keys,
            reach::client,
        )?))
    }

    /// Validates the S3 settings at startup rather than at the first backup. Sends no request.
    pub(crate) fn check(config: &MaintenanceConfig) -> Result<(), Failure> {
        bucket(config).map(drop)
    }

    /// Uploads a backup and deletes expired ones. Returns `false` if no bucket is configured.
    pub(crate) async fn upload(
        config: &MaintenanceConfig,
        name: &BackupFileName,
        file: &Path,
    ) -> Result<bool, Failure> {
        let Some(bucket) = bucket(config)? else { return Ok(false) };
        bucket.put(name, file).await?;
        for expired in config.schedule().expired(&bucket.list().await?, name) {
            bucket.delete(&expired).await?;
        }
        Ok(true)
    }

    pub(crate) async fn list(config: &MaintenanceConfig) -> Result<Vec<BackupFileName>, Failure> {
        let Some(bucket) = bucket(config)? else { return Ok(Vec::new()) };
        Ok(bucket.list().await?)
    }

    pub(crate) async fn download(
        config: &MaintenanceConfig,
        name: &BackupFileName,
        file: &Path,
    ) -> Result<(), Failure> {
        Ok(bucket(config)?.ok_or("a backup in S3 needs --backup-s3-url")?.get(name, file).await?)
    }
}

#[cfg(not(feature = "s3"))]
mod absent {
    use std::path::Path;

    use crate::MaintenanceConfig;
    use kube_cluster_backup::Name;
    use kube_cluster_compose::Failure;

    /// Rejects a bucket URL, which a build with the `s3` feature may have saved.
    pub(crate) fn check(config: &MaintenanceConfig) -> Result<(), Failure> {
        config.target.backup_s3_url.as_ref().map_or(Ok(()), |_| Err(super::S3_DISABLED_MESSAGE.into()))
    }

    pub(crate) async fn upload(config: &MaintenanceConfig, _: &Name, _: &Path) -> Result<bool, Failure> {
        check(config).map(|()| false)
    }

    pub(crate) async fn list(config: &MaintenanceConfig) -> Result<Vec<Name>, Failure> {
        check(config).map(|()| Vec::new())
    }

    pub(crate) async fn download(_: &MaintenanceConfig, _: &Name, _: &Path) -> Result<(), Failure> {
        Err(super::S3_DISABLED_MESSAGE.into())
    }
}
