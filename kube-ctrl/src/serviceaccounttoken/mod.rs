//! Populates service account token Secrets, and deletes them with their ServiceAccount.
//!
//! The token is requested from the API server and bound to its Secret, so this controller needs no signing key and
//! deleting the Secret revokes the token. It has the longest lifetime that the API allows, 136 years.

mod cleaner;
#[cfg(test)]
mod tests;

pub use cleaner::LegacyTokenCleaner;
pub(crate) use cleaner::YEAR;

use crate::runner::{Action, Delete, Informer, Informers, Key, Plan, Reconcile, Target, Wiring};
use crate::storage::annotation;
use crate::{Error, Result};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::api::{Api, PostParams};
use serde_json::{Value, json};
use std::sync::Arc;

const TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// The index of token Secrets by account, and of accounts by the Secrets they name.
const BY_OTHER: &str = "tokens";
/// Seconds: the most that can be asked for.
const FOR_EVER: i64 = 1 << 32;

/// The controller `serviceaccount-token-controller`.
#[derive(Debug)]
pub struct TokenController {
    informers: Arc<Informers>,
    secrets: Informer<Secret>,
    accounts: Informer<ServiceAccount>,
    root_ca: String,
}

/// The work for a token Secret, or for the ServiceAccounts that reference a deleted one.
#[derive(Debug)]
#[non_exhaustive]
pub enum View {
    /// Its account does not exist.
    Orphan(Arc<Secret>),
    /// It lacks something.
    Incomplete {
        /// The Secret.
        secret: Arc<Secret>,
        /// Its account.
        account: Arc<ServiceAccount>,
        /// A new token, if it has none.
        token: Option<String>,
    },
    /// It is gone, and these accounts still name it.
    Gone(String, Vec<Arc<ServiceAccount>>),
}

fn is_token(secret: &Secret) -> bool {
    secret.type_.as_deref() == Some(TYPE)
}

/// The account that a Secret is for.
fn account_of(secret: &Secret) -> Option<Key> {
    let name = annotation(&secret.metadata, ACCOUNT).filter(|name| is_token(secret) && !name.is_empty())?;
    Some(Key::new(secret.metadata.namespace.as_deref().unwrap_or_default(), name))
}

/// The Secrets that an account names.
fn secrets_of(account: &ServiceAccount) -> Vec<Key> {
    let namespace = account.metadata.namespace.as_deref().unwrap_or_default();
    let named = account.secrets.iter().flatten().filter_map(|secret| secret.name.as_ref());
    named.map(|name| Key::new(namespace, name)).collect()
}

fn is_of(account: &ServiceAccount, secret: &Secret) -> bool {
    let uid = annotation(&secret.metadata, ACCOUNT_UID).filter(|uid| !uid.is_empty());
    uid.is_none_or(|uid| account.metadata.uid.as_deref() == Some(uid))
}

fn has(secret: &Secret, key: &str) -> bool {
    secret.data.as_ref().and_then(|data| data.get(key)).is_some_and(|value| !value.0.is_empty())
}

impl TokenController {
    /// A controller that puts this PEM bundle beside each token; none if it is empty.
    pub fn new(informers: &Arc<Informers>, root_ca: &str) -> Self {
        let (secrets, accounts): (Informer<Secret>, Informer<ServiceAccount>) =
            (informers.get(), informers.get());
        secrets.index(BY_OTHER, |secret| account_of(secret).iter().map(ToString::to_string).collect());
        accounts.index(BY_OTHER, |account| secrets_of(account).iter().map(ToString::to_string).collect());
        Self { informers: informers.clone(), secrets, accounts, root_ca: root_ca.to_owned() }
    }

    /// The account of a Secret. The cache may be behind, so the API has the last word that there is none.
    async fn account(&self, key: &Key, secret: &Secret) -> Result<Option<Arc<ServiceAccount>>> {
        if let Some(account) = self.accounts.get(key).filter(|account| is_of(account, secret)) {
            return Ok(Some(account));
        }
        let accounts: Api<ServiceAccount> = Api::namespaced(self.informers.client(), &key.namespace);
        Ok(accounts.get_opt(&key.name).await?.filter(|account| is_of(account, secret)).map(Arc::new))
    }

