//! Executes a credential provider plugin and caches its responses.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::Access;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStdin, Command};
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

/// A plugin has provided no usable credentials.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProvideError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("timed out")]
    TimedOut,
    #[error("{status}: {stderr:.1000}")]
    Exited { status: ExitStatus, stderr: String },
    /// The parser's error is left out, since it might quote a password.
    #[error("its output is not a valid CredentialProviderResponse")]
    MalformedResponse,
    #[error("its output is not a CredentialProviderResponse of {expected_version}")]
    UnexpectedResponse { expected_version: String },
    #[error("it returned the service account token as the password, which needs cacheType Token")]
    TokenAsPassword,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CredentialProviderRequest<'a> {
    api_version: &'a str,
    image: &'a str,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_account_annotations: Option<&'a BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_account_token: Option<&'a str>,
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

/// The images for which a response may be reused.
#[derive(Clone, Copy, Deserialize)]
enum CacheKeyType {
    Image,
    Registry,
    Global,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct CacheKey {
    /// The image or the registry that a response is for, or `None` if it is for all images.
    scope: Option<String>,
    /// Keeps credentials from being shared between service accounts.
    account: Option<AccountKey>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct AccountKey {
    uid: String,
    annotations: BTreeMap<String, String>,
    /// Set if the plugin's `cacheType` is `Token`.
    token: Option<String>,
}

struct CacheEntry {
    expires_at: Instant,
    auths: CredentialsByRegistry,
}

/// A plugin's binary, with the cache of its responses.
pub(crate) struct CredentialProviderPlugin {
    provider: CredentialProviderSpec,
    binary: PathBuf,
    cache: Mutex<BTreeMap<CacheKey, CacheEntry>>,
    /// Lets the replicas of a pod share one run of the plugin, while other images and accounts do not wait for it.
    locks: KeyedLocks<CacheKey>,
}

impl std::fmt::Debug for CredentialProviderPlugin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CredentialProviderPlugin").field("binary", &self.binary).finish_non_exhaustive()
    }
}

impl CredentialProviderPlugin {
    /// Fails unless the provider's binary in `bin_dir` is executable.
    pub(super) fn new(provider: CredentialProviderSpec, bin_dir: &Path) -> Result<Self> {
        let binary = bin_dir.join(&provider.name);
        if let Err(error) = rustix::fs::access(&binary, Access::EXEC_OK) {
            return Err(Error::Invalid(format!("credential provider plugin {}: {error}", binary.display())));
        }
        Ok(Self { provider, binary, cache: Mutex::default(), locks: KeyedLocks::default() })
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
    ) -> Result<CredentialsByRegistry, ProvideError> {
        let _guard = self.locks.lock(&self.cache_key(CacheKeyType::Image, image, account)).await;
        if let Some(auths) = self.cached(image, account) {
            return Ok(auths);
        }

        let response = self.request_credentials(image, account).await?;
        let auths = response.auth.unwrap_or_default();

        // Cached for the whole account, one pod's token would become the password of other pods.
        if !self.caches_by_token()
            && let Some(account) = account
            && auths.values().any(|auth| auth["password"] == *account.token)
        {
            return Err(ProvideError::TokenAsPassword);
        }

        let GoDuration(ttl) = response.cache_duration.unwrap_or(self.provider.default_cache_duration);
        let mut cache = self.cache.lock();
        if cache.len() < MAX_CACHE_ENTRIES
            && let Some(expires_at) = Instant::now().checked_add(ttl)
        {
            let key = self.cache_key(response.cache_key_type, image, account);
            cache.insert(key, CacheEntry { expires_at, auths: auths.clone() });
        }
        Ok(auths)
    }

    /// Drops the expired entries, and returns the most specific one that applies.
    fn cached(&self, image: &str, account: Option<&ServiceAccountInfo>) -> Option<CredentialsByRegistry> {
        let mut cache = self.cache.lock();
        cache.retain(|_, entry| entry.expires_at > Instant::now());

        let kinds = [CacheKeyType::Image, CacheKeyType::Registry, CacheKeyType::Global];
        let entry = kinds.into_iter().find_map(|kind| cache.get(&self.cache_key(kind, image, account)))?;
        Some(entry.auths.clone())
    }

    fn caches_by_token(&self) -> bool {
        self.token_attributes()
            .is_some_and(|attributes| attributes.cache_type == ServiceAccountTokenCacheType::Token)
    }

    fn cache_key(&self, kind: CacheKeyType, image: &str, account: Option<&ServiceAccountInfo>) -> CacheKey {
        let scope = match kind {
            CacheKeyType::Image => Some(image),
            CacheKeyType::Registry => image.split('/').next(),
            CacheKeyType::Global => None,
        };
        let account = account.map(|account| AccountKey {
            uid: account.uid.clone(),
            annotations: account.annotations.clone(),
            token: if self.caches_by_token() { Some(account.token.clone()) } else { None },
        });
        CacheKey { scope: scope.map(str::to_owned), account }
    }

    async fn request_credentials(
        &self,
        image: &str,
        account: Option<&ServiceAccountInfo>,
    ) -> Result<CredentialProviderResponse, ProvideError> {
        let version = &self.provider.api_version;
        let request = CredentialProviderRequest {
            api_version: version,
            image,
            kind: "CredentialProviderRequest",
            service_account_annotations: account.map(|account| &account.annotations),
            service_account_token: account.map(|account| account.token.as_str()),
        };
        let request = serde_json::to_string(&request).expect("a request consists of strings");

        let output = tokio::time::timeout(EXEC_TIMEOUT, self.run(format!("{request}\n")))
            .await
            .map_err(|_| ProvideError::TimedOut)??;

        let response: CredentialProviderResponse =
            serde_json::from_slice(&output).map_err(|_| ProvideError::MalformedResponse)?;
        if response.kind != "CredentialProviderResponse" || response.api_version != *version {
            return Err(ProvideError::UnexpectedResponse { expected_version: version.clone() });
        }
        Ok(response)
    }

    /// Runs the binary with `request` on its stdin, and returns its stdout. Cancelling kills the process.
    async fn run(&self, request: String) -> Result<Vec<u8>, ProvideError> {
        let env = self.provider.env.iter().flatten().map(|variable| (&variable.name, &variable.value));
        let mut child = Command::new(&self.binary)
            .args(self.provider.args.iter().flatten())
            .envs(env)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;

        // Serve all pipes at once, because the plugin blocks on one that is full.
        let ((), stdout, stderr) = tokio::join!(
            write_request(child.stdin.take(), request),
            read_bounded(child.stdout.take()),
            read_bounded(child.stderr.take()),
        );

        let status = child.wait().await?;
        if !status.success() {
            let stderr = String::from_utf8_lossy(&stderr).trim().to_owned();
            return Err(ProvideError::Exited { status, stderr });
        }
        Ok(stdout)
    }
}

/// Writes the request, and closes the pipe.
async fn write_request(stdin: Option<ChildStdin>, request: String) {
    if let Some(mut stdin) = stdin {
        // Ignore write errors, because a plugin need not read its request.
        let _ = stdin.write_all(request.as_bytes()).await;
    }
}

async fn read_bounded(output: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(output) = output {
        // A read error truncates the output, which then fails to parse.
        let _ = output.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await;
    }
    bytes
}
