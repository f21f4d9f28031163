//! Authentication and authorization for the etcd API.

pub(super) mod auth_errors;
mod jwt;
mod key_interval;
mod model;
mod required_access;
mod rpc;
mod token;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use self::model::AuthState;
use self::token::{TokenCache, TokenTimestamp};
use super::etcd_server::EtcdServer;
use super::{convert, records};
use crate::net::client_identity::ClientIdentity;
use crate::{Error, LeaseRequest, LeaseResponse, Precondition, Store};

pub use self::jwt::{JsonWebTokens, TokenKeyError};
pub(super) use self::model::KeyAccess;
pub(super) use self::required_access::RequiredAccess;

/// The maximum number of concurrent bcrypt operations. Each occupies a thread for about 100 ms.
const MAX_CONCURRENT_HASHES: usize = 2;

/// A server's users, roles and tokens. All but the tokens are persisted as metadata records, and reloaded
/// when those change.
#[derive(Debug)]
pub(super) struct AuthStore {
    store: Arc<dyn Store>,
    /// The cached users and roles, with the version of the store's metadata records from which they were loaded.
    model: RwLock<Option<(u64, Arc<AuthState>)>>,
    tokens: Mutex<TokenCache>,
    /// Serializes changes to users and roles.
    change_lock: tokio::sync::Mutex<()>,
    hash_permits: Arc<Semaphore>,
    config: AuthConfig,
}

/// Authentication settings.
#[derive(Debug, Clone)]
pub(super) struct AuthConfig {
    pub(super) bcrypt_cost: u32,
    pub(super) token_ttl: Duration,
    /// If set, JWTs replace the built-in tokens.
    pub(super) jwt: Option<Arc<JsonWebTokens>>,
    /// Whether a client certificate's common name authenticates a user.
    pub(super) trusts_certificates: bool,
    pub(super) clock: fn() -> SystemTime,
}

/// Generates a random key for signing tokens.
fn generate_token_key() -> Result<Bytes, Status> {
    let mut key = vec![0; 32];
    let filled = SystemRandom::new().fill(&mut key);
    filled.map_err(|_| Status::unavailable("etcdserver: no randomness"))?;
    Ok(key.into())
}

/// An authenticated caller, with a snapshot of the current users and roles.
#[derive(Debug)]
pub(super) struct AuthenticatedCaller {
    model: Arc<AuthState>,
    user: Option<String>,
    /// The auth revision in the caller's JWT; `None` for other credentials.
    token_revision: Option<u64>,
}

impl AuthenticatedCaller {
    /// Whether authentication is disabled.
    pub(super) fn is_auth_disabled(&self) -> bool {
        !self.model.enabled
    }

    fn user(&self) -> Result<&str, Status> {
        self.user.as_deref().ok_or_else(auth_errors::no_user)
    }

    /// Rejects a JWT issued before the last change to users or roles. As in etcd, this applies to key access
    /// only, not to requests that just require root or any user.
    fn require_current_revision(&self) -> Result<(), Status> {
        let is_old = self.token_revision.is_some_and(|revision| revision < self.model.revision);
        if is_old { Err(auth_errors::old_revision()) } else { Ok(()) }
    }

    /// Requires an existing user. A client certificate may name a user that does not exist.
    pub(super) fn require_user(&self) -> Result<(), Status> {
        if self.is_auth_disabled() || self.model.password_hash(self.user()?).is_ok() {
            Ok(())
        } else {
            Err(auth_errors::denied())
        }
    }

    /// Requires the root role.
    pub(super) fn require_root(&self) -> Result<(), Status> {
        if self.is_auth_disabled() || self.model.is_root(self.user()?) {
            Ok(())
        } else {
            Err(auth_errors::denied())
        }
    }

    /// Requires `access` to all keys from `key` to `range_end`.
    pub(super) fn require(&self, access: KeyAccess, key: &Bytes, range_end: &Bytes) -> Result<(), Status> {
        if self.is_auth_disabled() {
            return Ok(());
        }
        let user = self.user()?;
        self.require_current_revision()?;
        if self.model.allows(user, access, key, range_end) { Ok(()) } else { Err(auth_errors::denied()) }
    }
}

