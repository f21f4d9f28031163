//! The audit policy, which selects the requests to record and their audit level.

use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;
use kube_api_schema::decode::{DecodeError, MediaType, decode};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::rule::{self, AuditRule, RuleDefaults, parse_omit_stages};
use super::stage_set::StageSet;
use super::{Level, Stage};
use crate::policy::auth::{Request, format_error_list};

/// An `audit.k8s.io/v1` `Policy`. The first rule that matches a request sets its level, and a request that
/// matches no rule is not recorded.
#[derive(Debug, Clone)]
pub struct Policy {
    rules: Vec<AuditRule>,
}

/// An invalid audit policy, with upstream's error message.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error(transparent)]
pub struct PolicyError(InvalidPolicy);

// `FieldError` does not implement `Eq`, so this cannot be derived.
impl Eq for PolicyError {}

/// The reason why a policy is invalid. Each message includes its cause.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
enum InvalidPolicy {
    #[error("failed decoding: {0}")]
    Decode(DecodeError),
    #[error("unknown group version field {version}, Kind={kind} in policy")]
    UnknownKind { version: String, kind: String },
    #[error("{}", format_error_list(.0))]
    Fields(Vec<FieldError>),
    #[error("loaded illegal policy with 0 rules")]
    NoRules,
}

/// The audit level and omissions that the policy assigns to one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RequestAuditConfig {
    pub(super) level: Level,
    /// The stages that generate no event.
    pub(super) omitted_stages: StageSet,
    pub(super) omits_managed_fields: bool,
}

impl RequestAuditConfig {
    /// Creates a configuration that omits nothing.
    pub(super) fn new(level: Level) -> Self {
        Self { level, omitted_stages: StageSet::EMPTY, omits_managed_fields: false }
    }

    pub(super) fn records_stage(self, stage: Stage) -> bool {
        !self.omitted_stages.contains(stage)
    }
}

impl Policy {
    /// Creates a policy that records every request at `level`, omitting the `RequestReceived` stage.
    pub fn everything(level: Level) -> Self {
        Self { rules: vec![AuditRule::everything(level, StageSet::of(Stage::RequestReceived))] }
    }

    /// Parses a policy from YAML or JSON.
    ///
    /// # Errors
    /// Fails if the text is not a valid audit policy.
    pub fn from_yaml(text: &str) -> Result<Self, PolicyError> {
        Self::parse(text).map_err(PolicyError)
    }

    fn parse(yaml: &str) -> Result<Self, InvalidPolicy> {
        let policy: Value = decode(yaml.as_bytes(), MediaType::Yaml).map_err(InvalidPolicy::Decode)?.value;

        let kind = text(&policy, "/kind");
        let version = text(&policy, "/apiVersion");
        if kind != "Policy" || version != "audit.k8s.io/v1" {
            return Err(InvalidPolicy::UnknownKind { version: version.to_owned(), kind: kind.to_owned() });
        }

        let mut errors = Vec::new();
        let defaults = RuleDefaults {
            omitted_stages: parse_omit_stages(&mut errors, &policy, "omitStages"),
            omits_managed_fields: policy["omitManagedFields"].as_bool().unwrap_or(false),
        };
        let mut rules = Vec::new();
        for (index, value) in list(&policy, "/rules").iter().enumerate() {
            rules.push(rule::parse(&mut errors, value, &format!("rules[{index}]"), defaults));
        }

        if !errors.is_empty() {
            return Err(InvalidPolicy::Fields(errors));
        }
        if rules.is_empty() {
            return Err(InvalidPolicy::NoRules);
        }
        Ok(Self { rules })
    }

    /// Returns the audit level for a request.
    pub fn level(&self, request: &Request) -> Level {
        self.audit_config(&request.user, &request.info).level
    }

    pub(super) fn audit_config(&self, user: &User, info: &RequestInfo) -> RequestAuditConfig {
        let Some(rule) = self.rules.iter().find(|rule| rule.matches(user, info)) else {
            return RequestAuditConfig::new(Level::None);
        };

        // Unlike upstream, no policy can put credentials into the audit log.
        let mut config = rule.config;
        if has_sensitive_body(info) {
            config.level = config.level.min(Level::Metadata);
        }
        config
    }
}

/// Whether the request or response bodies contain credentials: Secrets, service account tokens or TokenReviews.
fn has_sensitive_body(info: &RequestInfo) -> bool {
    matches!(
        (info.group.as_str(), info.resource.as_str(), info.subresource.as_str()),
        ("", "secrets", _) | ("", "serviceaccounts", "token") | ("authentication.k8s.io", "tokenreviews", _)
    )
}
