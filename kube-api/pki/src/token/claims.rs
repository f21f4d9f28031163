use serde::{Deserialize, Serialize};

/// The JWT claims of a service account token. Times are Unix timestamps in seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The issuer, which is filled in on signing.
    #[serde(default)]
    pub iss: String,
    /// The subject: `system:serviceaccount:NAMESPACE:NAME`.
    pub sub: String,
    /// The audiences that the token is valid for.
    #[serde(default)]
    pub aud: Audiences,
    /// The expiration time.
    pub exp: i64,
    /// The time before which the token is not valid.
    #[serde(default)]
    pub nbf: i64,
    /// The time at which the token was issued.
    #[serde(default)]
    pub iat: i64,
    /// The token's unique ID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub jti: String,
    /// The Kubernetes objects that the token is bound to.
    #[serde(rename = "kubernetes.io")]
    pub kubernetes: KubernetesClaim,
}

/// The audiences of a token; a single one may be written as a plain string.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "OneOrMany")]
pub struct Audiences(pub Vec<String>);

#[derive(Deserialize)]
#[serde(untagged)]
enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

impl From<OneOrMany> for Audiences {
    fn from(audiences: OneOrMany) -> Self {
        match audiences {
            OneOrMany::One(audience) => Self(vec![audience]),
            OneOrMany::Many(audiences) => Self(audiences),
        }
    }
}

/// The `kubernetes.io` claim: the objects that a token is bound to. Deleting such an object invalidates the token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KubernetesClaim {
    /// The service account's namespace.
    pub namespace: String,
    /// The service account.
    pub serviceaccount: BoundObjectRef,
    /// The pod that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<BoundObjectRef>,
    /// The node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<BoundObjectRef>,
    /// The Secret that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<BoundObjectRef>,
    /// The Unix time after which using the token causes a warning, because the client should have refreshed it.
    #[serde(rename = "warnafter", default, skip_serializing_if = "Option::is_none")]
    pub warn_after: Option<i64>,
}

/// A reference to a bound object by name and UID. A recreated object with the same name does not match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundObjectRef {
    /// The object's name.
    pub name: String,
    /// The object's UID. Empty for a node that did not exist yet.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
}

impl Claims {
    pub(super) fn issued_by(&self, issuer: &str) -> Self {
        Self { iss: issuer.into(), ..self.clone() }
    }
}
