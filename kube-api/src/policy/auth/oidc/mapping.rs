//! From the claims of a token to a user: a function of values.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kube_api_cel::{Environment, Scope, Type, Value as Cel, escape};
use kube_api_storage::user::User;
use serde_json::{Map, Value, json};

use super::super::expression::Expression;

/// What expressions over claims speak of.
pub(super) static CLAIMS: LazyLock<Environment> =
    LazyLock::new(|| Environment::new().with("claims", Type::map(Type::dynamic())));

/// What expressions over the user speak of.
pub(super) static USER: LazyLock<Environment> = LazyLock::new(|| {
    let texts = || Type::list(Type::text());
    let fields = [
        ("username", Type::text()),
        ("uid", Type::text()),
        ("groups", texts()),
        ("extra", Type::map(texts())),
    ];
    Environment::new().with("user", Type::object("kubernetes.UserInfo", fields))
});

/// Where a part of the user comes from.
#[derive(Debug)]
pub(super) enum Origin {
    /// From a claim, with something put before it.
    Claim(String, String),
    /// From an expression over all claims.
    Expression(Expression),
}

/// A condition, and what is said when it does not hold.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) condition: Expression,
    pub(super) message: String,
}

/// What the tokens of one provider mean.
#[derive(Debug)]
pub(super) struct Mapping {
    pub(super) username: Origin,
    pub(super) groups: Option<Origin>,
    pub(super) uid: Option<Origin>,
    pub(super) extra: Vec<(String, Expression)>,
    /// Claims that must have a value.
    pub(super) required: Vec<(String, String)>,
    pub(super) claim_rules: Vec<Rule>,
    pub(super) user_rules: Vec<Rule>,
}

impl Mapping {
    /// The user, or why the claims make none.
    pub(super) fn user(&self, claims: &Map<String, Value>) -> Result<User, String> {
        let shown = Value::Object(renamed(claims));
        let mut scope = Scope::new(&CLAIMS, vec![Cel::json(&shown)]);
        let name = self.name(claims, &mut scope)?;
        let groups = self.groups.as_ref().map(|from| groups(from, claims, &mut scope)).transpose()?;
        let uid = self.uid.as_ref().map(|from| text(from, claims, &mut scope, "uid")).transpose()?;
        let mut extra = BTreeMap::new();
        if let Some(id) = claims.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty()) {
            extra.insert("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, expression) in &self.extra {
            let values = texts(expression, &mut scope)?;
            if !values.is_empty() {
                extra.insert(key.clone(), values);
            }
        }
        self.check_claims(claims, &mut scope)?;
        let user = User { name, uid: uid.unwrap_or_default(), groups: groups.unwrap_or_default(), extra };
        self.check_user(&user)?;
        Ok(user)
    }

    fn name(&self, claims: &Map<String, Value>, scope: &mut Scope<'_>) -> Result<String, String> {
        let name = text(&self.username, claims, scope, "username")?;
        match &self.username {
            Origin::Expression(_) if name.is_empty() => {
                Err("empty username via CEL expression is not allowed".to_owned())
            }
            // Who may choose an address freely must not be taken for its owner.
            Origin::Claim(claim, _) if claim == "email" => match claims.get("email_verified") {
                None | Some(Value::Bool(true)) => Ok(name),
                Some(_) => Err("email not verified".to_owned()),
            },
            _ => Ok(name),
        }
    }

    fn check_claims(&self, claims: &Map<String, Value>, scope: &mut Scope<'_>) -> Result<(), String> {
        for (claim, wanted) in &self.required {
            match claims.get(claim) {
                None => return Err(format!("required claim {claim} not present in ID token")),
                Some(Value::String(value)) if value == wanted => {}
                Some(_) => return Err(format!("required claim {claim} value does not match")),
            }
        }
        check(&self.claim_rules, scope)
    }

    fn check_user(&self, user: &User) -> Result<(), String> {
        if self.user_rules.is_empty() {
            return Ok(());
        }
        let extra: Map<String, Value> =
            user.extra.iter().map(|(key, values)| (key.clone(), json!(values))).collect();
        let user = json!({
            "username": user.name, "uid": user.uid, "groups": user.groups, "extra": renamed(&extra),
        });
        check(&self.user_rules, &mut Scope::new(&USER, vec![Cel::json(&user)]))
    }
}

fn check(rules: &[Rule], scope: &mut Scope<'_>) -> Result<(), String> {
    for Rule { condition, message } in rules {
        if !condition.holds(scope)? {
            return Err(format!("validation expression '{}' failed: {message}", condition.text));
        }
    }
    Ok(())
}

fn text(
    from: &Origin,
    claims: &Map<String, Value>,
    scope: &mut Scope<'_>,
    called: &str,
) -> Result<String, String> {
    match from {
        Origin::Claim(claim, prefix) => {
            let value = claims
                .get(claim)
                .ok_or_else(|| format!("parse {called} claims {claim:?}: claim not present"))?;
            let value =
                value.as_str().ok_or_else(|| format!("parse {called} claims {claim:?}: it is no text"))?;
            Ok(format!("{prefix}{value}"))
        }
        Origin::Expression(expression) => match expression.value(scope)? {
            Cel::Text(text) => Ok(text.to_string()),
            _ => Err(format!("{called} claim expression must return a string")),
        },
    }
}

fn groups(from: &Origin, claims: &Map<String, Value>, scope: &mut Scope<'_>) -> Result<Vec<String>, String> {
    let (claim, prefix) = match from {
        Origin::Claim(claim, prefix) => (claim, prefix),
        Origin::Expression(expression) => return texts(expression, scope),
    };
    let Some(value) = claims.get(claim) else { return Ok(Vec::new()) };
    let groups =
        strings(value).ok_or_else(|| format!("parse groups claim {claim:?}: it is no list of texts"))?;
    Ok(groups.into_iter().map(|group| format!("{prefix}{group}")).collect())
}

/// The texts that an expression gives; empty ones are none.
fn texts(expression: &Expression, scope: &mut Scope<'_>) -> Result<Vec<String>, String> {
    let value = expression.value(scope)?.to_json()?;
    let texts = strings(&value).ok_or("expression must return a string or a list of strings")?;
    Ok(texts.into_iter().filter(|text| !text.is_empty()).collect())
}

/// A text or a list of texts.
fn strings(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::String(text) => Some(vec![text.clone()]),
        Value::Array(items) => items.iter().map(|item| item.as_str().map(str::to_owned)).collect(),
        _ => None,
    }
}

/// The same with a second name for each field that expressions cannot write after a dot. What lies deeper is reached in brackets.
fn renamed(map: &Map<String, Value>) -> Map<String, Value> {
    let other = |(name, value): (&String, &Value)| {
        let other = escape(name).filter(|other| other != name)?;
        Some((other.into_owned(), value.clone()))
    };
    let mut renamed: Map<String, Value> = map.iter().filter_map(other).collect();
    renamed.extend(map.iter().map(|(name, value)| (name.clone(), value.clone())));
    renamed
}
