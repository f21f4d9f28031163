//! The directory that holds a user's named clusters.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::host;

use super::layer_cache::CachedLayer;
use super::layout::{ClusterRecord, RECORD};
use super::{ClusterSpec, NamedCluster, context, helper, host_checks, layer_cache, mounts, plan};
use crate::Error;

pub(super) const DEFAULT_DIR_NAME: &str = "kube-clusters";

/// A set of named clusters, each in a subdirectory.
#[derive(Clone, Debug)]
pub struct Clusters {
    dir: PathBuf,
}

impl Clusters {
    /// Uses the clusters in `dir`, which need not exist.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        let dir = dir.into();
        Self { dir: std::path::absolute(&dir).unwrap_or(dir) }
    }

    /// Returns `/var/lib/kube-clusters` for root, otherwise `~/.local/share/kube-clusters`.
    pub fn default_dir() -> PathBuf {
        host::default_data_dir().with_file_name(DEFAULT_DIR_NAME)
    }

    /// Creates a cluster, and returns when pods can run. It outlives this process.
    ///
    /// # Errors
    /// Refuses an invalid name or spec, and a name that is taken. A cluster that fails to start is deleted.
    pub async fn create(&self, name: &str, spec: ClusterSpec) -> Result<NamedCluster, Error> {
        let cluster = self.define(name, spec)?;
        let Err(error) = cluster.start().await else { return Ok(cluster) };

        if let Err(error) = cluster.delete().await {
            tracing::warn!(%error, "failed to delete the incomplete cluster");
        }
        Err(error)
    }

    /// Like [`create`](Self::create), but leaves the cluster stopped.
    ///
    /// # Errors
    /// Refuses an invalid name or spec, and a name that is taken.
    pub fn define(&self, name: &str, spec: ClusterSpec) -> Result<NamedCluster, Error> {
        helper::require_hook()?;
        plan::check_name(name).map_err(refused)?;
        let spec = fit_to_host(spec).map_err(refused)?;

        let dir = self.dir.join(name);
        refuse_foreign(&dir)?;
        fs::create_dir_all(&self.dir).map_err(|error| failed(&self.dir, error))?;

        // Creating the directory claims the name, so only one of two concurrent calls succeeds.
        match DirBuilder::new().mode(0o700).create(&dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.join(RECORD).exists() => {
                return Err(Error::new(
                    ErrorKind::Refused,
                    format!("the cluster {name} exists: start or delete it"),
                ));
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let remedy = "move it away, or choose another name";
                return Err(Error::new(
                    ErrorKind::Refused,
                    format!("{} is not a cluster: {remedy}", dir.display()),
                ));
            }
            created => created.map_err(|error| failed(&dir, error))?,
        }

        let record = ClusterRecord {
            name: name.to_owned(),
            spec,
            api_port: None,
            kubeconfigs: Vec::new(),
            has_config_files: true,
            layer_cache: Some(layer_cache::path(&self.dir)),
            home: None,
        };
        if let Err(error) = record.write(&dir) {
            // A directory without a record would block the name. The write's error is the one to report.
            let _ = fs::remove_dir(&dir);
            return Err(error.into());
        }
        self.open(name)
    }

    /// Whether a cluster of this name exists, or that cannot be told.
    pub fn contains(&self, name: &str) -> bool {
        self.dir.join(name).join(RECORD).try_exists().unwrap_or(true)
    }

    /// Opens an existing cluster, running or stopped.
    ///
    /// # Errors
    /// Refuses a cluster that does not exist, or that belongs to another user.
    pub fn open(&self, name: &str) -> Result<NamedCluster, Error> {
        plan::check_name(name).map_err(refused)?;
        let dir = self.dir.join(name);
        refuse_foreign(&dir)?;
        if !dir.join(RECORD).exists() {
            return Err(Error::new(
                ErrorKind::Refused,
                format!("there is no cluster {name} in {}", self.dir.display()),
            ));
        }

        let cluster = NamedCluster::read(&dir.canonicalize().map_err(|error| failed(&dir, error))?)?;
        match cluster.name() {
            own if own == name => Ok(cluster),
            own => Err(Error::new(
                ErrorKind::Refused,
                format!("{} holds the cluster {own}, which cannot be renamed", dir.display()),
            )),
        }
    }

    /// Returns the clusters, sorted by name. One that cannot be opened is skipped with a warning.
    ///
    /// # Errors
    /// Fails if the directory exists and cannot be read.
    pub fn list(&self) -> Result<Vec<NamedCluster>, Error> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| failed(&self.dir, error))?,
        };

        let entries = entries.flatten().filter(|entry| entry.path().join(RECORD).exists());
        let mut names: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();

        let mut clusters = Vec::new();
        for name in names {
            match self.open(&name) {
                Ok(cluster) => clusters.push(cluster),
                Err(error) => tracing::warn!("skipping the cluster {name}: {error}"),
            }
        }
        Ok(clusters)
    }

    /// Returns the cluster of a context, by default the current one, in the kubeconfigs that kubectl merges.
    pub fn of_context(&self, kubeconfigs: &[PathBuf], context: Option<&str>) -> Option<NamedCluster> {
        let (name, text) = context::find(kubeconfigs, context)?;
        self.list().ok()?.into_iter().find(|cluster| {
            context::names_in(&text, &cluster.kubeconfig()).is_ok_and(|names| names.contains(&name))
        })
    }
}

/// Returns the image layers that the clusters share. They outlive the clusters.
///
/// # Errors
/// Fails if the cache or a cluster cannot be read.
pub fn cached_layers(clusters: &Clusters) -> Result<Vec<CachedLayer>, Error> {
    Ok(layer_cache::list(&clusters.dir)?)
}

/// Deletes the cached layers that no cluster uses, and returns them. Blocks until pulls in progress have ended.
///
/// # Errors
/// Fails, and deletes nothing, if a cluster cannot be read.
pub fn prune_layers(clusters: &Clusters) -> Result<Vec<CachedLayer>, Error> {
    Ok(layer_cache::prune(&clusters.dir)?)
}

/// Validates the spec of a new cluster, and moves its default ranges away from the host's networks.
fn fit_to_host(mut spec: ClusterSpec) -> Result<ClusterSpec, Failure> {
    // The spec may be that of another cluster.
    for node in &mut spec.nodes {
        node.identity = None;
    }
    spec.honors_volume_mount = true;

    spec.check()?;
    for mount in spec.nodes.iter().flat_map(|node| &node.mounts) {
        mounts::check_effect(mount)?;
    }

    host_checks::choose_ranges(&mut spec)?;
    // The ranges may have been replaced, and the new ones must pass the same checks.
    spec.check()?;
    Ok(spec)
}

fn refuse_foreign(dir: &Path) -> Result<(), Error> {
    if fs::metadata(dir).is_ok_and(|dir| dir.uid() != rustix::process::geteuid().as_raw()) {
        return Err(Error::new(ErrorKind::Refused, format!("{} belongs to another user", dir.display())));
    }
    Ok(())
}

/// Turns a failed validation into a refusal.
///
/// Only its message is kept, because [`Error::new`] would prefer the kind of a cause that has one, such as
/// `InvalidConfig`, to the documented `Refused`.
pub(super) fn refused(cause: Failure) -> Error {
    Error::new(ErrorKind::Refused, cause.to_string())
}

/// A directory could not be created, resolved or read.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
struct DirectoryError {
    path: PathBuf,
    source: io::Error,
}

fn failed(path: &Path, source: io::Error) -> Failure {
    DirectoryError { path: path.to_owned(), source }.into()
}
