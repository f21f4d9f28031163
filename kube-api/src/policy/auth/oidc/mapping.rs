//! Maps a token's claims to a user, as a pure function.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kube_api_cel::{Environment, Scope, Type, Value as Cel, escape};
use kube_api_http::user::User;
use serde_json::{Map, Value, json};

use crate::policy::auth::expression::{AuthConfigExpression, ExpressionError};

/// The CEL environment for expressions over `claims`.
pub(super) static CLAIMS_ENV: LazyLock<Environment> =
    LazyLock::new(|| Environment::new().lenient().with("claims", Type::map(Type::dynamic())));

/// The CEL environment for expressions over `user`.
pub(super) static USER_ENV: LazyLock<Environment> = LazyLock::new(|| {
    let fields = [
        ("username", Type::text()),
        ("uid", Type::text()),
        ("groups", Type::list(Type::text())),
        ("extra", Type::map(Type::list(Type::text()))),
    ];
    Environment::new().lenient().with("user", Type::object("kubernetes.UserInfo", fields))
});

/// The reason why a token's claims are rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClaimsError {
    #[error(transparent)]
    Expression(#[from] ExpressionError),
    #[error("parse {attribute} claims {claim:?}: claim not present")]
    MissingClaim { attribute: &'static str, claim: String },
    #[error("parse {attribute} claims {claim:?}: it is no text")]
    ClaimNotString { attribute: &'static str, claim: String },
    #[error("parse groups claim {claim:?}: it is no list of texts")]
    GroupsNotStrings { claim: String },
    #[error("{attribute} claim expression must return a string")]
    ResultNotString { attribute: &'static str },
    #[error("expression must return a string or a list of strings")]
    ResultNotStrings,
    /// An expression's result has no JSON form. Holds CEL's message.
    #[error("{0}")]
    ResultNotJson(String),
    #[error("empty username via CEL expression is not allowed")]
    EmptyUsername,
    #[error("email not verified")]
    UnverifiedEmail,
    #[error("required claim {claim} not present in ID token")]
    MissingRequiredClaim { claim: String },
    #[error("required claim {claim} value does not match")]
    RequiredClaimMismatch { claim: String },
    #[error("validation expression '{expression}' failed: {message}")]
    RuleFailed { expression: String, message: String },
}

/// The source of a user attribute.
#[derive(Debug)]
pub(super) enum UserAttributeSource {
    /// A claim, and the prefix for its value.
    Claim { name: String, prefix: String },
    /// A CEL expression over all claims.
    Expression(AuthConfigExpression),
}

/// A CEL validation rule and its failure message.
#[derive(Debug)]
pub(super) struct CompiledValidationRule {
    pub(super) condition: AuthConfigExpression,
    pub(super) message: String,
}

/// A key of the user's `extra` attributes, and the CEL expression for its values.
#[derive(Debug)]
pub(super) struct CompiledExtraMapping {
    pub(super) key: String,
    pub(super) expression: AuthConfigExpression,
}

/// A claim that a token must have, with exactly this value.
#[derive(Debug)]
pub(super) struct RequiredClaim {
    pub(super) claim: String,
    pub(super) required_value: String,
}

/// A provider's compiled `claimValidationRules`.
#[derive(Debug)]
pub(super) struct ClaimRules {
    pub(super) required_claims: Vec<RequiredClaim>,
    pub(super) expressions: Vec<CompiledValidationRule>,
}

/// The compiled claim mappings and validation rules of one provider.
#[derive(Debug)]
pub(super) struct ClaimMapper {
    pub(super) username: UserAttributeSource,
    pub(super) groups: Option<UserAttributeSource>,
    pub(super) uid: Option<UserAttributeSource>,
    pub(super) extra: Vec<CompiledExtraMapping>,
    pub(super) claim_rules: ClaimRules,
    pub(super) user_rules: Vec<CompiledValidationRule>,
}

impl ClaimMapper {
    /// Maps claims to a user, and checks both against the validation rules.
    pub(super) fn user(&self, claims: &Map<String, Value>) -> Result<User, ClaimsError> {
        let cel_claims = Value::Object(with_escaped_keys(claims));
        let mut scope = Scope::new(&CLAIMS_ENV, vec![Cel::json(&cel_claims)]);

        let name = self.map_username(claims, &mut scope)?;
        let groups = match &self.groups {
            Some(source) => map_groups(source, claims, &mut scope)?,
            None => Vec::new(),
        };
        let uid = match &self.uid {
            Some(source) => string_attribute(source, claims, &mut scope, "uid")?,
            None => String::new(),
        };
        let extra = self.map_extra(claims, &mut scope)?;
        let user = User { name, uid, groups, extra };

        self.check_claims(claims, &mut scope)?;
        self.check_user(&user)?;
        Ok(user)
    }

    fn map_username(
        &self,
        claims: &Map<String, Value>,
        scope: &mut Scope<'_>,
    ) -> Result<String, ClaimsError> {
        let username = string_attribute(&self.username, claims, scope, "username")?;
        match &self.username {
            UserAttributeSource::Expression(_) if username.is_empty() => Err(ClaimsError::EmptyUsername),
            // An unverified email address must not authenticate as the address's owner.
            UserAttributeSource::Claim { name, .. } if name == "email" => {
                match claims.get("email_verified") {
                    None | Some(Value::Bool(true)) => Ok(username),
                    Some(_) => Err(ClaimsError::UnverifiedEmail),
                }
            }
            _ => Ok(username),
        }
    }

    fn map_extra(
        &self,
        claims: &Map<String, Value>,
        scope: &mut Scope<'_>,
    ) -> Result<BTreeMap<String, Vec<String>>, ClaimsError> {
        let mut extra = BTreeMap::new();
        if let Some(id) = claims.get("jti").and_then(Value::as_str)
            && !id.is_empty()
        {
            extra.insert("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("JTI={id}")]);
        }

        for CompiledExtraMapping { key, expression } in &self.extra {
            let values = evaluate_strings(expression, scope)?;
            if !values.is_empty() {
                extra.insert(key.clone(), values);
            }
        }
        Ok(extra)
    }

    fn check_claims(&self, claims: &Map<String, Value>, scope: &mut Scope<'_>) -> Result<(), ClaimsError> {
        for RequiredClaim { claim, required_value } in &self.claim_rules.required_claims {
            match claims.get(claim) {
                None => return Err(ClaimsError::MissingRequiredClaim { claim: claim.clone() }),
                Some(Value::String(value)) if value == required_value => {}
                Some(_) => return Err(ClaimsError::RequiredClaimMismatch { claim: claim.clone() }),
            }
        }
        check_rules(&self.claim_rules.expressions, scope)
    }

    fn check_user(&self, user: &User) -> Result<(), ClaimsError> {
        if self.user_rules.is_empty() {
            return Ok(());
        }

        let extra: Map<String, Value> =
            user.extra.iter().map(|(key, values)| (key.clone(), json!(values))).collect();
        let user = json!({
            "username": user.name,
            "uid": user.uid,
            "groups": user.groups,
            "extra": with_escaped_keys(&extra),
        });
        check_rules(&self.user_rules, &mut Scope::new(&USER_ENV, vec![Cel::json(&user)]))
    }
}

fn check_rules(rules: &[CompiledValidationRule], scope: &mut Scope<'_>) -> Result<(), ClaimsError> {
    for CompiledValidationRule { condition, message } in rules {
        if !condition.evaluate_bool(scope)? {
            return Err(ClaimsError::RuleFailed {
                expression: condition.text.clone(),
                message: message.clone(),
            });
        }
    }
    Ok(())
}

/// Maps a user attribute with a single value. `attribute` names it in errors.
fn string_attribute(
    source: &UserAttributeSource,
    claims: &Map<String, Value>,
    scope: &mut Scope<'_>,
    attribute: &'static str,
) -> Result<String, ClaimsError> {
    match source {
        UserAttributeSource::Claim { name, prefix } => match claims.get(name) {
            Some(Value::String(value)) => Ok(format!("{prefix}{value}")),
            Some(_) => Err(ClaimsError::ClaimNotString { attribute, claim: name.clone() }),
            None => Err(ClaimsError::MissingClaim { attribute, claim: name.clone() }),
        },
        UserAttributeSource::Expression(expression) => match expression.evaluate(scope)? {
            Cel::Text(text) => Ok(text.to_string()),
            _ => Err(ClaimsError::ResultNotString { attribute }),
        },
    }
}

fn map_groups(
    source: &UserAttributeSource,
    claims: &Map<String, Value>,
    scope: &mut Scope<'_>,
) -> Result<Vec<String>, ClaimsError> {
    match source {
        UserAttributeSource::Claim { name, prefix } => {
            let Some(value) = claims.get(name) else { return Ok(Vec::new()) };
            let Some(groups) = to_string_list(value) else {
                return Err(ClaimsError::GroupsNotStrings { claim: name.clone() });
            };
            Ok(groups.into_iter().map(|group| format!("{prefix}{group}")).collect())
        }
        UserAttributeSource::Expression(expression) => evaluate_strings(expression, scope),
    }
}

/// Evaluates an expression to a string or a list of strings, and drops the empty ones.
fn evaluate_strings(
    expression: &AuthConfigExpression,
    scope: &mut Scope<'_>,
) -> Result<Vec<String>, ClaimsError> {
    let value = expression.evaluate(scope)?.to_json().map_err(ClaimsError::ResultNotJson)?;
    let mut texts = to_string_list(&value).ok_or(ClaimsError::ResultNotStrings)?;
    texts.retain(|text| !text.is_empty());
    Ok(texts)
}

/// Converts a string, a list of strings or `null` to a list.
fn to_string_list(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::String(text) => Some(vec![text.clone()]),
        Value::Array(items) => items.iter().map(|item| item.as_str().map(str::to_owned)).collect(),
        _ => None,
    }
}

/// Copies a map, adding an escaped alias for each key that is not a valid CEL field name. Nested keys need
/// bracket syntax instead.
fn with_escaped_keys(map: &Map<String, Value>) -> Map<String, Value> {
    let mut copy = Map::new();
    for (name, value) in map {
        if let Some(alias) = escape(name)
            && alias != name.as_str()
        {
            copy.insert(alias.into_owned(), value.clone());
        }
    }

    // The original keys come last, so that an alias never hides one.
    for (name, value) in map {
        copy.insert(name.clone(), value.clone());
    }
    copy
}
