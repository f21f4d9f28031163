//! Who is recognized and who decides, by files that may change while the server runs.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_clock::Clock;
use kube_api_pki::token::TokenError;
use kube_api_storage::reload::{Reloads, Watched};
use kube_api_storage::user::User;
use parking_lot::RwLock;

use super::chain::Chain;
use super::{
    Anonymous, Attributes, AuthenticationConfiguration, AuthorizationConfiguration, AuthorizationMode,
    AuthorizationStep, Authorizer, Decision, OidcUsers, Question, RuleList, TokenAuthenticator, TokenOwner,
    Verdict,
};

/// The file of `--authentication-config`, for [`Authentication::file`](super::Authentication::file). Its providers may change while the server
/// runs, and who may come without credentials may not, as upstream.
#[derive(Debug, Clone)]
pub struct AuthenticationFile {
    watched: Watched,
    own: Vec<String>,
    users: Arc<Users>,
    /// Who may come without credentials, if the file says so.
    pub anonymous: Option<Anonymous>,
}

/// Those whom the file knows at the moment.
#[derive(Debug)]
struct Users(RwLock<Arc<OidcUsers>>);

#[async_trait]
impl TokenAuthenticator for Users {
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
    /// Reads the file. `own` are the issuers of this server's service account tokens, which no provider may be.
    ///
    /// # Errors
    /// What is wrong with the file, for people.
    pub fn open(path: impl Into<PathBuf>, own: &[String]) -> Result<Self, String> {
        let watched = Watched::open(path.into(), "authentication")?;
        let read = AuthenticationConfiguration::from_yaml(watched.text(), own, Clock::system());
        let AuthenticationConfiguration { users, anonymous } = read.map_err(|error| watched.named(error))?;
        Ok(Self { watched, own: own.to_vec(), users: Arc::new(Users(RwLock::new(users.into()))), anonymous })
    }

    pub(crate) fn reloads(&self) -> Arc<Reloads> {
        self.watched.reloads()
    }

    /// Those whom the file knows, from now on at any time.
    pub(super) fn follow(self) -> Arc<dyn TokenAuthenticator> {
        let Self { watched, own, users, anonymous } = self;
        let take = move |users: &Users, text: &str| {
            let read = AuthenticationConfiguration::from_yaml(text, &own, Clock::system());
            let read = read.map_err(|error| error.to_string())?;
            if read.anonymous != anonymous {
                return Err("anonymous: Forbidden: changed from initial configuration file".to_owned());
            }
            *users.0.write() = Arc::new(read.users);
            Ok(())
        };
        tokio::spawn(watched.follow(Arc::downgrade(&users), take));
        users
    }
}

/// The file of `--authorization-config`, for [`Builder::authorization_file`](crate::Builder::authorization_file).
#[derive(Debug)]
pub struct AuthorizationFile {
    watched: Watched,
    /// Those who decide at the start. What a server has to follow the cluster for ([`AuthorizationMode::Node`], [`AuthorizationMode::Rbac`])
    /// can only come back later if it is among them.
    pub authorizers: Vec<AuthorizationStep>,
}

impl AuthorizationFile {
    /// Reads the file, and the kubeconfigs that it names.
    ///
    /// # Errors
    /// What is wrong with the file, for people.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, String> {
        let watched = Watched::open(path.into(), "authorization")?;
        let read = AuthorizationConfiguration::from_yaml(watched.text());
        let authorizers = read.map_err(|error| watched.named(error))?.authorizers;
        Ok(Self { watched, authorizers })
    }

    pub(crate) fn watched(self) -> Watched {
        self.watched
    }
}

/// The authorizers that a server has started, by the name of their mode.
pub(super) type Started = Vec<(AuthorizationMode, Arc<dyn Authorizer>)>;

/// Authorizers that may become others. `first` are always asked before them.
pub(super) struct Changing {
    first: Vec<Arc<dyn Authorizer>>,
    started: Started,
    now: RwLock<Arc<Chain>>,
}

impl Changing {
    /// Asks `now`, and follows the file from now on.
    pub(super) fn follow(
        watched: Watched,
        first: Vec<Arc<dyn Authorizer>>,
        started: Started,
        now: Chain,
    ) -> Arc<dyn Authorizer> {
        let changing = Arc::new(Self { first, started, now: RwLock::new(Arc::new(now)) });
        tokio::spawn(watched.follow(Arc::downgrade(&changing), Self::take));
        changing
    }

    fn take(&self, text: &str) -> Result<(), String> {
        let read = AuthorizationConfiguration::from_yaml(text).map_err(|error| error.to_string())?;
        let mut chain = self.first.clone();
        for step in read.authorizers {
            chain.push(match step {
                AuthorizationStep::Own(own) => own,
                AuthorizationStep::Mode(mode) => match self.started.iter().find(|(known, _)| *known == mode) {
                    Some((_, started)) => Arc::clone(started),
                    None => mode.at_any_time().ok_or_else(|| {
                        format!("authorizer type {mode} is not allowed if it was not enabled at initial server startup")
                    })?,
                },
            });
        }
        *self.now.write() = Arc::new(Chain(chain));
        Ok(())
    }

    fn now(&self) -> Arc<Chain> {
        Arc::clone(&self.now.read())
    }
}

impl fmt::Debug for Changing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Changing").field(&self.now()).finish()
    }
}

#[async_trait]
impl Authorizer for Changing {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        self.now().authorize(attributes).await
    }

    async fn judge(&self, question: &Question) -> Verdict {
        self.now().judge(question).await
    }

    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        self.now().rules(user, namespace).await
    }
}
