//! Authentication and authorization configuration files that are reloaded while the server runs.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use async_trait::async_trait;
use kube_api_http::user::User;
use kube_api_pki::token::TokenError;
use kube_api_storage::reload::{ConfigReadError, ConfigReloadMetrics, WatchedConfigFile};
use kube_shared_base::Clock;
use parking_lot::RwLock;

use super::chain::UnionAuthorizer;
use super::{
    Anonymous, AuthenticationConfiguration, AuthorizationConfiguration, AuthorizationMode, AuthorizationStep,
    Authorizer, ConfigurationError, Decision, OidcUsers, Request, RuleList, TokenAuthenticator, TokenOwner,
};

/// An error from loading an [`AuthenticationFile`] or an [`AuthorizationFile`]. The message includes the cause.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigFileError {
    /// The file cannot be read.
    #[error("{}: {source}", path.display())]
    Unreadable {
        /// The file's path.
        path: PathBuf,
        /// The error from reading it.
        source: io::Error,
    },
    /// The file's contents are invalid.
    #[error("{}: {source}", path.display())]
    Invalid {
        /// The file's path.
        path: PathBuf,
        /// The error from parsing or validating it.
        source: ConfigurationError,
    },
}

impl ConfigFileError {
    fn unreadable(error: ConfigReadError) -> Self {
        Self::Unreadable { path: error.path, source: error.source }
    }

    fn invalid(file: &WatchedConfigFile, source: ConfigurationError) -> Self {
        Self::Invalid { path: file.path().to_owned(), source }
    }
}

/// The reason why a changed file is not applied. The previous configuration stays in effect.
#[derive(Debug, thiserror::Error)]
enum ReloadError {
    #[error(transparent)]
    Invalid(#[from] ConfigurationError),
    #[error("anonymous: Forbidden: changed from initial configuration file")]
    AnonymousChanged,
    #[error("authorizer type {0} is not allowed if it was not enabled at initial server startup")]
    ModeNotStarted(AuthorizationMode),
}

/// The `--authentication-config` file, for [`Authentication::file`](super::Authentication::file). Its JWT
/// providers are reloaded when it changes. As upstream, its anonymous settings must not change.
#[derive(Debug, Clone)]
pub struct AuthenticationFile {
    watched: WatchedConfigFile,
    disallowed_issuers: Vec<String>,
    users: Arc<ReloadableOidcAuthenticator>,
    /// The anonymous authentication settings, if the configuration file has any.
    pub anonymous: Option<Anonymous>,
}

/// A token authenticator for the OIDC providers that the file currently configures.
#[derive(Debug)]
struct ReloadableOidcAuthenticator(RwLock<Arc<OidcUsers>>);

impl ReloadableOidcAuthenticator {
    fn reload(
        &self,
        text: &str,
        disallowed_issuers: &[String],
        initial_anonymous: Option<&Anonymous>,
    ) -> Result<(), ReloadError> {
        let parsed = AuthenticationConfiguration::from_yaml(text, disallowed_issuers, Clock::system())?;
        if parsed.anonymous.as_ref() != initial_anonymous {
            return Err(ReloadError::AnonymousChanged);
        }

        *self.0.write() = Arc::new(parsed.users);
        Ok(())
    }
}

#[async_trait]
impl TokenAuthenticator for ReloadableOidcAuthenticator {
    async fn authenticate(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenError> {
        let users = Arc::clone(&self.0.read());
        users.authenticate(token, audiences).await
    }
}

impl AuthenticationFile {
    /// Loads the file. `own` lists this server's service account token issuers, which no
    /// provider may use.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn open(path: impl Into<PathBuf>, own: &[String]) -> Result<Self, ConfigFileError> {
        let watched =
            WatchedConfigFile::open(path.into(), "authentication").map_err(ConfigFileError::unreadable)?;
        let parsed = AuthenticationConfiguration::from_yaml(watched.text(), own, Clock::system());
        let AuthenticationConfiguration { users, anonymous } =
            parsed.map_err(|error| ConfigFileError::invalid(&watched, error))?;
        Ok(Self {
            watched,
            disallowed_issuers: own.to_vec(),
            users: Arc::new(ReloadableOidcAuthenticator(RwLock::new(users.into()))),
            anonymous,
        })
    }

