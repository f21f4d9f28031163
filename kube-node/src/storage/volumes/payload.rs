//! Computes the files of configMap, secret, downwardAPI and projected volumes, without I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path},
};

use k8s_openapi::api::core::v1::{DownwardAPIVolumeFile, KeyToPath, Pod, Volume, VolumeProjection};

use super::{
    atomic_writer::{FileProjection, VolumePayload},
    certificate::PodCertificateCredential,
    claim::declared_volumes,
    trust_bundle::trust_anchors,
};
use crate::{
    Error, Result,
    pod::{
        byte_budget::ByteBudget,
        downward_api::{DownwardApiContext, resolve_field_ref, resolve_resource_field_ref},
        security::pod_security_context,
        spec::security_contexts,
    },
    state::objects::{ObjectDependency, ReferencedObjects, config_map_entries, secret_entries},
};

const DEFAULT_MODE: i32 = 0o644;
/// The bytes that each file and directory of a volume counts beside its name and content.
const FILE_OVERHEAD: usize = 256;

/// The API objects, tokens and pod fields from which volume files are built.
#[derive(Debug, Default)]
pub(super) struct VolumePayloadInputs {
    pub(super) objects: ReferencedObjects,
    /// ServiceAccount tokens, by volume name and path.
    pub(super) tokens: BTreeMap<(String, String), String>,
    /// Pod certificates, by volume name and index in the volume's sources.
    pub(super) credentials: BTreeMap<(String, usize), PodCertificateCredential>,
    pub(super) fields: DownwardApiContext,
}

/// Returns the API objects that a pod's volumes refer to.
pub(crate) fn references(pod: &Pod) -> BTreeSet<ObjectDependency> {
    declared_volumes(pod).flat_map(volume_references).collect()
}

/// Returns whether any volume uses the downward API, whose values (labels, resources) may change while the
/// pod runs.
pub(crate) fn uses_downward_api(pod: &Pod) -> bool {
    declared_volumes(pod).any(|volume| {
        volume.downward_api.is_some() || projections(volume).iter().any(|part| part.downward_api.is_some())
    })
}

/// Returns the sources of a projected volume. Other volumes have none.
pub(super) fn projections(volume: &Volume) -> &[VolumeProjection] {
    volume.projected.as_ref().and_then(|projected| projected.sources.as_deref()).unwrap_or_default()
}

pub(super) fn volume_references(volume: &Volume) -> Vec<ObjectDependency> {
    let mut references = Vec::new();
    if let Some(source) = &volume.config_map {
        references.push(ObjectDependency::ConfigMap(source.name.clone()));
    }
    if let Some(source) = &volume.secret
        && let Some(name) = &source.secret_name
    {
        references.push(ObjectDependency::Secret(name.clone()));
    }

    for part in projections(volume) {
        if let Some(source) = &part.config_map {
            references.push(ObjectDependency::ConfigMap(source.name.clone()));
        }
        if let Some(source) = &part.secret {
            references.push(ObjectDependency::Secret(source.name.clone()));
        }
        if part.cluster_trust_bundle.is_some() {
            references.push(ObjectDependency::TrustBundles);
        }
    }
    references
}

/// Returns whether the kubelet writes the volume's files.
pub(super) fn has_payload(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
}

/// Returns the files of a volume, which count towards `budget`. A missing object or key that is not optional is an
/// error with upstream's message.
pub(super) fn payload(
    pod: &Pod,
    volume: &Volume,
    inputs: &VolumePayloadInputs,
    budget: &mut ByteBudget,
) -> Result<VolumePayload> {
    let mut out = PayloadBuilder { files: VolumePayload::new(), budget };
    if let Some(source) = &volume.config_map {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let keys = KeyToPathSelection::new(source.items.as_deref(), mode, source.optional);
        keys.add_files(SourceKind::ConfigMap, &source.name, inputs, &mut out)?;
    } else if let Some(source) = &volume.secret {
        let name = source.secret_name.as_deref().unwrap_or_default();
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let keys = KeyToPathSelection::new(source.items.as_deref(), mode, source.optional);
        keys.add_files(SourceKind::Secret, name, inputs, &mut out)?;
    } else if let Some(source) = &volume.downward_api {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        add_downward_api(pod, source.items.as_deref().unwrap_or_default(), mode, inputs, &mut out)?;
    } else if let Some(source) = &volume.projected {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let mut errors = Vec::new();
        for (index, part) in projections(volume).iter().enumerate() {
            if let Err(error) = add_projection(pod, volume, index, part, mode, inputs, &mut out) {
                // The errors of all sources are reported together, but an exhausted budget ends the work.
                out.budget.check()?;
                errors.push(error);
            }
        }
        aggregate(errors)?;
    }
    Ok(out.files)
}

