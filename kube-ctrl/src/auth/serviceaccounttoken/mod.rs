//! Populates service account token Secrets, and deletes them with their ServiceAccount.
//!
//! The token is requested from the API server and bound to its Secret, so this controller needs no signing key and
//! deleting the Secret revokes the token. It has the longest lifetime that the API allows, 136 years.

mod cleaner;
#[cfg(test)]
mod tests;

pub(crate) use cleaner::LegacyTokenCleaner;

use crate::error::{Error, Result};
use crate::objects::metadata::annotation;
use crate::runner::{Action, Delete, Informer, Informers, Key, Plan, Reconcile, Target, Wiring};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::api::{Api, PostParams};
use kube_ctrl_informer::Field;
use std::sync::Arc;

const TOKEN_SECRET_TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT_NAME_ANNOTATION: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID_ANNOTATION: &str = "kubernetes.io/service-account.uid";
/// The name of two indexes: token Secrets by ServiceAccount, and ServiceAccounts by the Secrets they reference.
const TOKEN_INDEX: &str = "tokens";
/// The largest `expirationSeconds` that a TokenRequest accepts.
const MAX_EXPIRATION_SECONDS: i64 = 1 << 32;

/// The controller `serviceaccount-token-controller`.
#[derive(Debug)]
pub(crate) struct TokenController {
    informers: Arc<Informers>,
    secrets: Informer<Secret>,
    accounts: Informer<ServiceAccount>,
    root_ca: String,
}

/// The observed state of a token Secret, or of the ServiceAccounts that reference a deleted Secret.
#[derive(Debug)]
pub(crate) enum TokenSecretReconcileInput {
    /// The Secret's ServiceAccount does not exist.
    Orphan(Arc<Secret>),
    /// The Secret's ServiceAccount exists, and the Secret's data may need populating.
    Incomplete {
        /// The token Secret.
        secret: Arc<Secret>,
        /// The Secret's ServiceAccount.
        account: Arc<ServiceAccount>,
        /// A newly issued token, if the Secret has none.
        token: Option<String>,
    },
    /// The Secret was deleted, but these ServiceAccounts still reference it.
    Gone(String, Vec<Arc<ServiceAccount>>),
}

fn is_token(secret: &Secret) -> bool {
    secret.type_.as_deref() == Some(TOKEN_SECRET_TYPE)
}

/// Returns the key of the ServiceAccount that a token Secret belongs to.
fn account_of(secret: &Secret) -> Option<Key> {
    if !is_token(secret) {
        return None;
    }
    let name = annotation(&secret.metadata, ACCOUNT_NAME_ANNOTATION).filter(|name| !name.is_empty())?;
    Some(Key::new(secret.metadata.namespace.as_deref().unwrap_or_default(), name))
}

/// Returns the keys of the Secrets that a ServiceAccount references.
fn secrets_of(account: &ServiceAccount) -> Vec<Key> {
    let namespace = account.metadata.namespace.as_deref().unwrap_or_default();
    let named = account.secrets.iter().flatten().filter_map(|secret| secret.name.as_ref());
    named.map(|name| Key::new(namespace, name)).collect()
}

fn matches_account_uid(account: &ServiceAccount, secret: &Secret) -> bool {
    let uid = annotation(&secret.metadata, ACCOUNT_UID_ANNOTATION).filter(|uid| !uid.is_empty());
    uid.is_none_or(|uid| account.metadata.uid.as_deref() == Some(uid))
}

fn has_data(secret: &Secret, key: &str) -> bool {
    secret.data.as_ref().and_then(|data| data.get(key)).is_some_and(|value| !value.0.is_empty())
}

impl TokenController {
    /// Creates a controller that stores the PEM bundle `root_ca` as `ca.crt` in each token Secret, unless the
    /// bundle is empty.
    pub(crate) fn new(informers: &Arc<Informers>, root_ca: &str) -> Self {
        let secrets: Informer<Secret> = informers.get();
        let accounts: Informer<ServiceAccount> = informers.get();
        secrets.index(TOKEN_INDEX, |secret| account_of(secret).iter().map(ToString::to_string).collect());
        accounts.index(TOKEN_INDEX, |account| secrets_of(account).iter().map(ToString::to_string).collect());
        Self { informers: informers.clone(), secrets, accounts, root_ca: root_ca.to_owned() }
    }

    /// Gets a Secret's ServiceAccount. The cache may be stale, so a miss is confirmed with the API server.
    async fn account(&self, key: &Key, secret: &Secret) -> Result<Option<Arc<ServiceAccount>>> {
        if let Some(account) = self.accounts.get(key).filter(|account| matches_account_uid(account, secret)) {
            return Ok(Some(account));
        }
        let accounts: Api<ServiceAccount> = Api::namespaced(self.informers.client(), &key.namespace);
        let live = accounts.get_opt(&key.name).await?;
        Ok(live.filter(|account| matches_account_uid(account, secret)).map(Arc::new))
    }

