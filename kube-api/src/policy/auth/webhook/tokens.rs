//! Whose a token is, from somebody else.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_pki::token::TokenError;
use kube_api_storage::user::User;
use serde::Deserialize;
use serde_json::json;

use super::ReviewVersion;
use super::answers::Answers;
use super::ask::ask;
use crate::net::outbound::{Client, Target};
use crate::policy::auth::configuration::ConfigurationError;
use crate::policy::auth::{TokenAuthenticator, TokenOwner};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A server that is sent a `TokenReview` for every token that nobody before it knows.
#[derive(Debug)]
pub struct TokenWebhook {
    client: Client,
    version: ReviewVersion,
    answers: Answers<Option<TokenOwner>>,
    time: Duration,
}

/// The status of such a review.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    authenticated: bool,
    user: Info,
    audiences: Option<Vec<String>>,
    error: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Info {
    username: String,
    uid: String,
    groups: Option<Vec<String>>,
    extra: Option<BTreeMap<String, Vec<String>>>,
}

impl TokenWebhook {
    /// The server that a kubeconfig describes. Its answers are good for `time`.
    ///
    /// # Errors
    /// [`ConfigurationError::Connection`] if the file describes no server that can be called.
    pub fn new(
        kubeconfig: &Path,
        version: ReviewVersion,
        time: Duration,
    ) -> Result<Self, ConfigurationError> {
        let target = Target::of_kubeconfig(kubeconfig).map_err(ConfigurationError::Connection)?;
        Ok(Self { client: Client::new(target), version, answers: Answers::default(), time })
    }
}

impl Status {
    /// A token that the server does not know is nobody's, and one that it refuses is so for a reason.
    fn owner(self) -> Result<Option<TokenOwner>, TokenError> {
        if !self.authenticated {
            return if self.error.is_empty() { Ok(None) } else { Err(TokenError::Claims(self.error)) };
        }
        let Info { username: name, uid, groups, extra } = self.user;
        let (groups, extra) = (groups.unwrap_or_default(), extra.unwrap_or_default());
        let audiences = self.audiences.filter(|audiences| !audiences.is_empty());
        Ok(Some(TokenOwner { user: User { name, uid, groups, extra }, audiences }))
    }
}

#[async_trait]
impl TokenAuthenticator for TokenWebhook {
    async fn authenticate(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenError> {
        let version = format!("authentication.k8s.io/{}", self.version.name());
        let spec = json!({"token": token, "audiences": audiences});
        let review = json!({"apiVersion": version, "kind": "TokenReview", "metadata": {}, "spec": spec});
        let question = review.to_string();
        if let Some(known) = self.answers.get(question.as_bytes()) {
            return Ok(known);
        }
        let status = ask(&self.client, &review, TIMEOUT).await.map_err(TokenError::Unavailable)?;
        let size = status.to_string().len();
        let status: Option<Status> = kube_api_compat::json::from_value(status).map_err(|_| unread())?;
        let owner = status.unwrap_or_default().owner()?;
        self.answers.put(question.as_bytes(), owner.clone(), size, self.time);
        Ok(owner)
    }
}

fn unread() -> TokenError {
    TokenError::Unavailable("the response is not a review".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_names_the_owner() {
        let read = |status: serde_json::Value| serde_json::from_value::<Status>(status).unwrap().owner();
        let user = json!({"username": "ann", "uid": "1", "groups": ["g"], "extra": {"k": ["v"]}});
        let owner = read(json!({"authenticated": true, "user": user, "audiences": ["a"]})).unwrap().unwrap();
        assert_eq!((owner.user.name.as_str(), owner.audiences), ("ann", Some(vec!["a".to_owned()])));
        assert_eq!(owner.user.extra["k"], ["v"]);
        assert_eq!(read(json!({"user": {"username": "ann", "groups": null}})), Ok(None));
        assert_eq!(read(json!({"error": "no"})), Err(TokenError::Claims("no".to_owned())));
    }
}