impl AuthStore {
    pub(super) fn new(store: Arc<dyn Store>, config: AuthConfig) -> Self {
        Self {
            store,
            model: RwLock::default(),
            tokens: Mutex::new(TokenCache::new(config.token_ttl)),
            change_lock: tokio::sync::Mutex::default(),
            hash_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_HASHES)),
            config,
        }
    }

    /// Authenticates a request by its token or, if it has none, by the connection's client certificate.
    pub(super) async fn caller(
        &self,
        metadata: &MetadataMap,
        certified: &ClientIdentity,
    ) -> Result<AuthenticatedCaller, Status> {
        let model = self.model().await?;
        if !model.enabled {
            return Ok(AuthenticatedCaller { model, user: None, token_revision: None });
        }

        if let Some(token) = metadata.get("token").or_else(|| metadata.get("authorization")) {
            let token = token.to_str().map_err(|_| auth_errors::invalid_token())?;
            return self.token_caller(model, token).ok_or_else(auth_errors::invalid_token);
        }

        let user = if self.config.trusts_certificates { certified.name().map(str::to_owned) } else { None };
        Ok(AuthenticatedCaller { model, user, token_revision: None })
    }

    /// Returns the caller that presents `token`, or `None` if it is invalid or has expired.
    fn token_caller(&self, model: Arc<AuthState>, token: &str) -> Option<AuthenticatedCaller> {
        if let Some(jwt) = &self.config.jwt {
            let claims = jwt.verify(token, self.now().unix_seconds())?;
            let token_revision = Some(claims.revision);
            return Some(AuthenticatedCaller { model, user: Some(claims.user), token_revision });
        }

        let user = self.tokens.lock().authenticate(&model, token, self.now())?;
        Some(AuthenticatedCaller { model, user: Some(user), token_revision: None })
    }

    /// Authorizes a request. Attaching a key to a lease, or revoking one, requires write access to all keys
    /// of that lease.
    pub(super) async fn require(
        &self,
        caller: &AuthenticatedCaller,
        required: RequiredAccess,
    ) -> Result<(), Status> {
        if caller.is_auth_disabled() {
            return Ok(());
        }

        // An empty transaction has no keys to check, but still requires a user.
        caller.user()?;
        caller.require_current_revision()?;

        for range in &required.keys {
            caller.require(range.access, &range.key, &range.range_end)?;
        }
        for lease in required.leases {
            self.require_lease(caller, KeyAccess::Write, lease).await?;
        }
        Ok(())
    }

    /// Requires `access` to all keys attached to a lease.
    pub(super) async fn require_lease(
        &self,
        caller: &AuthenticatedCaller,
        access: KeyAccess,
        id: i64,
    ) -> Result<(), Status> {
        caller.require_user()?;
        if caller.is_auth_disabled() {
            return Ok(());
        }
        let keys = match self.store.lease(LeaseRequest::TimeToLive { id }).await {
            Ok(LeaseResponse::TimeToLive { keys, .. }) => keys,
            // A nonexistent lease has no keys.
            Ok(_) | Err(Error::Precondition(Precondition::LeaseNotFound(_))) => Vec::new(),
            Err(error) => return Err(convert::status(error)),
        };
        for key in &keys {
            caller.require(access, key, &Bytes::new())?;
        }
        Ok(())
    }

    /// Returns the auth revision, which increases whenever users or roles change.
    pub(super) async fn revision(&self) -> Result<u64, Status> {
        Ok(self.model().await?.revision)
    }

    async fn model(&self) -> Result<Arc<AuthState>, Status> {
        let version = records::version(&*self.store);
        if let Some((cached_version, model)) = &*self.model.read()
            && *cached_version == version
        {
            return Ok(model.clone());
        }
        let records = records::read(&*self.store).await.map_err(convert::status)?;
        // Fail closed if the auth records are corrupt.
        let model = AuthState::load(&records).map_err(|error| Status::data_loss(error.to_string()))?;
        let model = Arc::new(model);
        *self.model.write() = Some((version, model.clone()));
        Ok(model)
    }

    /// Applies a change to users or roles and persists it.
    async fn change<T>(&self, change: impl FnOnce(&mut AuthState) -> Result<T, Status>) -> Result<T, Status> {
        let _guard = self.change_lock.lock().await;
        let old = self.model().await?;
        let mut new = AuthState::clone(&old);
        let output = change(&mut new)?;
        let changes = old.changes_to(&mut new);
        if changes.is_empty() {
            return Ok(output);
        }

        // Compare-and-swap on the auth revision, to avoid overwriting a concurrent change by another member.
        let metadata = records::writable(&*self.store).map_err(convert::status)?;
        let swapped = metadata.swap_records(old.revision_record(), changes).await.map_err(convert::status)?;
        if !swapped {
            return Err(auth_errors::old_revision());
        }
        Ok(output)
    }

    /// Checks a user's password and issues a token.
    async fn authenticate(&self, user: &str, password: String) -> Result<String, Status> {
        let model = self.model().await?;
        if !model.enabled {
            return Err(auth_errors::not_enabled());
        }

        if model.token_key.is_none() && self.config.jwt.is_none() {
            // Auth data restored from an etcd snapshot has no token key.
            let key = generate_token_key()?;
            self.change(|model| {
                model.token_key.get_or_insert(key);
                Ok(())
            })
            .await?;
        }

        let hash = model.password_hash(user)?.ok_or_else(auth_errors::auth_failed)?;
        let hash = String::from_utf8(hash.to_vec()).map_err(|_| auth_errors::auth_failed())?;
        let is_match = self.run_bcrypt(move || bcrypt::verify(password, &hash)).await?;

        // Reload the auth state, because the password may have changed during the bcrypt comparison.
        let latest = self.model().await?;
        if !is_match || latest.password_hash(user)? != model.password_hash(user)? {
            return Err(auth_errors::auth_failed());
        }

        match &self.config.jwt {
            Some(jwt) => jwt
                .sign(user, latest.revision, self.now().unix_seconds())
                .ok_or_else(auth_errors::verify_only_key),
            None => {
                let token = token::sign(&latest, user, self.now(), self.config.token_ttl);
                token.ok_or_else(auth_errors::auth_failed)
            }
        }
    }

    fn now(&self) -> TokenTimestamp {
        TokenTimestamp { monotonic: Instant::now(), wall: (self.config.clock)() }
    }

    /// Hashes a password with bcrypt for storage.
    async fn hash_password(&self, password: String) -> Result<Bytes, Status> {
        let cost = self.config.bcrypt_cost;
        let hash = self.run_bcrypt(move || bcrypt::non_truncating_hash(password, cost)).await?;
        Ok(hash.into())
    }

    async fn run_bcrypt<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, bcrypt::BcryptError> + Send + 'static,
    ) -> Result<T, Status> {
        let _permit = self.hash_permits.acquire().await.map_err(hashing_failed)?;
        let result = crate::blocking::run(work).await.map_err(convert::status)?;
        result.map_err(hashing_failed)
    }
}