    async fn request_token(&self, account: &Key, secret: &Secret) -> Result<String> {
        let spec = TokenRequestSpec {
            expiration_seconds: Some(MAX_EXPIRATION_SECONDS),
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Secret".to_owned()),
                name: secret.metadata.name.clone(),
                uid: secret.metadata.uid.clone(),
            }),
            ..TokenRequestSpec::default()
        };
        let request = TokenRequest { spec: Field::of(spec), ..TokenRequest::default() };

        let accounts: Api<ServiceAccount> = Api::namespaced(self.informers.client(), &account.namespace);
        let response: TokenRequest =
            accounts.create_subresource("token", &account.name, &PostParams::default(), &request).await?;
        let token = response.status.map(|status| status.token.value()).filter(|token| !token.is_empty());
        token.ok_or_else(|| Error::Pending(format!("no token for the service account {account}")))
    }
}

impl Reconcile for TokenController {
    type View = TokenSecretReconcileInput;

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
            // Existing Secrets may be waiting for a new ServiceAccount, and a deleted ServiceAccount leaves
            // its Secrets orphaned.
            let account = match (&change.old, &change.new) {
                (None, Some(account)) | (Some(account), None) => account,
                _ => return Vec::new(),
            };
            let tokens = secrets.by_index(TOKEN_INDEX, &Key::of(account.as_ref()).to_string());
            tokens.iter().map(|secret| Key::of(secret.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<TokenSecretReconcileInput>> {
        let Some(secret) = self.secrets.get(key) else {
            let referencing = self.accounts.by_index(TOKEN_INDEX, &key.to_string());
            if referencing.is_empty() {
                return Ok(None);
            }
            return Ok(Some(TokenSecretReconcileInput::Gone(key.name.clone(), referencing)));
        };
        if secret.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }

        let Some(account_key) = account_of(&secret) else { return Ok(None) };
        let Some(account) = self.account(&account_key, &secret).await? else {
            return Ok(Some(TokenSecretReconcileInput::Orphan(secret)));
        };

        let token = if has_data(&secret, "token") {
            None
        } else {
            Some(self.request_token(&account_key, &secret).await?)
        };
        Ok(Some(TokenSecretReconcileInput::Incomplete { secret, account, token }))
    }

    fn plan(&self, view: &TokenSecretReconcileInput, _: Timestamp) -> Plan {
        plan(view, &self.root_ca)
    }
}

fn plan(view: &TokenSecretReconcileInput, root_ca: &str) -> Plan {
    Plan::of(match view {
        TokenSecretReconcileInput::Orphan(secret) => vec![Delete::of(Target::of(secret.as_ref())).into()],
        TokenSecretReconcileInput::Gone(name, accounts) => {
            accounts.iter().map(|account| remove_secret_reference(account, name)).collect()
        }
        TokenSecretReconcileInput::Incomplete { secret, account, token } => {
            let filled = populate(secret, account, token.as_deref(), root_ca);
            filled.map(|secret| Action::Update(secret.into())).into_iter().collect()
        }
    })
}

fn remove_secret_reference(account: &ServiceAccount, name: &str) -> Action {
    let mut account = account.clone();
    if let Some(secrets) = &mut account.secrets {
        secrets.retain(|secret| secret.name.as_deref() != Some(name));
    }
    Action::Update(account.into())
}

/// Returns the Secret with its token, namespace and CA bundle populated, or `None` if nothing changes.
fn populate(secret: &Secret, account: &ServiceAccount, token: Option<&str>, root_ca: &str) -> Option<Secret> {
    let mut filled = secret.clone();
    let data = filled.data.get_or_insert_default();
    if !root_ca.is_empty() {
        data.insert("ca.crt".to_owned(), ByteString(root_ca.into()));
    }
    if !has_data(secret, "namespace") {
        let namespace = secret.metadata.namespace.as_deref().unwrap_or_default();
        data.insert("namespace".to_owned(), ByteString(namespace.into()));
    }
    if let Some(token) = token {
        data.insert("token".to_owned(), ByteString(token.into()));
    }
    if filled == *secret {
        return None;
    }

    // The UID keeps the Secret from passing to a later ServiceAccount of the same name.
    let uid = account.metadata.uid.clone().unwrap_or_default();
    filled.metadata.annotations.get_or_insert_default().insert(ACCOUNT_UID_ANNOTATION.to_owned(), uid);
    Some(filled)
}
