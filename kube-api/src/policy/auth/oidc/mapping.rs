//! Maps a token's claims to a user, as a pure function.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kube_api_cel::{Environment, Scope, Type, Value as Cel, escape};
use kube_api_http::user::User;
use serde_json::{Map, Value, json};

use super::super::expression::AuthConfigExpression;

/// The CEL environment for expressions over `claims`.
pub(super) static CLAIMS_ENV: LazyLock<Environment> =
    LazyLock::new(|| Environment::new().lenient().with("claims", Type::map(Type::dynamic())));

/// The CEL environment for expressions over `user`.
pub(super) static USER_ENV: LazyLock<Environment> = LazyLock::new(|| {
    let texts = || Type::list(Type::text());
    let fields = [
        ("username", Type::text()),
        ("uid", Type::text()),
        ("groups", texts()),
        ("extra", Type::map(texts())),
    ];
    Environment::new().lenient().with("user", Type::object("kubernetes.UserInfo", fields))
});

/// The source of a user attribute.
#[derive(Debug)]
pub(super) enum UserAttributeSource {
    /// A claim name, and the prefix for its value.
    Claim(String, String),
    /// A CEL expression over all claims.
    Expression(AuthConfigExpression),
}

/// A CEL validation rule and its failure message.
#[derive(Debug)]
pub(super) struct CompiledValidationRule {
    pub(super) condition: AuthConfigExpression,
    pub(super) message: String,
}

/// The compiled claim mappings and validation rules of one provider.
#[derive(Debug)]
pub(super) struct ClaimMapper {
    pub(super) username: UserAttributeSource,
    pub(super) groups: Option<UserAttributeSource>,
    pub(super) uid: Option<UserAttributeSource>,
    pub(super) extra: Vec<(String, AuthConfigExpression)>,
    /// The required claims and their values.
    pub(super) required_claims: Vec<(String, String)>,
    pub(super) claim_rules: Vec<CompiledValidationRule>,
    pub(super) user_rules: Vec<CompiledValidationRule>,
}

impl ClaimMapper {
    /// Maps claims to a user, or returns the reason why they are rejected.
    pub(super) fn user(&self, claims: &Map<String, Value>) -> Result<User, String> {
        let cel_claims = Value::Object(with_escaped_keys(claims));
        let mut scope = Scope::new(&CLAIMS_ENV, vec![Cel::json(&cel_claims)]);
        let name = self.map_username(claims, &mut scope)?;
        let groups = self.groups.as_ref().map(|source| map_groups(source, claims, &mut scope)).transpose()?;
        let uid = self
            .uid
            .as_ref()
            .map(|source| string_attribute(source, claims, &mut scope, "uid"))
            .transpose()?;
        let mut extra = BTreeMap::new();
        if let Some(id) = claims.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty()) {
            extra.insert("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, expression) in &self.extra {
            let values = evaluate_strings(expression, &mut scope)?;
            if !values.is_empty() {
                extra.insert(key.clone(), values);
            }
        }
        self.check_claims(claims, &mut scope)?;
        let user = User { name, uid: uid.unwrap_or_default(), groups: groups.unwrap_or_default(), extra };
        self.check_user(&user)?;
        Ok(user)
    }

    fn map_username(&self, claims: &Map<String, Value>, scope: &mut Scope<'_>) -> Result<String, String> {
        let name = string_attribute(&self.username, claims, scope, "username")?;
        match &self.username {
            UserAttributeSource::Expression(_) if name.is_empty() => {
                Err("empty username via CEL expression is not allowed".to_owned())
            }
            // An unverified email address must not authenticate as the address's owner.
            UserAttributeSource::Claim(claim, _) if claim == "email" => match claims.get("email_verified") {
                None | Some(Value::Bool(true)) => Ok(name),
                Some(_) => Err("email not verified".to_owned()),
            },
            _ => Ok(name),
        }
    }

    fn check_claims(&self, claims: &Map<String, Value>, scope: &mut Scope<'_>) -> Result<(), String> {
        for (claim, required_value) in &self.required_claims {
            match claims.get(claim) {
                None => return Err(format!("required claim {claim} not present in ID token")),
                Some(Value::String(value)) if value == required_value => {}
                Some(_) => return Err(format!("required claim {claim} value does not match")),
            }
        }
        check_rules(&self.claim_rules, scope)
    }

    fn check_user(&self, user: &User) -> Result<(), String> {
        if self.user_rules.is_empty() {
            return Ok(());
        }
        let extra: Map<String, Value> =
            user.extra.iter().map(|(key, values)| (key.clone(), json!(values))).collect();
        let user = json!({
            "username": user.name, "uid": user.uid, "groups": user.groups, "extra": with_escaped_keys(&extra),
        });
        check_rules(&self.user_rules, &mut Scope::new(&USER_ENV, vec![Cel::json(&user)]))
    }
}

fn check_rules(rules: &[CompiledValidationRule], scope: &mut Scope<'_>) -> Result<(), String> {
    for CompiledValidationRule { condition, message } in rules {
        if !condition.evaluate_bool(scope)? {
            return Err(format!("validation expression '{}' failed: {message}", condition.text));
        }
    }
    Ok(())
}

fn string_attribute(
    source: &UserAttributeSource,
    claims: &Map<String, Value>,
    scope: &mut Scope<'_>,
    attribute: &str,
) -> Result<String, String> {
    match source {
        UserAttributeSource::Claim(claim, prefix) => {
            let value = claims
                .get(claim)
                .ok_or_else(|| format!("parse {attribute} claims {claim:?}: claim not present"))?;
            let value =
                value.as_str().ok_or_else(|| format!("parse {attribute} claims {claim:?}: it is no text"))?;
            Ok(format!("{prefix}{value}"))
        }
        UserAttributeSource::Expression(expression) => match expression.evaluate(scope)? {
            Cel::Text(text) => Ok(text.to_string()),
            _ => Err(format!("{attribute} claim expression must return a string")),
        },
    }
}

fn map_groups(
    source: &UserAttributeSource,
    claims: &Map<String, Value>,
    scope: &mut Scope<'_>,
) -> Result<Vec<String>, String> {
    let (claim, prefix) = match source {
        UserAttributeSource::Claim(claim, prefix) => (claim, prefix),
        UserAttributeSource::Expression(expression) => return evaluate_strings(expression, scope),
    };
    let Some(value) = claims.get(claim) else { return Ok(Vec::new()) };
    let groups = to_string_list(value)
        .ok_or_else(|| format!("parse groups claim {claim:?}: it is no list of texts"))?;
    Ok(groups.into_iter().map(|group| format!("{prefix}{group}")).collect())
}

/// Evaluates an expression to a string or a list of strings, and drops the empty ones.
fn evaluate_strings(expression: &AuthConfigExpression, scope: &mut Scope<'_>) -> Result<Vec<String>, String> {
    let value = expression.evaluate(scope)?.to_json()?;
    let texts = to_string_list(&value).ok_or("expression must return a string or a list of strings")?;
    Ok(texts.into_iter().filter(|text| !text.is_empty()).collect())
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
    let other = |(name, value): (&String, &Value)| {
        let other = escape(name).filter(|other| other != name)?;
        Some((other.into_owned(), value.clone()))
    };
    let mut renamed: Map<String, Value> = map.iter().filter_map(other).collect();
    renamed.extend(map.iter().map(|(name, value)| (name.clone(), value.clone())));
    renamed
}