struct PayloadBuilder<'a> {
    files: VolumePayload,
    budget: &'a mut ByteBudget,
}

impl PayloadBuilder<'_> {
    fn insert(&mut self, path: &str, data: &[u8], mode: i32, owner: Option<u32>) -> Result<()> {
        let depth = path.split('/').count();
        self.budget.take(path.len() + data.len() + depth * FILE_OVERHEAD)?;

        // Normalize the path: `./a//b` becomes `a/b`.
        let path = Path::new(path).components().filter(|part| *part != Component::CurDir).collect();
        self.files
            .insert(path, FileProjection { data: data.to_vec(), mode: mode.cast_unsigned() & 0o777, owner });
        Ok(())
    }
}

/// Fails with all distinct errors, if there are any.
fn aggregate(mut errors: Vec<Error>) -> Result<()> {
    let mut seen = BTreeSet::new();
    errors.retain(|error| seen.insert(error.to_string()));
    match errors.len() {
        0 => Ok(()),
        1 => Err(errors.remove(0)),
        _ => {
            let messages: Vec<String> = errors.iter().map(Error::to_string).collect();
            Err(Error::Failed(format!("[{}]", messages.join(", "))))
        }
    }
}

/// Adds the files of `part`, which is the source at `index` of a projected volume.
fn add_projection(
    pod: &Pod,
    volume: &Volume,
    index: usize,
    part: &VolumeProjection,
    mode: i32,
    inputs: &VolumePayloadInputs,
    out: &mut PayloadBuilder<'_>,
) -> Result<()> {
    if let Some(source) = &part.config_map {
        let keys = KeyToPathSelection::new(source.items.as_deref(), mode, source.optional);
        keys.add_files(SourceKind::ConfigMap, &source.name, inputs, out)?;
    }
    if let Some(source) = &part.secret {
        let keys = KeyToPathSelection::new(source.items.as_deref(), mode, source.optional);
        keys.add_files(SourceKind::Secret, &source.name, inputs, out)?;
    }
    if let Some(source) = &part.downward_api {
        add_downward_api(pod, source.items.as_deref().unwrap_or_default(), mode, inputs, out)?;
    }
    if let Some(source) = &part.service_account_token {
        let token = inputs.tokens.get(&(volume.name.clone(), source.path.clone()));
        let token = token.ok_or_else(|| Error::not_found("service account token", &source.path))?;
        insert_private(pod, out, &source.path, token, mode)?;
    }
    if let Some(source) = &part.cluster_trust_bundle {
        insert_private(pod, out, &source.path, &trust_anchors(source, &inputs.objects.trust_bundles)?, mode)?;
    }
    if let Some(source) = &part.pod_certificate {
        let credential = inputs.credentials.get(&(volume.name.clone(), index));
        let PodCertificateCredential { key, chain, .. } =
            credential.ok_or_else(|| Error::not_found("pod certificate", &source.signer_name))?;
        if let Some(path) = non_empty(source.credential_bundle_path.as_deref()) {
            insert_private(pod, out, path, &format!("{key}{chain}"), mode)?;
        }
        if let Some(path) = non_empty(source.key_path.as_deref()) {
            insert_private(pod, out, path, key, mode)?;
        }
        if let Some(path) = non_empty(source.certificate_chain_path.as_deref()) {
            insert_private(pod, out, path, chain, mode)?;
        }
    }
    Ok(())
}

fn non_empty(path: Option<&str>) -> Option<&str> {
    path.filter(|path| !path.is_empty())
}

