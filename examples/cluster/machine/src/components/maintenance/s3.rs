//! Stores backups in the S3 bucket of `--backup-s3-url`, if one is configured.

#[cfg(not(feature = "s3"))]
pub(crate) use absent::{check, delete, download, list, upload};
#[cfg(feature = "s3")]
pub(crate) use present::{check, delete, download, list, upload};

/// Returns the bucket's region: the configured one, or else the one that AWS's tools read from the environment.
#[cfg(any(feature = "s3", test))]
fn region(configured: Option<&str>, variable: impl Fn(&str) -> Option<String>) -> String {
    if let Some(region) = configured {
        return region.to_owned();
    }

    for name in ["AWS_REGION", "AWS_DEFAULT_REGION"] {
        if let Some(region) = variable(name)
            && !region.is_empty()
        {
            return region;
        }
    }
    "us-east-1".to_owned()
}

/// The functions of a build without the `s3` feature, which fail wherever a bucket is needed.
#[cfg(not(feature = "s3"))]
mod absent {
    use std::path::Path;

    use kube_cluster_backup::BackupFileName;
    use kube_cluster_compose::Failure;

    use crate::config::{MaintenanceConfig, maintenance};

    /// Rejects a bucket URL, which a build with the `s3` feature may have saved.
    pub(crate) fn check(config: &MaintenanceConfig) -> Result<(), Failure> {
        if config.target.backup_s3_url.is_some() {
            return Err(maintenance::S3_DISABLED_MESSAGE.into());
        }
        Ok(())
    }

    pub(crate) async fn upload(
        config: &MaintenanceConfig,
        _: &BackupFileName,
        _: &Path,
    ) -> Result<bool, Failure> {
        check(config).map(|()| false)
    }

    pub(crate) async fn delete(config: &MaintenanceConfig, _: &BackupFileName) -> Result<(), Failure> {
        check(config)
    }

    pub(crate) async fn list(config: &MaintenanceConfig) -> Result<Vec<BackupFileName>, Failure> {
        check(config).map(|()| Vec::new())
    }

    pub(crate) async fn download(_: &MaintenanceConfig, _: &BackupFileName, _: &Path) -> Result<(), Failure> {
        Err(maintenance::S3_DISABLED_MESSAGE.into())
    }
}

#[cfg(feature = "s3")]
mod present {
    use std::path::Path;

    use kube_cluster_backup::{BackupFileName, Bucket};
    use kube_cluster_compose::Failure;
    use kube_cluster_programs::reach;

    use crate::config::MaintenanceConfig;

    /// Returns a client for the configured bucket, if there is one, with the credentials from the environment.
    fn bucket(config: &MaintenanceConfig) -> Result<Option<Bucket>, Failure> {
        let Some(url) = &config.target.backup_s3_url else { return Ok(None) };

        let key_id = required_variable("AWS_ACCESS_KEY_ID")?;
        let secret_key = required_variable("AWS_SECRET_ACCESS_KEY")?;
        // Only temporary credentials have a session token.
        let session_token = std::env::var("AWS_SESSION_TOKEN").ok();

        let region =
            super::region(config.target.backup_s3_region.as_deref(), |name| std::env::var(name).ok());
        let bucket = Bucket::new(url, &region, (key_id, secret_key, session_token), reach::client)?;
        Ok(Some(bucket))
    }

    fn required_variable(name: &str) -> Result<String, Failure> {
        std::env::var(name).map_err(|_| format!("--backup-s3-url needs {name} in the environment").into())
    }

    /// Validates the S3 settings at startup rather than at the first backup. Sends no request.
    pub(crate) fn check(config: &MaintenanceConfig) -> Result<(), Failure> {
        bucket(config).map(drop)
    }

    /// Uploads a backup. Returns `false` if no bucket is configured.
    pub(crate) async fn upload(
        config: &MaintenanceConfig,
        name: &BackupFileName,
        file: &Path,
    ) -> Result<bool, Failure> {
        let Some(bucket) = bucket(config)? else { return Ok(false) };
        bucket.put(name, file).await?;
        Ok(true)
    }

    pub(crate) async fn delete(config: &MaintenanceConfig, name: &BackupFileName) -> Result<(), Failure> {
        let Some(bucket) = bucket(config)? else { return Ok(()) };
        Ok(bucket.delete(name).await?)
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
        let bucket = bucket(config)?.ok_or("a backup in S3 needs --backup-s3-url")?;
        Ok(bucket.get(name, file).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::region;

    #[test]
    fn s3_region_falls_back_to_environment() {
        let check = |configured, [primary, default]: [&str; 2], expected: &str| {
            let variable = |name: &str| Some(if name == "AWS_REGION" { primary } else { default }.to_owned());
            assert_eq!(region(configured, variable), expected);
        };
        check(Some("flag"), ["a", "b"], "flag");
        check(None, ["a", "b"], "a");
        check(None, ["", "b"], "b");
        check(None, ["", ""], "us-east-1");
    }
}