    async fn token(&self, account: &Key, secret: &Secret) -> Result<String> {
        let accounts: Api<ServiceAccount> = Api::namespaced(self.informers.client(), &account.namespace);
        let (name, uid) = (&secret.metadata.name, &secret.metadata.uid);
        let bound = json!({"apiVersion": "v1", "kind": "Secret", "name": name, "uid": uid});
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {"audiences": [], "expirationSeconds": FOR_EVER, "boundObjectRef": bound}});
        let answer: Value =
            accounts.create_subresource("token", &account.name, &PostParams::default(), &request).await?;
        let token = answer["status"]["token"].as_str().map(str::to_owned);
        token.ok_or_else(|| Error::Pending(format!("no token for the service account {account}")))
    }
}

impl Reconcile for TokenController {
    type View = View;

    fn name(&self) -> &'static str {
        "serviceaccount-token-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch::<Secret>(|change| {
            let tokens = change.versions().filter(|secret| is_token(secret));
            tokens.map(|secret| Key::of(secret.as_ref())).collect()
        });
        let secrets = self.secrets.clone();
        wiring.watch::<ServiceAccount>(move |change| {
            // One that appears may have been waited for; one that is gone leaves its tokens.
            let account = change.latest().filter(|_| change.old.is_none() || change.new.is_none());
            let account = account.map(|account| Key::of(account.as_ref()).to_string());
            let tokens = account.iter().flat_map(|account| secrets.by_index(BY_OTHER, account));
            tokens.map(|secret| Key::of(secret.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let Some(secret) = self.secrets.get(key) else {
            let named = self.accounts.by_index(BY_OTHER, &key.to_string());
            return Ok((!named.is_empty()).then(|| View::Gone(key.name.clone(), named)));
        };
        let leaves = secret.metadata.deletion_timestamp.is_some();
        let Some(place) = account_of(&secret).filter(|_| !leaves) else { return Ok(None) };
        let Some(account) = self.account(&place, &secret).await? else {
            return Ok(Some(View::Orphan(secret)));
        };
        let token = if has(&secret, "token") { None } else { Some(self.token(&place, &secret).await?) };
        Ok(Some(View::Incomplete { secret, account, token }))
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        plan(view, &self.root_ca)
    }
}

fn plan(view: &View, root_ca: &str) -> Plan {
    Plan::of(match view {
        View::Orphan(secret) => vec![Delete::of(Target::of(secret.as_ref())).into()],
        View::Gone(name, accounts) => accounts.iter().map(|account| forget(account, name)).collect(),
        View::Incomplete { secret, account, token } => {
            let filled = fill(secret, account, token.as_deref(), root_ca);
            filled.map(|secret| Action::Update(secret.into())).into_iter().collect()
        }
    })
}

fn forget(account: &ServiceAccount, name: &str) -> Action {
    let mut account = account.clone();
    account.secrets.iter_mut().for_each(|all| all.retain(|secret| secret.name.as_deref() != Some(name)));
    Action::Update(account.into())
}

/// The Secret with everything in it, if it lacks something.
fn fill(secret: &Secret, account: &ServiceAccount, token: Option<&str>, root_ca: &str) -> Option<Secret> {
    let mut filled = secret.clone();
    let data = filled.data.get_or_insert_default();
    let mut put =
        |key: &str, value: &str| _ = data.insert(key.to_owned(), ByteString(value.as_bytes().to_vec()));
    if !root_ca.is_empty() {
        put("ca.crt", root_ca);
    }
    if !has(secret, "namespace") {
        put("namespace", secret.metadata.namespace.as_deref().unwrap_or_default());
    }
    token.into_iter().for_each(|token| put("token", token));
    if filled == *secret {
        return None;
    }
    let uid = account.metadata.uid.clone().unwrap_or_default();
    filled.metadata.annotations.get_or_insert_default().insert(ACCOUNT_UID.to_owned(), uid);
    Some(filled)
}
