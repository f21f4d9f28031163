//! Reads one namespace from a kept namespace's file, a backup or an etcd snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube_store::bytes::Bytes;
use kube_store::{Revision, Store, StoreExt, snapshot};
use serde::Deserialize;
use serde_json::Value;

use super::stored_objects::{
    ARCHIVED_KEYS, Decoded, StoredObjects, is_claimed_from, scratch_store, volume_name,
};
use super::stored_resource::{DEFINITIONS, NAMESPACES, StoredResource, VOLUMES, object_name};
use super::{NamespaceContents, SavedObject, UnreadableObject};
use crate::manifest::SNAPSHOT_FILE;
use crate::restore::{run_blocking, unpack};
use crate::staging_dir::{StagingDir, StagingKind};
use crate::{Error, Manifest, Result};

const UPSTREAM_NAMESPACES: &str = "/registry/namespaces/";

/// Reads a namespace from a file. It unpacks the file on disk, and loads only the namespace and the CRDs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NamespaceReader {
    /// An existing data directory, in which the file is unpacked. Its cluster may be running.
    pub data_dir: PathBuf,
    /// The age identity file that decrypts an encrypted file. Default: none.
    pub identity: Option<PathBuf>,
    /// The EncryptionConfiguration for values that the file's own keys do not decrypt. Default: the data directory's
    /// `pki/encryption.yaml`, if it exists.
    pub encryption_config: PathBuf,
}

impl NamespaceReader {
    /// Describes a reader of unencrypted files.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        Self { encryption_config: data_dir.join(ARCHIVED_KEYS), data_dir, identity: None }
    }

    /// Verifies `file` and decodes the namespace in it.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if the file is unusable or has no such namespace, and [`Error::Key`] if no identity
    /// decrypts it. An unreadable object is no error, unless it is the Namespace.
    pub async fn read(&self, file: &Path, namespace: &str) -> Result<NamespaceContents> {
        let staged =
            StagingDir::create(&self.data_dir, StagingKind::RESTORE).map_err(Error::io_at(&self.data_dir))?;
        let manifest = self.unpack(file, staged.path()).await?;
        if let Some(Manifest { namespace: Some(kept), .. }) = &manifest
            && kept != namespace
        {
            return Err(Error::refused(
                file,
                format!("holds only the namespace {kept}, and not {namespace}"),
            ));
        }

        // A file without a manifest is itself the snapshot.
        let snapshot = if manifest.is_some() { staged.path().join(SNAPSHOT_FILE) } else { file.to_owned() };
        let key_files = self.key_files(staged.path());
        let mut loader = SnapshotLoader::open(file, snapshot, namespace, &key_files).await?;
        let volumes = loader.load_objects().await?;
        loader.load_volumes(&volumes).await?;

        Ok(NamespaceContents { saved_at: manifest.map(|manifest| manifest.created), ..loader.contents })
    }

    async fn unpack(&self, file: &Path, dest_dir: &Path) -> Result<Option<Manifest>> {
        let source = file.to_owned();
        let dest_dir = dest_dir.to_owned();
        let identity = self.identity.clone();

        run_blocking(file, move || {
            let manifest = unpack(&source, identity.as_deref(), &dest_dir)?;
            if manifest.is_none()
                && let Err(error) = snapshot::verify(&source)
            {
                return Err(Error::refused(
                    &source,
                    format!("is neither a backup nor a whole etcd snapshot: {error}"),
                ));
            }
            Ok(manifest)
        })
        .await
    }

    /// Returns the EncryptionConfigurations to try, starting with those of the file's time.
    fn key_files(&self, unpacked: &Path) -> Vec<PathBuf> {
        let mut files = vec![unpacked.join(ARCHIVED_KEYS)];
        // A backup has the user's own configuration too, if that is in `pki`.
        if let Ok(relative) = self.encryption_config.strip_prefix(&self.data_dir)
            && relative != Path::new(ARCHIVED_KEYS)
        {
            files.push(unpacked.join(relative));
        }
        files.push(self.encryption_config.clone());
        files
    }
}

/// Loads parts of a snapshot into a store in memory, and decodes them from there.
struct SnapshotLoader<'a> {
    snapshot: PathBuf,
    namespace: &'a str,
    resources: BTreeSet<StoredResource>,
    store: Arc<dyn Store>,
    objects: StoredObjects,
    contents: NamespaceContents,
}

