//! Resolves the environment variables of containers.
//!
//! A variable in `env` overrides one from `envFrom`, and both override the variables of Services. Every value counts
//! towards a [`ByteBudget`], because a small spec can repeat a large value many times.

pub(crate) mod file;
mod service_links;

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use k8s_openapi::api::core::v1::{
    ConfigMapKeySelector, Container, EnvFromSource, EnvVar, EnvVarSource, Pod, SecretKeySelector, Service,
};

use self::service_links::service_variables;
use crate::{
    Error, Result,
    pod::{
        byte_budget::{ByteBudget, ENTRY_OVERHEAD},
        downward_api::{DownwardApiContext, resolve_field_ref, resolve_resource_field_ref},
        expand::expand,
    },
    state::objects::{ObjectDependency, ReferencedObjects, secret_entries},
};

/// The most that Linux passes to a program as its environment and arguments, with the largest stack.
const MAX_EXEC_BYTES: usize = 6 << 20;

/// The inputs for resolving environment variables: the ConfigMaps and Secrets named by [`references`], Services and
/// downward API fields.
#[derive(Debug, Default)]
pub(crate) struct EnvVarSources {
    pub(crate) objects: ReferencedObjects,
    pub(crate) services: Vec<Arc<Service>>,
    pub(crate) fields: DownwardApiContext,
    /// The env files for `fileKeyRef`. `None` on a node that writes no files.
    pub(crate) files: Option<file::EnvFiles>,
}

/// Returns the ConfigMaps and Secrets that a container's environment references.
pub(crate) fn references(container: &Container) -> BTreeSet<ObjectDependency> {
    let mut references = BTreeSet::new();

    for source in container.env_from.iter().flatten() {
        if let Some(config_map) = &source.config_map_ref {
            references.insert(ObjectDependency::ConfigMap(config_map.name.clone()));
        }
        if let Some(secret) = &source.secret_ref {
            references.insert(ObjectDependency::Secret(secret.name.clone()));
        }
    }

    for var in container.env.iter().flatten() {
        let Some(source) = &var.value_from else { continue };
        if let Some(config_map) = &source.config_map_key_ref {
            references.insert(ObjectDependency::ConfigMap(config_map.name.clone()));
        }
        if let Some(secret) = &source.secret_key_ref {
            references.insert(ObjectDependency::Secret(secret.name.clone()));
        }
    }
    references
}

/// Returns the budget for a container's environment and arguments, of at most `limit` bytes.
pub(crate) fn budget(limit: usize) -> ByteBudget {
    ByteBudget::new("the container's environment and arguments", limit.min(MAX_EXEC_BYTES))
}

/// Resolves a container's environment variables, in order. A missing object or key fails with `Invalid` and
/// upstream's message.
pub(crate) fn resolve(
    pod: &Pod,
    container: &Container,
    sources: &EnvVarSources,
    budget: &mut ByteBudget,
) -> Result<Vec<(String, String)>> {
    let services = service_variables(pod, &sources.services, budget)
        .map_err(|error| Error::Invalid(format!("Service variables (enableServiceLinks): {error}")))?;

    let mut variables = Variables::default();
    for source in container.env_from.iter().flatten() {
        resolve_env_from(source, &sources.objects, &mut variables, budget)?;
    }

    for var in container.env.iter().flatten() {
        let name = &var.name;
        let too_large = |error| Error::Invalid(format!("variable {name:.100}: {error}"));

        let value = match (&var.value, &var.value_from) {
            (Some(value), _) if !value.is_empty() => expand(value, budget, |name| {
                variables.get(name).or_else(|| services.get(name).map(String::as_str))
            })
            .map_err(too_large)?,
            (_, Some(source)) => {
                // A missing optional reference leaves an earlier value in place.
                let Some(value) = resolve_value_from(pod, container, var, source, sources)? else { continue };
                budget.take(value.len()).map_err(too_large)?;
                value
            }
            _ => String::new(),
        };
        budget.take(name.len() + ENTRY_OVERHEAD).map_err(too_large)?;
        variables.set(name.clone(), value);
    }

    for (name, value) in services {
        if variables.get(&name).is_none() {
            variables.set(name, value);
        }
    }
    Ok(variables.into_list())
}

/// Variables in the order in which they were last set.
#[derive(Default)]
struct Variables {
    by_name: HashMap<String, Variable>,
    next_position: usize,
}

struct Variable {
    position: usize,
    value: String,
}

impl Variables {
    fn get(&self, name: &str) -> Option<&str> {
        self.by_name.get(name).map(|variable| variable.value.as_str())
    }

