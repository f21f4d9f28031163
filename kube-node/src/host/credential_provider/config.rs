//! Parses and validates a `CredentialProviderConfig`.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use kube_api_values::yaml;
use serde::{Deserialize, Deserializer};

/// The supported versions of both the configuration's and the plugins' API group.
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];
/// The extensions of the files that are read from a configuration directory.
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct CredentialProviderConfig {
    api_version: String,
    kind: String,
    providers: Vec<CredentialProviderSpec>,
}

/// The configuration of one plugin.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct CredentialProviderSpec {
    /// The file name of the plugin's binary.
    pub(super) name: String,
    pub(super) match_images: Vec<String>,
    pub(super) default_cache_duration: GoDuration,
    pub(super) api_version: String,
    pub(super) args: Option<Vec<String>>,
    pub(super) env: Option<Vec<ExecEnvVar>>,
    pub(super) token_attributes: Option<TokenAttributes>,
}

/// An environment variable of a plugin. `Debug` omits its value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExecEnvVar {
    pub(super) name: String,
    pub(super) value: String,
}

impl std::fmt::Debug for ExecEnvVar {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

/// Configures which service account token and annotations a plugin receives.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct TokenAttributes {
    pub(crate) service_account_token_audience: String,
    pub(super) cache_type: ServiceAccountTokenCacheType,
    pub(crate) require_service_account: bool,
    #[serde(default)]
    pub(crate) required_service_account_annotation_keys: Vec<String>,
    #[serde(default)]
    pub(crate) optional_service_account_annotation_keys: Vec<String>,
}

/// Selects whether credentials are cached for one token, or for all tokens of a service account.
#[derive(Debug, PartialEq, Deserialize)]
pub(super) enum ServiceAccountTokenCacheType {
    Token,
    ServiceAccount,
}

/// A Go-style duration, such as `12h`, `1m30s` or `0`.
#[derive(Debug, Clone, Copy)]
pub(super) struct GoDuration(pub(super) Duration);

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        let duration = kube_api_values::duration::parse_unsigned(&text);
        duration.map(Self).map_err(|_| serde::de::Error::custom(format!("invalid duration {text:?}")))
    }
}

/// A configuration file or directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {kind}", path.display())]
pub(super) struct ConfigError {
    path: PathBuf,
    kind: ConfigErrorKind,
}

impl ConfigError {
    fn new(path: &Path, kind: impl Into<ConfigErrorKind>) -> Self {
        Self { path: path.to_owned(), kind: kind.into() }
    }
}

#[derive(Debug, thiserror::Error)]
enum ConfigErrorKind {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Parse(#[from] yaml::Error),
    #[error("expected a CredentialProviderConfig of kubelet.config.k8s.io/v1")]
    UnsupportedDocument,
    #[error("provider {name:?}: {message}")]
    InvalidProvider { name: String, message: &'static str },
    #[error("duplicate provider name {0:?}")]
    DuplicateProvider(String),
    #[error("at least one provider is required")]
    NoProviders,
}

/// Reads the providers from a file, or from a directory's files in name order.
pub(super) fn read(path: &Path) -> Result<Vec<CredentialProviderSpec>, ConfigError> {
    let files = config_files(path).map_err(|error| ConfigError::new(path, error))?;

    let mut providers: Vec<CredentialProviderSpec> = Vec::new();
    for file in files {
        for provider in read_file(&file).map_err(|kind| ConfigError::new(&file, kind))? {
            if providers.iter().any(|other| other.name == provider.name) {
                return Err(ConfigError::new(&file, ConfigErrorKind::DuplicateProvider(provider.name)));
            }
            providers.push(provider);
        }
    }

    if providers.is_empty() {
        return Err(ConfigError::new(path, ConfigErrorKind::NoProviders));
    }
    Ok(providers)
}

fn config_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        let extension = file.extension().unwrap_or_default();
        if file.is_file() && EXTENSIONS.iter().any(|supported| extension == *supported) {
            files.push(file);
        }
    }
    files.sort_unstable();
    Ok(files)
}

fn read_file(file: &Path) -> Result<Vec<CredentialProviderSpec>, ConfigErrorKind> {
    let text = kube_shared_base::text::read(file)?;
    let document: CredentialProviderConfig = yaml::from_str(&text)?;
    if document.kind != "CredentialProviderConfig"
        || !is_supported_version(&document.api_version, "kubelet.config.k8s.io/")
    {
        return Err(ConfigErrorKind::UnsupportedDocument);
    }

    for provider in &document.providers {
        if let Some(message) = provider.validation_error() {
            return Err(ConfigErrorKind::InvalidProvider { name: provider.name.clone(), message });
        }
    }
    Ok(document.providers)
}

fn is_supported_version(text: &str, group: &str) -> bool {
    text.strip_prefix(group).is_some_and(|version| VERSIONS.contains(&version))
}

impl CredentialProviderSpec {
    /// Returns the validation message of the first rule that the provider breaks.
    fn validation_error(&self) -> Option<&'static str> {
        // The name is joined to the directory of the binaries, and must not lead out of it.
        if matches!(self.name.as_str(), "" | "." | "..") || self.name.contains(['/', ' ']) {
            return Some("the name must be a file name without spaces");
        }
        if !is_supported_version(&self.api_version, "credentialprovider.kubelet.k8s.io/") {
            return Some("unsupported apiVersion");
        }
        if self.match_images.is_empty() {
            return Some("at least one item in matchImages is required");
        }

        if let Some(token) = &self.token_attributes {
            if !self.api_version.ends_with("/v1") {
                return Some("tokenAttributes needs credentialprovider.kubelet.k8s.io/v1");
            }
            if token.service_account_token_audience.is_empty() {
                return Some("serviceAccountTokenAudience is required");
            }
            if !token.require_service_account && !token.required_service_account_annotation_keys.is_empty() {
                return Some("requiredServiceAccountAnnotationKeys needs requireServiceAccount");
            }
        }
        None
    }
}
