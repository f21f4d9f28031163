//! Executes a credential provider plugin and caches its responses.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::Access;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::config::{CredentialProviderSpec, GoDuration, ServiceAccountTokenCacheType, TokenAttributes};
use crate::{Error, Result, host::locks::KeyedLocks};

/// The timeout for one plugin execution, the same as upstream.
const EXEC_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum bytes read from each of a plugin's stdout and stderr.
const MAX_OUTPUT_BYTES: u64 = 256 << 10;
/// The maximum number of cached responses per plugin.
const MAX_CACHE_ENTRIES: usize = 128;

/// Credentials by registry pattern, like the `auths` map of a Docker configuration.
type CredentialsByRegistry = Map<String, Value>;

/// The service account of the pod that an image is pulled for.
#[derive(Clone)]
pub(crate) struct ServiceAccountInfo {
    pub(crate) uid: String,
    pub(crate) token: String,
    pub(crate) annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CredentialProviderResponse {
    api_version: String,
    kind: String,
    cache_key_type: CacheKeyType,
    cache_duration: Option<GoDuration>,
    auth: Option<CredentialsByRegistry>,
}

#[derive(Clone, Copy, Deserialize)]
enum CacheKeyType {
    Image,
    Registry,
    Global,
}

pub(crate) struct CredentialProviderPlugin {
    provider: CredentialProviderSpec,
    binary: PathBuf,
    cache: Mutex<BTreeMap<String, (Instant, CredentialsByRegistry)>>,
    /// Lets the replicas of a pod share one run of the plugin, while other images and accounts do not wait for it.
    locks: KeyedLocks<String>,
}

impl std::fmt::Debug for CredentialProviderPlugin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CredentialProviderPlugin").field("binary", &self.binary).finish_non_exhaustive()
    }
}

impl CredentialProviderPlugin {
    pub(super) fn new(provider: CredentialProviderSpec, bin_dir: &Path) -> Result<Self> {
        let binary = bin_dir.join(&provider.name);
        match rustix::fs::access(&binary, Access::EXEC_OK) {
            Ok(()) => Ok(Self { provider, binary, cache: Mutex::default(), locks: KeyedLocks::default() }),
            Err(error) => {
                Err(Error::Invalid(format!("credential provider plugin {}: {error}", binary.display())))
            }
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.provider.name
    }

    pub(crate) fn match_images(&self) -> &[String] {
        &self.provider.match_images
    }

    pub(crate) fn token_attributes(&self) -> Option<&TokenAttributes> {
        self.provider.token_attributes.as_ref()
    }

    /// Returns the credentials for `image`, a repository name including its registry.
    pub(crate) async fn provide(
        &self,
        image: &str,
        account: Option<&ServiceAccountInfo>,
    ) -> Result<CredentialsByRegistry, String> {
        let key = |kind| self.cache_key(kind, image, account);
        let _guard = self.locks.lock(&key(CacheKeyType::Image)).await;
        if let Some(auths) = self.cached(image, account) {
            return Ok(auths);
        }

        let response = self.request_credentials(image, account).await?;
        let auths = response.auth.unwrap_or_default();
        let ttl = response.cache_duration.unwrap_or(self.provider.default_cache_duration);
        let is_token = |auth: &Value| account.is_some_and(|account| auth["password"] == *account.token);
        if !self.caches_by_token() && auths.values().any(is_token) {
            return Err("it returned the service account token as the password, which needs cacheType Token"
                .to_owned());
        }

        let mut cache = self.cache.lock();
        if let Some(expires_at) =
            Instant::now().checked_add(ttl.0).filter(|_| cache.len() < MAX_CACHE_ENTRIES)
        {
            cache.insert(key(response.cache_key_type), (expires_at, auths.clone()));
        }
        Ok(auths)
    }

    fn cached(&self, image: &str, account: Option<&ServiceAccountInfo>) -> Option<CredentialsByRegistry> {
        let mut cache = self.cache.lock();
        cache.retain(|_, (expires_at, _)| *expires_at > Instant::now());
        let kinds = [CacheKeyType::Image, CacheKeyType::Registry, CacheKeyType::Global];
        let (_, auths) =
            kinds.into_iter().find_map(|kind| cache.get(&self.cache_key(kind, image, account)))?;
        Some(auths.clone())
    }

    fn caches_by_token(&self) -> bool {
        self.token_attributes()
            .is_some_and(|attributes| attributes.cache_type == ServiceAccountTokenCacheType::Token)
    }

    /// Builds the cache key. It includes the service account, so that credentials are never shared between
    /// accounts.
    fn cache_key(&self, kind: CacheKeyType, image: &str, account: Option<&ServiceAccountInfo>) -> String {
        let scope = match kind {
            CacheKeyType::Image => image,
            CacheKeyType::Registry => image.split('/').next().unwrap_or(image),
            CacheKeyType::Global => "",
        };
        let whose = account.map(|account| {
            (&account.uid, &account.annotations, self.caches_by_token().then_some(&account.token))
        });
        format!("{scope} {whose:?}")
    }

    async fn request_credentials(
        &self,
        image: &str,
        account: Option<&ServiceAccountInfo>,
    ) -> Result<CredentialProviderResponse, String> {
        let version = &self.provider.api_version;
        let mut request = json!({"apiVersion": version, "kind": "CredentialProviderRequest", "image": image});
        if let Some(account) = account {
            request["serviceAccountToken"] = json!(account.token);
            request["serviceAccountAnnotations"] = json!(account.annotations);
        }
        let output = tokio::time::timeout(EXEC_TIMEOUT, self.run(format!("{request}\n"))).await;
        let output = output.map_err(|_| "timed out")?.map_err(|error| error.to_string())?;
        // Discard the error from parsing the plugin's response, since it might quote a password.
        let response: CredentialProviderResponse = serde_json::from_slice(&output)
            .map_err(|_| "its output is not a valid CredentialProviderResponse")?;
        match response.kind == "CredentialProviderResponse" && response.api_version == *version {
            true => Ok(response),
            false => Err(format!("its output is not a CredentialProviderResponse of {version}")),
        }
    }

    async fn run(&self, request: String) -> std::io::Result<Vec<u8>> {
        let mut command = tokio::process::Command::new(&self.binary);
        command.args(self.provider.args.iter().flatten());
        command.envs(self.provider.env.iter().flatten().map(|variable| (&variable.name, &variable.value)));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdin = child.stdin.take();
        // Ignore write errors, because a plugin need not read its request.
        let write = async move { stdin?.write_all(request.as_bytes()).await.ok() };
        let (_, output, errors) =
            tokio::join!(write, read_bounded(child.stdout.take()), read_bounded(child.stderr.take()));
        match child.wait().await? {
            status if status.success() => Ok(output),
            status => Err(std::io::Error::other(format!(
                "{status}: {:.1000}",
                String::from_utf8_lossy(&errors).trim()
            ))),
        }
    }
}

async fn read_bounded(output: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(output) = output {
        let _partial_read = output.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await;
    }
    bytes
}
