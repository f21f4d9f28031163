//! Running one plugin, and keeping its answers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::fs::Access;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::config::{CacheType, GoDuration, Provider, TokenAttributes};
use crate::{Error, Result};

/// How long a plugin may run; upstream's value.
const PATIENCE: Duration = Duration::from_secs(60);
/// The most bytes that are read of each of its outputs.
const MAX_OUTPUT: u64 = 256 << 10;
/// How many of its answers are kept.
const MAX_CACHED: usize = 128;

/// Places and their credentials, as in a Docker configuration.
type Auths = Map<String, Value>;

/// The service account of the pod that an image is for.
#[derive(Clone)]
pub(crate) struct Account {
    pub(crate) uid: String,
    pub(crate) token: String,
    pub(crate) annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    api_version: String,
    kind: String,
    cache_key_type: KeyType,
    cache_duration: Option<GoDuration>,
    auth: Option<Auths>,
}

#[derive(Clone, Copy, Deserialize)]
enum KeyType {
    Image,
    Registry,
    Global,
}

pub(crate) struct Plugin {
    provider: Provider,
    program: PathBuf,
    /// Locked while the plugin runs, so that replicas ask once.
    cache: tokio::sync::Mutex<BTreeMap<String, (Instant, Auths)>>,
}

impl std::fmt::Debug for Plugin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Plugin").field("program", &self.program).finish_non_exhaustive()
    }
}

impl Plugin {
    pub(super) fn new(provider: Provider, bin_dir: &Path) -> Result<Self> {
        let program = bin_dir.join(&provider.name);
        match rustix::fs::access(&program, Access::EXEC_OK) {
            Ok(()) => Ok(Self { provider, program, cache: Default::default() }),
            Err(error) => {
                Err(Error::Invalid(format!("credential provider plugin {}: {error}", program.display())))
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

    /// The credentials for `image`, a repository with its registry.
    pub(crate) async fn provide(&self, image: &str, account: Option<&Account>) -> Result<Auths, String> {
        let (mut cache, key) = (self.cache.lock().await, |kind| self.key(kind, image, account));
        cache.retain(|_, (until, _)| *until > Instant::now());
        if let Some((_, auths)) = [KeyType::Image, KeyType::Registry, KeyType::Global]
            .iter()
            .find_map(|kind| cache.get(&key(*kind)))
        {
            return Ok(auths.clone());
        }
        let response = self.ask(image, account).await?;
        let (auths, life) = (
            response.auth.unwrap_or_default(),
            response.cache_duration.unwrap_or(self.provider.default_cache_duration),
        );
        let is_token = |auth: &Value| account.is_some_and(|account| auth["password"] == *account.token);
        if !self.caches_by_token() && auths.values().any(is_token) {
            return Err("it returned the service account token as the password, which needs cacheType Token"
                .to_owned());
        }
        if let Some(until) = Instant::now().checked_add(life.0).filter(|_| cache.len() < MAX_CACHED) {
            cache.insert(key(response.cache_key_type), (until, auths.clone()));
        }
        Ok(auths)
    }

    fn caches_by_token(&self) -> bool {
        self.token_attributes().is_some_and(|attributes| attributes.cache_type == CacheType::Token)
    }

    /// What one service account was given is not for another one.
    fn key(&self, kind: KeyType, image: &str, account: Option<&Account>) -> String {
        let scope = match kind {
            KeyType::Image => image,
            KeyType::Registry => image.split('/').next().unwrap_or(image),
            KeyType::Global => "",
        };
        let whose = account.map(|account| {
            (&account.uid, &account.annotations, self.caches_by_token().then_some(&account.token))
        });
        format!("{scope} {whose:?}")
    }

    async fn ask(&self, image: &str, account: Option<&Account>) -> Result<Response, String> {
        let version = &self.provider.api_version;
        let mut request = json!({"apiVersion": version, "kind": "CredentialProviderRequest", "image": image});
        if let Some(account) = account {
            request["serviceAccountToken"] = json!(account.token);
            request["serviceAccountAnnotations"] = json!(account.annotations);
        }
        let output = tokio::time::timeout(PATIENCE, self.run(format!("{request}\n"))).await;
        let output = output.map_err(|_| "timed out")?.map_err(|error| error.to_string())?;
        // The parser's error might quote a password.
        let response: Response = serde_json::from_slice(&output)
            .map_err(|_| "its output is not a valid CredentialProviderResponse")?;
        match response.kind == "CredentialProviderResponse" && response.api_version == *version {
            true => Ok(response),
            false => Err(format!("its output is not a CredentialProviderResponse of {version}")),
        }
    }

    async fn run(&self, request: String) -> std::io::Result<Vec<u8>> {
        let mut command = tokio::process::Command::new(&self.program);
        command.args(self.provider.args.iter().flatten());
        command.envs(self.provider.env.iter().flatten().map(|variable| (&variable.name, &variable.value)));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdin = child.stdin.take();
        // A plugin need not read its request.
        let write = async move { stdin?.write_all(request.as_bytes()).await.ok() };
        let (_, output, errors) =
            tokio::join!(write, bounded(child.stdout.take()), bounded(child.stderr.take()));
        match child.wait().await? {
            status if status.success() => Ok(output),
            status => Err(std::io::Error::other(format!(
                "{status}: {:.1000}",
                String::from_utf8_lossy(&errors).trim()
            ))),
        }
    }
}

async fn bounded(output: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(output) = output {
        let _as_far_as_it_came = output.take(MAX_OUTPUT).read_to_end(&mut bytes).await;
    }
    bytes
}