    fn set(&mut self, name: String, value: String) {
        self.by_name.insert(name, Variable { position: self.next_position, value });
        self.next_position += 1;
    }

    /// Sets a variable from an `envFrom` source, if it fits the budget.
    fn import(&mut self, prefix: &str, key: &str, value: String, budget: &mut ByteBudget) -> Result<()> {
        let size = prefix.len() + key.len() + value.len() + ENTRY_OVERHEAD;
        budget.take(size).map_err(|error| Error::Invalid(format!("envFrom: {error}")))?;
        self.set(format!("{prefix}{key}"), value);
        Ok(())
    }

    fn into_list(self) -> Vec<(String, String)> {
        let mut all: Vec<_> = self.by_name.into_iter().collect();
        all.sort_unstable_by_key(|(_, variable)| variable.position);
        all.into_iter().map(|(name, variable)| (name, variable.value)).collect()
    }
}

fn resolve_env_from(
    source: &EnvFromSource,
    objects: &ReferencedObjects,
    variables: &mut Variables,
    budget: &mut ByteBudget,
) -> Result<()> {
    let prefix = source.prefix.as_deref().unwrap_or_default();

    if let Some(reference) = &source.config_map_ref {
        if let Some(config_map) = objects.config_maps.get(&reference.name) {
            for (key, value) in config_map.data.iter().flatten() {
                variables.import(prefix, key, value.clone(), budget)?;
            }
        } else if reference.optional != Some(true) {
            return Err(not_found_error("configmap", &reference.name));
        }
    }

    if let Some(reference) = &source.secret_ref {
        if let Some(secret) = objects.secrets.get(&reference.name) {
            for (key, value) in secret_entries(secret) {
                variables.import(prefix, key, decode_value(value), budget)?;
            }
        } else if reference.optional != Some(true) {
            return Err(not_found_error("secret", &reference.name));
        }
    }
    Ok(())
}

/// Resolves one `valueFrom` source. Returns `None` if an optional reference is missing.
fn resolve_value_from(
    pod: &Pod,
    container: &Container,
    var: &EnvVar,
    source: &EnvVarSource,
    sources: &EnvVarSources,
) -> Result<Option<String>> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();

    if let Some(selector) = &source.field_ref {
        return resolve_field_ref(pod, selector, &sources.fields).map(Some);
    }
    if let Some(selector) = &source.resource_field_ref {
        return resolve_resource_field_ref(pod, selector, Some(&container.name), &sources.fields).map(Some);
    }
    if let Some(selector) = &source.file_key_ref {
        let Some(files) = &sources.files else { return Ok(None) };
        return file::value(files, selector);
    }
    if let Some(selector) = &source.config_map_key_ref {
        return config_map_value(selector, namespace, &sources.objects);
    }
    if let Some(selector) = &source.secret_key_ref {
        return secret_value(selector, namespace, &sources.objects);
    }
    Err(Error::Invalid(format!("environment variable {} has no supported source", var.name)))
}

fn config_map_value(
    selector: &ConfigMapKeySelector,
    namespace: &str,
    objects: &ReferencedObjects,
) -> Result<Option<String>> {
    let ConfigMapKeySelector { name, key, optional } = selector;
    let config_map = objects.config_maps.get(name);

    match config_map.and_then(|config_map| config_map.data.as_ref()?.get(key)) {
        Some(value) => Ok(Some(value.clone())),
        None if *optional == Some(true) => Ok(None),
        None if config_map.is_none() => Err(not_found_error("configmap", name)),
        None => Err(Error::Invalid(format!("couldn't find key {key} in ConfigMap {namespace}/{name}"))),
    }
}

fn secret_value(
    selector: &SecretKeySelector,
    namespace: &str,
    objects: &ReferencedObjects,
) -> Result<Option<String>> {
    let SecretKeySelector { name, key, optional } = selector;
    let secret = objects.secrets.get(name);

    match secret.and_then(|secret| secret.data.as_ref()?.get(key)) {
        Some(value) => Ok(Some(decode_value(&value.0))),
        None if *optional == Some(true) => Ok(None),
        None if secret.is_none() => Err(not_found_error("secret", name)),
        None => Err(Error::Invalid(format!("couldn't find key {key} in Secret {namespace}/{name}"))),
    }
}

fn not_found_error(kind: &str, name: &str) -> Error {
    Error::Invalid(format!("{kind} \"{name}\" not found"))
}

/// Decodes a variable's value, replacing each invalid byte with U+FFFD. A container under containerd or CRI-O sees
/// the same, because an OCI runtime reads the environment from JSON. `from_utf8_lossy` would replace a truncated
/// sequence as a whole.
pub(crate) fn decode_value(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

#[cfg(test)]
mod tests;