    pub(crate) fn reloads(&self) -> Arc<ConfigReloadMetrics> {
        self.watched.reloads()
    }

    /// Starts watching the file, and returns an authenticator that follows its changes.
    pub(super) fn into_authenticator(self) -> Arc<dyn TokenAuthenticator> {
        let Self { watched, disallowed_issuers, users, anonymous } = self;
        tokio::spawn(watched.run(Arc::downgrade(&users), move |users, text| {
            users.reload(text, &disallowed_issuers, anonymous.as_ref())
        }));
        users
    }
}

/// The `--authorization-config` file, for [`Builder::authorization_file`](crate::Builder::authorization_file).
#[derive(Debug)]
pub struct AuthorizationFile {
    watched: WatchedConfigFile,
    /// The initial authorizers. A reload can enable a mode that watches cluster state
    /// ([`AuthorizationMode::Node`], [`AuthorizationMode::Rbac`]) only if it is listed here.
    pub authorizers: Vec<AuthorizationStep>,
}

impl AuthorizationFile {
    /// Loads the file and the kubeconfigs that it references.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, ConfigFileError> {
        let watched =
            WatchedConfigFile::open(path.into(), "authorization").map_err(ConfigFileError::unreadable)?;
        let parsed = AuthorizationConfiguration::from_yaml(watched.text());
        let authorizers = parsed.map_err(|error| ConfigFileError::invalid(&watched, error))?.authorizers;
        Ok(Self { watched, authorizers })
    }

    pub(crate) fn watched(self) -> WatchedConfigFile {
        self.watched
    }
}

/// The authorizers that the server created at startup, by mode.
pub(super) type StartedAuthorizers = Vec<(AuthorizationMode, Arc<dyn Authorizer>)>;

/// An authorizer chain that is rebuilt when its configuration file changes. The authorizers in `first` always
/// run before the configured ones.
pub(super) struct ReloadableAuthorizer {
    first: Vec<Arc<dyn Authorizer>>,
    started: StartedAuthorizers,
    current: RwLock<Arc<UnionAuthorizer>>,
}

impl ReloadableAuthorizer {
    /// Starts with the authorizer chain `current`, and reloads the chain whenever the configuration file changes.
    pub(super) fn start(
        watched: WatchedConfigFile,
        first: Vec<Arc<dyn Authorizer>>,
        started: StartedAuthorizers,
        current: UnionAuthorizer,
    ) -> Arc<dyn Authorizer> {
        let authorizer = Arc::new(Self { first, started, current: RwLock::new(Arc::new(current)) });
        tokio::spawn(watched.run(Arc::downgrade(&authorizer), Self::reload));
        authorizer
    }

    fn reload(&self, text: &str) -> Result<(), ReloadError> {
        let parsed = AuthorizationConfiguration::from_yaml(text)?;
        let mut chain = self.first.clone();
        for step in parsed.authorizers {
            let authorizer = match step {
                AuthorizationStep::Own(custom) => custom,
                AuthorizationStep::Mode(mode) => self.authorizer_for(mode)?,
            };
            chain.push(authorizer);
        }

        *self.current.write() = Arc::new(UnionAuthorizer(chain));
        Ok(())
    }

    /// Returns the authorizer for a built-in mode. One that watches cluster state is created only at startup.
    fn authorizer_for(&self, mode: AuthorizationMode) -> Result<Arc<dyn Authorizer>, ReloadError> {
        match self.started.iter().find(|(started_mode, _)| *started_mode == mode) {
            Some((_, authorizer)) => Ok(Arc::clone(authorizer)),
            None => mode.stateless_authorizer().ok_or(ReloadError::ModeNotStarted(mode)),
        }
    }

    fn current(&self) -> Arc<UnionAuthorizer> {
        Arc::clone(&self.current.read())
    }
}

impl fmt::Debug for ReloadableAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReloadableAuthorizer").field(&self.current()).finish()
    }
}

#[async_trait]
impl Authorizer for ReloadableAuthorizer {
    async fn authorize(&self, request: &Request) -> Decision {
        self.current().authorize(request).await
    }

    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        self.current().rules(user, namespace).await
    }
}