fn hashing_failed(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(format!("etcdserver: {error}"))
}

/// Verifies a token against an auth state with the single user `a`.
#[cfg(any(test, feature = "testing"))]
pub(super) fn verify_token(text: &str) -> bool {
    token::verify(&single_user_state(), text).is_some()
}

/// Issues a token for the test user `a`.
#[cfg(any(test, feature = "testing"))]
pub(super) fn sign_token() -> Option<String> {
    let now = TokenTimestamp { wall: SystemTime::UNIX_EPOCH, monotonic: Instant::now() };
    token::sign(&single_user_state(), "a", now, Duration::from_secs(300))
}

#[cfg(any(test, feature = "testing"))]
fn single_user_state() -> AuthState {
    let mut model = AuthState::default();
    model.token_key = Some(Bytes::from_static(b"key"));
    // Adding the first user cannot fail.
    let _ = model.add_user("a".into(), Bytes::from_static(b"hash"), None);
    model
}

/// Keeps a stream's credentials, so that it can be reauthorized when permissions change.
#[derive(Debug, Clone)]
pub(super) struct StreamCredentials {
    auth: Arc<AuthStore>,
    metadata: MetadataMap,
    certified: ClientIdentity,
}

impl StreamCredentials {
    pub(super) fn new<T>(server: &EtcdServer, request: &Request<T>) -> Self {
        let certified = server.client_identity(request).clone();
        Self { auth: server.auth.clone(), metadata: request.metadata().clone(), certified }
    }

    pub(super) async fn caller(&self) -> Result<AuthenticatedCaller, Status> {
        self.auth.caller(&self.metadata, &self.certified).await
    }

    /// Returns the stream's original caller with current permissions. A JWT is not verified again, as in
    /// etcd, because it cannot be extended and may have expired since.
    pub(super) async fn refresh_caller(
        &self,
        original: &AuthenticatedCaller,
    ) -> Result<AuthenticatedCaller, Status> {
        let has_jwt = original.token_revision.is_some();
        if !has_jwt {
            return self.caller().await;
        }
        Ok(AuthenticatedCaller {
            model: self.auth.model().await?,
            user: original.user.clone(),
            token_revision: original.token_revision,
        })
    }

    /// Whether the client set `hasleader`, which ends the stream when the cluster has no leader instead of
    /// waiting for one.
    pub(super) fn requires_leader(&self) -> bool {
        self.metadata.get("hasleader").is_some_and(|value| value == "true")
    }
}
