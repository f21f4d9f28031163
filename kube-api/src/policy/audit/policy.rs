//! The audit policy, which selects the requests to record and their audit level.

use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;
use kube_api_schema::decode::{MediaType, decode};
use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::rule::{self, AuditRule, RuleDefaults, parse_omit_stages};
use super::{Level, Stage};
use crate::policy::auth::{Request, format_error_list};

/// An invalid audit policy, with upstream's error message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyError(String);

/// An `audit.k8s.io/v1` `Policy`. The first rule that matches a request sets its level, and a request that
/// matches no rule is not recorded.
#[derive(Debug, Clone)]
pub struct Policy {
    rules: Vec<AuditRule>,
}

/// The audit level and omissions that the policy assigns to one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RequestAuditConfig {
    pub(super) level: Level,
    /// A bit mask of the stages that generate no event.
    pub(super) omitted_stages: u8,
    pub(super) omits_managed_fields: bool,
}

impl RequestAuditConfig {
    pub(super) fn records_stage(self, stage: Stage) -> bool {
        self.omitted_stages & stage_bit(stage) == 0
    }
}

pub(super) fn stage_bit(stage: Stage) -> u8 {
    match stage {
        Stage::RequestReceived => 1,
        Stage::ResponseStarted => 2,
        Stage::ResponseComplete => 4,
        Stage::Panic => 8,
    }
}

impl Policy {
    /// Creates a policy that records every request at `level`, omitting the `RequestReceived` stage.
    pub fn everything(level: Level) -> Self {
        Self { rules: vec![AuditRule::everything(level, stage_bit(Stage::RequestReceived))] }
    }

    /// Parses a policy from YAML or JSON.
    ///
    /// # Errors
    /// Fails if the text is not a valid audit policy.
    pub fn from_yaml(text: &str) -> Result<Self, PolicyError> {
        let decoded = decode(text.as_bytes(), MediaType::Yaml);
        let value = decoded.map_err(|error| PolicyError(format!("failed decoding: {error}")))?.value;
        Self::new(&value)
    }

    fn new(policy: &Value) -> Result<Self, PolicyError> {
        let kind = text(policy, "/kind");
        let version = text(policy, "/apiVersion");
        if (kind, version) != ("Policy", "audit.k8s.io/v1") {
            let found = format!("unknown group version field {version}, Kind={kind} in policy");
            return Err(PolicyError(found));
        }

        let mut errors = Vec::new();
        let defaults = RuleDefaults {
            omitted_stages: parse_omit_stages(&mut errors, policy, "omitStages"),
            omits_managed_fields: policy["omitManagedFields"].as_bool().unwrap_or(false),
        };
        let mut rules = Vec::new();
        for (index, value) in list(policy, "/rules").iter().enumerate() {
            rules.push(rule::parse(&mut errors, value, &format!("rules[{index}]"), defaults));
        }

        if !errors.is_empty() {
            return Err(PolicyError(format_error_list(&errors)));
        }
        if rules.is_empty() {
            return Err(PolicyError("loaded illegal policy with 0 rules".to_owned()));
        }
        Ok(Self { rules })
    }

    /// Returns the audit level for a request.
    pub fn level(&self, request: &Request) -> Level {
        self.audit_config(&request.user, &request.info).level
    }

    pub(super) fn audit_config(&self, user: &User, info: &RequestInfo) -> RequestAuditConfig {
        let Some(rule) = self.rules.iter().find(|rule| rule.matches(user, info)) else {
            return RequestAuditConfig { level: Level::None, omitted_stages: 0, omits_managed_fields: false };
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
