//! Finds the network addresses in a container's variables and arguments.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, EnvVar};
use kube_ctrl_informer::Field;

use super::object::Metadata;
use super::{Container, Observed};

/// The ends of the names of variables that usually hold an address.
const ADDRESS_SUFFIXES: [&str; 7] = ["_HOST", "_ADDR", "_ADDRESS", "_SERVER", "_ENDPOINT", "_URL", "_URI"];
const MAX_ADDRESSES: usize = 16;

/// A word that may be a host name, with its port if it has one.
pub(super) struct Address<'a> {
    /// The place where it is written, such as `variable DB_HOST`.
    pub(super) source: String,
    pub(super) host: &'a str,
    pub(super) port: Option<u16>,
    /// Whether the text cannot be something else, such as the image `app:1`.
    pub(super) is_certain: bool,
}

struct Variable<'a> {
    name: String,
    value: &'a str,
}

impl<'a> Address<'a> {
    /// Returns the first addresses in a container's variables and arguments. Secrets are not searched.
    pub(super) fn all(container: &'a Container<'_>, observed: &'a Observed) -> Vec<Self> {
        let variables = variables(container, observed);
        let in_variables = variables.iter().flat_map(|variable| {
            words(variable.value).filter_map(move |word| Self::parse(word, Some(variable.name.as_str())))
        });
        let in_arguments = container.arguments().flat_map(words).filter_map(|word| Self::parse(word, None));

        in_variables.chain(in_arguments).take(MAX_ADDRESSES).collect()
    }

    /// Parses a word of an argument, or of the value of `variable`.
    fn parse(word: &'a str, variable: Option<&str>) -> Option<Self> {
        // The credentials are removed before the path, since a password may contain a slash.
        let (scheme, rest) = word.split_once("://").unwrap_or(("", word));
        let rest = rest.rsplit_once('@').map_or(rest, |(_credentials, rest)| rest);
        let authority = rest.split_once(['/', '?']).map_or(rest, |(authority, _path)| authority);

        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (host, Some(port.parse::<u16>().ok()?)),
            None => (authority, default_port(scheme)),
        };
        let host = host.trim_end_matches('.');
        if !is_host_name(host) {
            return None;
        }

        // Almost any word is a valid host name, so it takes another sign of an address to be considered.
        let variable_name = variable.unwrap_or_default();
        let is_marked_as_address =
            !scheme.is_empty() || ADDRESS_SUFFIXES.iter().any(|suffix| variable_name.ends_with(suffix));
        let is_cluster_name = host.ends_with(".svc") || host.ends_with(".cluster.local");
        if !is_marked_as_address && !is_cluster_name && port.is_none() {
            return None;
        }

        // A port alone may be an image's tag, and a scheme alone may name a bucket, as in `s3://backups`.
        let is_certain =
            is_cluster_name || variable_name.ends_with("_HOST") || (is_marked_as_address && port.is_some());

        let source = match variable {
            Some(name) => format!("variable {name}"),
            None => "an argument".to_owned(),
        };
        Some(Self { source, host, port, is_certain })
    }
}

/// Whether a character can be part of one label of a host name.
pub(super) fn is_label_char(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '_')
}

fn is_host_name(host: &str) -> bool {
    host.starts_with(|character: char| character.is_ascii_lowercase())
        && host.chars().all(|character| character == '.' || is_label_char(character))
        && !matches!(host, "localhost" | "true" | "false")
}

fn default_port(scheme: &str) -> Option<u16> {
    match scheme {
        "http" => Some(80),
        "https" => Some(443),
        _ => None,
    }
}

fn words(value: &str) -> impl Iterator<Item = &str> {
    value.split(|character: char| character.is_whitespace() || ",;='\"".contains(character))
}

/// Returns the variables whose values are in the pod's spec or in a ConfigMap.
fn variables<'a>(container: &'a Container<'_>, observed: &'a Observed) -> Vec<Variable<'a>> {
    let namespace = container.pod.namespace();
    let mut variables = Vec::new();

    for env_from in container.spec.env_from.items() {
        let Some(source) = &env_from.config_map_ref else { continue };
        let Some(data) = config_map_data(namespace, &source.name, observed) else { continue };
        let prefix = env_from.prefix.as_deref().unwrap_or_default();
        for (key, value) in data {
            variables.push(Variable { name: format!("{prefix}{key}"), value });
        }
    }

    for entry in container.spec.env.items() {
        // An entry replaces an earlier definition, even if its own value is unknown.
        variables.retain(|variable| variable.name != entry.name);
        if let Some(value) = value_of(entry, namespace, observed) {
            variables.push(Variable { name: entry.name.clone(), value });
        }
    }
    variables
}

fn value_of<'a>(entry: &'a EnvVar, namespace: &str, observed: &'a Observed) -> Option<&'a str> {
    if let Some(value) = &entry.value {
        return Some(value.as_str());
    }

    let source = entry.value_from.as_ref()?.config_map_key_ref.as_ref()?;
    config_map_data(namespace, &source.name, observed)?.get(&source.key).map(String::as_str)
}

fn config_map_data<'a>(
    namespace: &str,
    name: &str,
    observed: &'a Observed,
) -> Option<&'a BTreeMap<String, String>> {
    observed.get::<ConfigMap>(namespace, name).found()?.data.as_ref()
}
