//! The sources of webhooks and policies: manifest files and API objects.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::gates::BehaviorGate::ManifestBasedAdmissionControlConfig;
use kube_api_storage::reload::ConfigReloadMetrics;

use super::Review;
use super::manifests::{CompiledManifests, ManifestDirectory};
use super::webhook::is_exempt;
use crate::catalog::ApiStateReader;
use crate::catalog::view::{MaterializedView, StaticGroupResource, WatchedObjects};

/// The compiled webhooks or policies of one plugin.
#[derive(Debug)]
pub(super) struct AdmissionSource<T> {
    manifests: Option<Arc<CompiledManifests<T>>>,
    stored: MaterializedView<Vec<T>>,
}

/// The webhooks or policies that may apply to one request.
pub(super) struct Applicable<T>([Option<Arc<Vec<T>>>; 2]);

impl<T> AdmissionSource<T> {
    /// Returns those from manifests, then those from the API. The former also apply to changes of the latter, since
    /// a lockout can be undone by editing a file.
    pub(super) fn for_request(&self, review: &Review<'_>) -> Applicable<T> {
        let manifests = self.manifests.as_ref().map(|manifests| Arc::clone(&manifests.read()));
        Applicable([manifests, (!is_exempt(review)).then(|| self.stored.get())])
    }
}

impl<T> Applicable<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    pub(super) fn iter(&self) -> std::iter::Chain<std::slice::Iter<'_, T>, std::slice::Iter<'_, T>> {
        let [manifests, stored] = self.0.each_ref().map(|all| all.as_deref().map_or(&[][..], Vec::as_slice));
        manifests.iter().chain(stored)
    }
}

/// Starts the sources of a server's plugins.
pub(super) struct SourceFactory<'s> {
    pub(super) reader: &'s ApiStateReader,
    /// The manifest directories, by plugin name.
    pub(super) directories: &'s BTreeMap<String, PathBuf>,
    /// The reload metrics of the directories that have been opened.
    pub(super) reloads: Vec<Arc<ConfigReloadMetrics>>,
}

impl SourceFactory<'_> {
    /// Loads a plugin's manifests and stored objects, so that both are enforced from the first request.
    pub(super) async fn start<T: Send + Sync + 'static>(
        &mut self,
        plugin: &'static str,
        kinds: &'static [StaticGroupResource],
        compile: impl Fn(&WatchedObjects) -> Vec<T> + Clone + Send + Sync + 'static,
    ) -> Result<AdmissionSource<T>> {
        let mut manifests = None;
        if let Some(path) = self.directories.get(plugin) {
            let invalid =
                |reason: &str| Error::bad_request(format!("staticManifestsDir of {plugin}: {reason}"));
            if !self.reader.has_gate(ManifestBasedAdmissionControlConfig) {
                return Err(invalid("the feature gate ManifestBasedAdmissionControlConfig is disabled"));
            }
            let directory = ManifestDirectory::new(plugin, path.clone(), self.reader.level(), kinds);
            self.reloads.push(directory.reloads());
            manifests = Some(directory.follow(compile.clone()).await.map_err(|error| invalid(&error))?);
        }
        // Checks the watch caches first, because waiting for the view would hang forever if the store is unavailable.
        for name in kinds {
            if let Some((cache, _)) = self.reader.watch_source(*name) {
                cache.wait_ready().await?;
            }
        }
        let stored = self.reader.view(kinds, compile);
        stored.ready().await;
        Ok(AdmissionSource { manifests, stored })
    }
}