impl<'a> SnapshotLoader<'a> {
    /// Loads the Namespace, which also tells the key layout, and finds the custom resources.
    async fn open(file: &Path, snapshot: PathBuf, namespace: &'a str, key_files: &[PathBuf]) -> Result<Self> {
        let own_key = format!("{NAMESPACES}{namespace}");
        let upstream_key = format!("{UPSTREAM_NAMESPACES}{namespace}");
        let prefixes = vec![own_key.clone(), upstream_key.clone(), DEFINITIONS.to_owned()];
        let mut found = read_prefixes(&snapshot, prefixes).await?;

        let store = scratch_store()?;
        for key in [&own_key, &upstream_key] {
            if let Some((key, value)) = found.remove_entry(key.as_bytes()) {
                store.put(key, value).await?;
            }
        }
        let resources =
            StoredResource::all(found.keys().filter(|key| key.starts_with(DEFINITIONS.as_bytes())));
        drop(found);

        let mut objects = StoredObjects::open(store.clone(), key_files).await?;
        let revision = store.head().await?;
        let Some(stored) = objects.get(own_key, revision).await? else {
            return Err(Error::refused(file, format!("has no namespace {namespace}")));
        };
        let decoded = objects
            .decode(&stored, revision)
            .await?
            .map_err(|cause| Error::refused(file, format!("has the namespace {namespace}, but {cause}")))?;

        let mut contents = NamespaceContents { namespace: decoded, ..NamespaceContents::default() };
        contents.namespace.metadata.resource_version = None;
        Ok(Self { snapshot, namespace, resources, store, objects, contents })
    }

    /// Decodes the namespace's objects, and returns the volumes that its claims name.
    async fn load_objects(&mut self) -> Result<BTreeSet<String>> {
        let prefixes = self.resources.iter().map(|resource| resource.prefix(self.namespace)).collect();
        let revision = self.load(prefixes).await?;
        let claims = StoredResource::claims();
        let mut volumes = BTreeSet::new();

        for resource in std::mem::take(&mut self.resources) {
            let mut list = self.objects.list(resource.prefix(self.namespace), revision);
            while let Some(stored) = list.next().await? {
                let decoded = self.objects.decode::<Value>(&stored, revision).await?;
                if resource == claims
                    && let Ok(object) = &decoded
                    && let Ok(claim) = PersistentVolumeClaim::deserialize(object)
                    && let Some(name) = volume_name(&claim)
                {
                    volumes.insert(name.to_owned());
                }

                match decoded.and_then(|object| saved_object(&resource, object)) {
                    Ok(object) => self.contents.objects.push(object),
                    Err(cause) => self.add_unreadable(&resource, &stored.key, &cause),
                }
            }
        }
        Ok(volumes)
    }

    async fn load_volumes(&mut self, names: &BTreeSet<String>) -> Result<()> {
        let keys: Vec<String> = names.iter().map(|name| format!("{VOLUMES}{name}")).collect();
        let revision = self.load(keys.clone()).await?;

        for key in keys {
            let Some(stored) = self.objects.get(key, revision).await? else { continue };
            match self.objects.decode::<PersistentVolume>(&stored, revision).await? {
                Ok(mut volume) if is_claimed_from(&volume, self.namespace) => {
                    volume.metadata.resource_version = None;
                    self.contents.volumes.push(volume);
                }
                Ok(_) => {}
                Err(cause) => {
                    self.add_unreadable(&StoredResource::core("persistentvolumes"), &stored.key, &cause)
                }
            }
        }
        Ok(())
    }

    /// Copies the keys with these prefixes from the snapshot, and returns the revision that has them all.
    async fn load(&self, prefixes: Vec<String>) -> Result<Revision> {
        if !prefixes.is_empty() {
            let mut stored_prefixes = Vec::new();
            for prefix in prefixes {
                stored_prefixes.push(String::from_utf8_lossy(&self.objects.stored_key(prefix)).into_owned());
            }
            for (key, value) in read_prefixes(&self.snapshot, stored_prefixes).await? {
                self.store.put(key, value).await?;
            }
        }
        Ok(self.store.head().await?)
    }

    fn add_unreadable(&mut self, resource: &StoredResource, key: &[u8], cause: &dyn std::error::Error) {
        let name = format!("{}/{}", resource.qualified_name(), object_name(key));
        self.contents.unreadable.push(UnreadableObject { name, cause: cause.to_string() });
    }
}

async fn read_prefixes(snapshot: &Path, prefixes: Vec<String>) -> Result<BTreeMap<Bytes, Bytes>> {
    let path = snapshot.to_owned();
    run_blocking(snapshot, move || {
        let prefixes: Vec<&str> = prefixes.iter().map(String::as_str).collect();
        Ok(snapshot::read_prefixes(&path, &prefixes)?)
    })
    .await
}

fn saved_object(resource: &StoredResource, object: Value) -> Decoded<SavedObject> {
    let mut object: DynamicObject = serde_json::from_value(object)?;
    // The revision is that of the store in memory.
    object.metadata.resource_version = None;

    let Some(Ok(kind)) = object.types.as_ref().map(GroupVersionKind::try_from) else {
        return Err(<serde_json::Error as serde::de::Error>::missing_field("apiVersion").into());
    };
    Ok(SavedObject { resource: ApiResource::from_gvk_with_plural(&kind, &resource.plural), object })
}
