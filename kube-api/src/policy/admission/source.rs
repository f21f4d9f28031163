//! The sources of webhooks and policies: manifest files and API objects.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::gates::BehaviorGate;
use kube_api_storage::reload::ConfigReloadMetrics;

use super::manifests::{CompiledManifests, ManifestDirectory};
use super::webhook::is_exempt;
use super::{AdmissionMetrics, Review};
use crate::catalog::ApiStateReader;
use crate::catalog::view::{MaterializedView, StaticGroupResource, WatchedObjects};

/// The compiled webhooks or policies of one plugin.
#[derive(Debug)]
pub(super) struct AdmissionSource<T> {
    manifests: Option<Arc<CompiledManifests<T>>>,
    stored: MaterializedView<Vec<T>>,
}

/// The webhooks or policies that may apply to one request.
pub(super) struct Applicable<T> {
    manifests: Option<Arc<Vec<T>>>,
    stored: Option<Arc<Vec<T>>>,
}

impl<T> AdmissionSource<T> {
    /// Returns a snapshot of the webhooks or policies for a request.
    pub(super) fn for_request(&self, review: &Review<'_>) -> Applicable<T> {
        // Manifests also apply to changes of the admission configuration, since a lockout by a manifest can be
        // undone by editing its file.
        let manifests = self.manifests.as_ref().map(|manifests| Arc::clone(&manifests.read()));
        let stored = if is_exempt(review) { None } else { Some(self.stored.get()) };
        Applicable { manifests, stored }
    }
}

impl<T> Applicable<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Iterates over the entries from manifests, and then over those from the API.
    pub(super) fn iter(&self) -> std::iter::Chain<std::slice::Iter<'_, T>, std::slice::Iter<'_, T>> {
        let manifests = self.manifests.as_deref().map_or_default(Vec::as_slice);
        let stored = self.stored.as_deref().map_or_default(Vec::as_slice);
        manifests.iter().chain(stored)
    }
}

/// Starts the sources of a server's plugins.
pub(super) struct SourceFactory<'s> {
    pub(super) reader: &'s ApiStateReader,
    /// The manifest directories, by plugin name.
    pub(super) directories: &'s BTreeMap<String, PathBuf>,
    /// The metrics that the compiled webhooks and policies record to.
    pub(super) metrics: AdmissionMetrics,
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
            if !self.reader.has_gate(BehaviorGate::ManifestBasedAdmissionControlConfig) {
                let reason = "the feature gate ManifestBasedAdmissionControlConfig is disabled";
                return Err(invalid_directory(plugin, reason));
            }

            let directory = ManifestDirectory::new(plugin, path.clone(), self.reader.level(), kinds);
            self.reloads.push(directory.reloads());
            let compiled = directory.follow(compile.clone()).await;
            manifests = Some(compiled.map_err(|error| invalid_directory(plugin, error))?);
        }

        // Check the watch caches first, because waiting for the view would hang forever if the store is unavailable.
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

fn invalid_directory(plugin: &str, reason: impl Display) -> Error {
    Error::bad_request(format!("staticManifestsDir of {plugin}: {reason}"))
}
