//! Parses and validates a `CredentialProviderConfig`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Deserializer};

const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct CredentialProviderConfig {
    api_version: String,
    kind: String,
    providers: Vec<CredentialProviderSpec>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct CredentialProviderSpec {
    pub(super) name: String,
    pub(super) match_images: Vec<String>,
    pub(super) default_cache_duration: GoDuration,
    pub(super) api_version: String,
    pub(super) args: Option<Vec<String>>,
    pub(super) env: Option<Vec<ExecEnvVar>>,
    pub(super) token_attributes: Option<TokenAttributes>,
}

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

/// Reads the providers from a file, or from a directory's files in name order.
pub(super) fn read(path: &Path) -> Result<Vec<CredentialProviderSpec>, String> {
    let mut providers: Vec<CredentialProviderSpec> = Vec::new();
    for file in config_files(path).map_err(|error| format!("{}: {error}", path.display()))? {
        let with_path = |cause: String| format!("{}: {cause}", file.display());
        for provider in
            parse(&kube_shared_base::text::read(&file).map_err(|error| with_path(error.to_string()))?)
                .map_err(with_path)?
        {
            if providers.iter().any(|other| other.name == provider.name) {
                return Err(with_path(format!("duplicate provider name {:?}", provider.name)));
            }
            providers.push(provider);
        }
    }
    if providers.is_empty() {
        Err(format!("{}: at least one provider is required", path.display()))
    } else {
        Ok(providers)
    }
}

fn config_files(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files =
        fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| {
        file.is_file()
            && file.extension().is_some_and(|extension| {
                ["json", "yaml", "yml"].iter().any(|supported| extension == *supported)
            })
    });
    files.sort_unstable();
    Ok(files)
}

fn parse(text: &str) -> Result<Vec<CredentialProviderSpec>, String> {
    let document: CredentialProviderConfig =
        kube_api_values::yaml::from_str(text).map_err(|error| error.to_string())?;
    if document.kind != "CredentialProviderConfig"
        || !is_supported_version(&document.api_version, "kubelet.config.k8s.io/")
    {
        return Err("expected a CredentialProviderConfig of kubelet.config.k8s.io/v1".to_owned());
    }
    match document.providers.iter().find_map(|provider| Some((provider, provider.validation_error()?))) {
        Some((provider, message)) => Err(format!("provider {:?}: {message}", provider.name)),
        None => Ok(document.providers),
    }
}

fn is_supported_version(text: &str, group: &str) -> bool {
    text.strip_prefix(group).is_some_and(|version| VERSIONS.contains(&version))
}

impl CredentialProviderSpec {
    fn validation_error(&self) -> Option<&'static str> {
        let token =
            |is_invalid: fn(&TokenAttributes) -> bool| self.token_attributes.as_ref().is_some_and(is_invalid);
        let checks = [
            (
                matches!(&*self.name, "" | "." | "..") || self.name.contains(['/', ' ']),
                "the name must be a file name without spaces",
            ),
            (
                !is_supported_version(&self.api_version, "credentialprovider.kubelet.k8s.io/"),
                "unsupported apiVersion",
            ),
            (self.match_images.is_empty(), "at least one item in matchImages is required"),
            (
                token(|_| true) && !self.api_version.ends_with("/v1"),
                "tokenAttributes needs credentialprovider.kubelet.k8s.io/v1",
            ),
            (
                token(|token| token.service_account_token_audience.is_empty()),
                "serviceAccountTokenAudience is required",
            ),
            (
                token(|token| {
                    !token.require_service_account
                        && !token.required_service_account_annotation_keys.is_empty()
                }),
                "requiredServiceAccountAnnotationKeys needs requireServiceAccount",
            ),
        ];
        checks.into_iter().find_map(|(is_invalid, message)| is_invalid.then_some(message))
    }
}