/// Adds a file that is readable only by the pod's user or `fsGroup`, if the pod has either.
fn insert_private(pod: &Pod, out: &mut PayloadBuilder<'_>, path: &str, text: &str, mode: i32) -> Result<()> {
    let owner = common_run_as_user(pod);
    // Group read permission is added later, when `fsGroup` is applied.
    let mode = if owner.is_some() || pod_security_context(pod).fs_group.is_some() { 0o600 } else { mode };
    out.insert(path, text.as_bytes(), mode, owner)
}

/// Returns the `runAsUser` that all containers of the pod share, if there is one. That user owns the pod's tokens.
fn common_run_as_user(pod: &Pod) -> Option<u32> {
    let pod_user = pod_security_context(pod).run_as_user;
    let mut users =
        security_contexts(pod).map(|context| context.and_then(|own| own.run_as_user).or(pod_user));

    let first = users.next().flatten()?;
    if users.any(|user| user != Some(first)) {
        return None;
    }
    u32::try_from(first).ok()
}

/// The kind of an object whose keys become files. Its errors are worded as upstream's.
#[derive(Clone, Copy)]
enum SourceKind {
    ConfigMap,
    Secret,
}

impl SourceKind {
    /// Returns the data of the object `name` by key, or `None` if the object does not exist.
    fn data<'a>(self, objects: &'a ReferencedObjects, name: &str) -> Option<BTreeMap<&'a str, &'a [u8]>> {
        match self {
            Self::ConfigMap => Some(config_map_entries(objects.config_maps.get(name)?).collect()),
            Self::Secret => Some(secret_entries(objects.secrets.get(name)?).collect()),
        }
    }

    fn missing_object(self, name: &str) -> Error {
        Error::Failed(match self {
            Self::ConfigMap => format!("configmap {name:?} not found"),
            Self::Secret => format!("secret {name:?} not found"),
        })
    }

    fn missing_key(self, key: &str) -> Error {
        Error::Failed(match self {
            Self::ConfigMap => format!("configmap references non-existent config key: {key}"),
            Self::Secret => format!("references non-existent secret key: {key}"),
        })
    }
}

/// Selects which keys of a ConfigMap or Secret become files.
struct KeyToPathSelection<'a> {
    /// The selected keys and their paths. If empty, every key becomes a file of the same name.
    items: &'a [KeyToPath],
    mode: i32,
    optional: bool,
}

impl<'a> KeyToPathSelection<'a> {
    fn new(items: Option<&'a [KeyToPath]>, mode: i32, optional: Option<bool>) -> Self {
        Self { items: items.unwrap_or_default(), mode, optional: optional.unwrap_or_default() }
    }

    /// Adds a file for each selected key of the object `name`.
    fn add_files(
        &self,
        kind: SourceKind,
        name: &str,
        inputs: &VolumePayloadInputs,
        out: &mut PayloadBuilder<'_>,
    ) -> Result<()> {
        let data = match kind.data(&inputs.objects, name) {
            Some(data) => data,
            None if self.optional => return Ok(()),
            None => return Err(kind.missing_object(name)),
        };
        // Indexing the keys takes time even if none is selected.
        out.budget.take(data.len())?;
        if self.items.is_empty() {
            for (key, value) in data {
                out.insert(key, value, self.mode, None)?;
            }
            return Ok(());
        }

        for item in self.items {
            match data.get(item.key.as_str()) {
                Some(value) => out.insert(&item.path, value, item.mode.unwrap_or(self.mode), None)?,
                None if self.optional => {}
                None => return Err(kind.missing_key(&item.key)),
            }
        }
        Ok(())
    }
}

fn add_downward_api(
    pod: &Pod,
    items: &[DownwardAPIVolumeFile],
    mode: i32,
    inputs: &VolumePayloadInputs,
    out: &mut PayloadBuilder<'_>,
) -> Result<()> {
    for item in items {
        let value = match (&item.field_ref, &item.resource_field_ref) {
            (Some(selector), _) => resolve_field_ref(pod, selector, &inputs.fields)?,
            (None, Some(selector)) => resolve_resource_field_ref(pod, selector, None, &inputs.fields)?,
            (None, None) => continue,
        };
        out.insert(&item.path, value.as_bytes(), item.mode.unwrap_or(mode), None)?;
    }
    Ok(())
}
