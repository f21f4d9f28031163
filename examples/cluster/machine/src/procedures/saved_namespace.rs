//! Finds and reads the namespace for `cluster restore --namespace`.

use std::path::{Path, PathBuf};

use kube_cluster_backup::{BackupFileName, KeptNamespace, NamespaceContents, NamespaceReader};
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Refusal;

use crate::components::maintenance::{backups, s3};
use crate::config::BackupTarget;
use crate::state::history::DataDirState;

/// The number of files that a refusal lists of each sort.
const MAX_LISTED_FILES: usize = 10;

/// The file from which a namespace is restored.
#[derive(Clone, Debug, Default)]
pub struct NamespaceSource {
    /// The machine's data directory. Its cluster may be running.
    pub data_dir: PathBuf,
    /// A backup, an etcd snapshot, a kept namespace's file, or `s3:NAME`. Default: the file that this machine has kept.
    pub file: Option<PathBuf>,
    /// The age identity file that decrypts the file.
    pub identity: Option<PathBuf>,
    /// The backup directory and the S3 location. Unset fields default to the settings of the machine's last start.
    pub target: BackupTarget,
}

impl NamespaceSource {
    /// Reads and decodes a namespace.
    ///
    /// # Errors
    /// Fails if the file is unusable or lacks the namespace. Without a file, fails unless the namespace is kept exactly
    /// once, and lists the files that could be passed.
    pub async fn read(&self, namespace: &str) -> Result<NamespaceContents, Failure> {
        let mut reader = NamespaceReader::new(std::path::absolute(&self.data_dir)?);
        reader.identity.clone_from(&self.identity);
        if let Some(file) = DataDirState::read(&self.data_dir)?.encryption_config {
            reader.encryption_config = file;
        }

        let file = match &self.file {
            Some(file) => file.clone(),
            None => find_kept(&self.backup_dir()?, namespace)?,
        };
        let Some(name) = file.to_str().and_then(|file| file.strip_prefix("s3:")) else {
            return Ok(reader.read(&file, namespace).await?);
        };

        let copy = backups::create_temp_file(&self.data_dir)?;
        s3::download(&self.target.clone().or_stored(&self.data_dir)?, &name.parse()?, copy.path()).await?;
        match reader.read(copy.path(), namespace).await {
            Ok(contents) => Ok(contents),
            // The user has never seen the name of the copy.
            Err(kube_cluster_backup::Error::Refused { why, .. }) => Err(format!("s3:{name} {why}").into()),
            Err(error) => Err(error.into()),
        }
    }

    /// Lists the deleted namespaces that this machine keeps, oldest first.
    ///
    /// # Errors
    /// Fails if the machine's settings or its backup directory cannot be read.
    pub fn kept(&self) -> Result<Vec<KeptNamespace>, Failure> {
        Ok(KeptNamespace::list(&self.backup_dir()?)?)
    }

    fn backup_dir(&self) -> Result<PathBuf, Failure> {
        Ok(self.target.clone().or_stored(&self.data_dir)?.backup_dir(&self.data_dir))
    }
}

fn find_kept(backup_dir: &Path, namespace: &str) -> Result<PathBuf, Failure> {
    let mut kept = KeptNamespace::list(backup_dir)?;
    kept.retain(|file| file.name == namespace);

    let message = match kept.as_slice() {
        [only] => return Ok(only.path.clone()),
        [] => not_kept_message(backup_dir, namespace),
        several => {
            let files = newest_first(several.iter().map(|file| file.path.clone()));
            format!(
                "namespace {namespace} was deleted {} times; pass one of these files:{files}",
                several.len()
            )
        }
    };
    Err(Refusal::Final(message).into())
}

fn not_kept_message(backup_dir: &Path, namespace: &str) -> String {
    let cause = format!(
        "namespace {namespace} is not kept here: a control plane node keeps a deleted namespace for three days, if it \
         had a volume of a built-in StorageClass"
    );

    let backups = BackupFileName::in_folder(backup_dir);
    if backups.is_empty() {
        return format!("{cause}; pass a backup, of which {} has none", backup_dir.display());
    }
    let files = newest_first(backups.iter().map(|name| backup_dir.join(name.to_string())));
    format!("{cause}; pass a backup, such as:{files}")
}

/// Formats the last of `files`, each on a line of its own.
fn newest_first(files: impl DoubleEndedIterator<Item = PathBuf>) -> String {
    let mut lines = String::new();
    for file in files.rev().take(MAX_LISTED_FILES) {
        lines.push_str("\n  ");
        lines.push_str(&file.to_string_lossy());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_namespace_is_chosen_only_if_deleted_once() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        std::fs::create_dir(dir.join("namespaces")).unwrap();
        let [backup, blog, first, second] = [
            "manual-n-20260101T000000Z.tar.gz",
            "namespaces/shop-blog-20260101T000000Z-0a.tar.gz",
            "namespaces/shop-20260101T000000Z-1b.tar.gz",
            "namespaces/shop-20260102T000000Z-2c.tar.gz.age",
        ]
        .map(|name| dir.join(name));
        for file in [&backup, &blog, &first, &second] {
            std::fs::write(file, "").unwrap();
        }

        assert_eq!(find_kept(dir, "shop-blog").unwrap(), blog);
        let twice = find_kept(dir, "shop").unwrap_err().to_string();
        assert!(twice.ends_with(&format!("\n  {}\n  {}", second.display(), first.display())), "{twice}");
        let never = find_kept(dir, "blog").unwrap_err().to_string();
        assert!(never.ends_with(&format!("such as:\n  {}", backup.display())), "{never}");
    }
}
