//! Which requests are told about, and how much.

use kube_api_schema::decode::{MediaType, decode};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_storage::request::RequestInfo;
use kube_api_storage::user::User;
use serde_json::Value;

use super::rule::{self, Rule, stages};
use super::{Level, Stage};
use crate::policy::auth::Attributes;

/// Why a file is no audit policy, in upstream's words.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyError(String);

/// A `Policy` of `audit.k8s.io/v1`: the first rule that matches a request decides, and what no rule matches is not told about.
#[derive(Debug, Clone)]
pub struct Policy {
    rules: Vec<Rule>,
}

/// What is told about one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Scope {
    pub(super) level: Level,
    /// A bit for each stage that makes no event.
    pub(super) omitted: u8,
    pub(super) omits_managed_fields: bool,
}

impl Scope {
    pub(super) fn has(self, stage: Stage) -> bool {
        self.omitted & bit(stage) == 0
    }
}

pub(super) fn bit(stage: Stage) -> u8 {
    match stage {
        Stage::RequestReceived => 1,
        Stage::ResponseStarted => 2,
        Stage::ResponseComplete => 4,
        Stage::Panic => 8,
    }
}

impl Policy {
    /// Everything at one level, but for the stage `RequestReceived`.
    pub fn everything(level: Level) -> Self {
        Self { rules: vec![Rule::everything(level, bit(Stage::RequestReceived))] }
    }

    /// Reads a file, YAML or JSON.
    ///
    /// # Errors
    /// If it is no policy, or one that makes no sense.
    pub fn from_yaml(text: &str) -> Result<Self, PolicyError> {
        let decoded = decode(text.as_bytes(), MediaType::Yaml);
        let value = decoded.map_err(|error| PolicyError(format!("failed decoding: {error}")))?.value;
        Self::new(&value)
    }

    fn new(policy: &Value) -> Result<Self, PolicyError> {
        let (kind, version) = (text(policy, "/kind"), text(policy, "/apiVersion"));
        if (kind, version) != ("Policy", "audit.k8s.io/v1") {
            let found = format!("unknown group version field {version}, Kind={kind} in policy");
            return Err(PolicyError(found));
        }
        let mut errors = Vec::new();
        let omitted = stages(&mut errors, policy, "omitStages");
        let omits = policy.get("omitManagedFields").is_some_and(|omits| *omits == true);
        let rules = policy.get("rules").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
        let read = |(at, rule)| rule::read(&mut errors, rule, &format!("rules[{at}]"), (omitted, omits));
        let rules: Vec<Rule> = rules.iter().enumerate().map(read).collect();
        let lines: Vec<String> = errors.iter().map(FieldError::to_string).collect();
        match lines.as_slice() {
            [] if rules.is_empty() => Err(PolicyError("loaded illegal policy with 0 rules".to_owned())),
            [] => Ok(Self { rules }),
            [one] => Err(PolicyError(one.clone())),
            many => Err(PolicyError(format!("[{}]", many.join(", ")))),
        }
    }

    /// How much is told about a request.
    pub fn level(&self, attributes: &Attributes) -> Level {
        self.scope(&attributes.user, &attributes.info).level
    }

    pub(super) fn scope(&self, user: &User, info: &RequestInfo) -> Scope {
        let rule = self.rules.iter().find(|rule| rule.matches(user, info));
        let mut scope = rule
            .map_or(Scope { level: Level::None, omitted: 0, omits_managed_fields: false }, |rule| rule.scope);
        if is_secret(info) {
            scope.level = scope.level.min(Level::Metadata);
        }
        scope
    }
}

/// Whether bodies of such requests, or their answers, have what nobody else may know.
fn is_secret(info: &RequestInfo) -> bool {
    matches!(
        (info.group.as_str(), info.resource.as_str(), info.subresource.as_str()),
        ("", "secrets", _) | ("", "serviceaccounts", "token") | ("authentication.k8s.io", "tokenreviews", _)
    )
}
