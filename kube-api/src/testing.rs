//! Test support for implementers of the server's extension traits: an in-memory
//! [`Lookup`] for testing an [`Admission`](crate::admission::Admission) plugin without a server, and
//! conformance suites.
//!
//! Requires the `testing` feature.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//! use kube_api::admission::Lookup;
//! use kube_api::auth::{StaticTokens, SystemAuthorizer};
//! use kube_api::testing::{MemoryLookup, TokenHarness, authorizer_checks, token_checks};
//!
//! let lookup = MemoryLookup::default().with("", "namespaces", serde_json::json!({"metadata": {"name": "a"}}));
//! assert!(lookup.get("", "namespaces", "", "a").await?.is_some());
//! assert!(lookup.list("", "pods", "a").await?.is_empty());
//!
//! authorizer_checks().run(&SystemAuthorizer).await;
//! let tokens = Arc::new(StaticTokens::from_csv("d41d8cd98f00,ci,1")?);
//! token_checks().run(&TokenHarness::new(tokens, "d41d8cd98f00")).await;
//! # Ok(())
//! # }
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_schema::object::meta;
pub use kube_shared_base::contract::Suite;
use kube_shared_base::contract::suite;
use serde_json::Value;

use crate::admission::Lookup;
use crate::auth::{Authorizer, Request, TokenAuthenticator};
use crate::{Result, User};

/// An in-memory [`Lookup`] over a fixed set of objects.
#[derive(Debug, Clone, Default)]
pub struct MemoryLookup(BTreeMap<ObjectKey, Arc<Value>>);

/// The identity of an object. The order of the fields sorts a list by namespace and then by name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ObjectKey {
    group: String,
    plural: String,
    namespace: String,
    name: String,
}

impl ObjectKey {
    fn new(group: &str, plural: &str, namespace: &str, name: &str) -> Self {
        Self {
            group: group.to_owned(),
            plural: plural.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl MemoryLookup {
    /// Adds or replaces an object of this resource.
    #[must_use]
    pub fn with(mut self, group: &str, plural: &str, object: Value) -> Self {
        let key = ObjectKey::new(group, plural, meta(&object, "namespace"), meta(&object, "name"));
        self.0.insert(key, Arc::new(object));
        self
    }
}

#[async_trait]
impl Lookup for MemoryLookup {
    async fn get(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        Ok(self.0.get(&ObjectKey::new(group, plural, namespace, name)).cloned())
    }

    async fn list(&self, group: &str, plural: &str, namespace: &str) -> Result<Vec<Arc<Value>>> {
        let mut objects = Vec::new();
        for (key, object) in &self.0 {
            let is_in_namespace = namespace.is_empty() || key.namespace == namespace;
            if key.group == group && key.plural == plural && is_in_namespace {
                objects.push(Arc::clone(object));
            }
        }
        Ok(objects)
    }

    fn suffix(&self) -> String {
        "bcdfg".to_owned()
    }
}

/// Returns the conformance suite for an [`Authorizer`].
pub fn authorizer_checks() -> Suite<dyn Authorizer> {
    suite![same_request_gets_same_decision, anonymous_cannot_read_secrets]
}

async fn same_request_gets_same_decision(authorizer: &dyn Authorizer) {
    for user in [User::admin(), User::anonymous(), User::new("conformance", ["system:authenticated"])] {
        let pods = Request::of_resource(&user, "create", ["", "pods", ""], "default", "");
        for request in [pods, Request::of_path(&user, "get", "/healthz")] {
            let first = authorizer.authorize(&request).await.is_allowed();
            let second = authorizer.authorize(&request).await.is_allowed();
            assert_eq!(
                first, second,
                "a request must get the same decision when it is repeated: {request:?}"
            );
        }
    }
}

async fn anonymous_cannot_read_secrets(authorizer: &dyn Authorizer) {
    for verb in ["get", "list", "watch"] {
        let request = Request::of_resource(&User::anonymous(), verb, ["", "secrets", ""], "kube-system", "");
        assert!(!authorizer.authorize(&request).await.is_allowed(), "{request:?}");
    }
}

/// The input of the token authenticator conformance suite.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TokenHarness {
    /// The authenticator under test.
    pub authenticator: Arc<dyn TokenAuthenticator>,
    /// A token that the authenticator accepts.
    pub token: String,
    /// The audiences of the token. Default: none.
    pub audiences: Vec<String>,
}

impl TokenHarness {
    /// Creates a harness from an authenticator and a valid token.
    pub fn new(authenticator: Arc<dyn TokenAuthenticator>, token: impl Into<String>) -> Self {
        Self { authenticator, token: token.into(), audiences: Vec::new() }
    }
}

/// Returns the conformance suite for a [`TokenAuthenticator`].
pub fn token_checks() -> Suite<TokenHarness> {
    suite![a_valid_token_has_a_user, a_changed_token_is_refused_and_not_quoted]
}

async fn a_valid_token_has_a_user(harness: &TokenHarness) {
    let owner = harness.authenticator.authenticate(&harness.token, &harness.audiences).await;
    assert!(matches!(&owner, Ok(Some(owner)) if !owner.user.name.is_empty()), "{owner:?}");
}

async fn a_changed_token_is_refused_and_not_quoted(harness: &TokenHarness) {
    for token in [String::new(), format!("{}x", harness.token), format!("x{}", harness.token)] {
        match harness.authenticator.authenticate(&token, &harness.audiences).await {
            Ok(owner) => assert_eq!(owner, None, "a changed token has no user"),
            Err(error) => assert!(!error.to_string().contains(&harness.token), "an error quotes the token"),
        }
    }
}
