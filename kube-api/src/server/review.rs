//! The review APIs: TokenReview, SelfSubjectReview, SelfSubjectRulesReview and the SubjectAccessReview variants.
//!
//! A review is a question to the authenticator or the authorizer. It is not stored: the response to its creation is
//! the same object with the answer in its `status`.

mod validation;

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::Verb;
use kube_api_http::user::User;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use kube_api_values::selector::{FieldRequirement, FieldSelector};
use serde_json::{Value, json};

use super::call::ApiRequest;
use super::input::parse;
use super::write::write_options;
use super::{ApiServerState, respond};
use crate::policy::auth::{Decision, Request};
use crate::registry::{ExpectedBodyKind, ResourceRequestContext};

impl ApiServerState {
    /// Answers the review in a request's body.
    pub(super) async fn handle_review(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        body: Bytes,
    ) -> Result<Response<Body>> {
        if call.info.verb != Verb::Create || !call.info.subresource.is_empty() {
            return Err(Error::MethodNotAllowed);
        }

        let kind = &subject.kind;
        let options = write_options(call)?;
        let body = parse(call, &kind.kind, &body)?;
        let (mut review, warnings) = self.registry.normalize_and_default(subject, body, &options)?;

        let status = match kind.kind.as_ref() {
            "SelfSubjectReview" => {
                review["metadata"]["creationTimestamp"] = self.registry.config.clock.rfc3339().into();
                json!({"userInfo": user_info(&call.user)})
            }
            "TokenReview" => self.token_review_status(&review).await?,
            "SelfSubjectRulesReview" => {
                self.rules_review_status(&call.user, text(&review, "/spec/namespace")).await?
            }
            _ if kind.group == "authorization.k8s.io" => {
                let access_review = AccessReview { kind, object: &review, namespace: &call.info.namespace };
                let request = access_review.to_authorization_request(&call.user)?;
                self.access_review_status(&request).await
            }
            _ => return Err(Error::MethodNotAllowed),
        };
        review["status"] = status;

        let mut response = respond::value(StatusCode::CREATED, &review);
        respond::add_warnings(&mut response, &warnings);
        Ok(response)
    }

    async fn token_review_status(&self, review: &Value) -> Result<Value> {
        let token = text(review, "/spec/token");
        if token.is_empty() {
            return Err(Error::bad_request("token is required for TokenReview in authentication"));
        }
        let audiences = strings(&review["spec"]["audiences"]);

        // A rejected token is an answer, so the review itself succeeds.
        match self.authenticator.authenticate_token(token, &audiences, &*self.registry).await? {
            Ok(accepted) => Ok(json!({
                "authenticated": true,
                "user": user_info(&accepted.owner.user),
                "audiences": accepted.owner.audiences,
            })),
            Err(reason) => Ok(json!({"user": {}, "error": reason.to_string()})),
        }
    }

    async fn access_review_status(&self, request: &Request) -> Value {
        let decision = self.authorizer.authorize(request).await;
        let mut status = json!({"allowed": decision.is_allowed()});

        // `denied` tells an explicit denial from a request that no authorizer has an opinion on.
        if matches!(decision, Decision::Deny(_)) {
            status["denied"] = true.into();
        }
        if !decision.reason().is_empty() {
            status["reason"] = decision.reason().into();
        }
        status
    }

    async fn rules_review_status(&self, user: &User, namespace: &str) -> Result<Value> {
        if namespace.is_empty() {
            return Err(Error::bad_request("no namespace on request"));
        }

        let rule_list = self.authorizer.rules(user, namespace).await;
        let (resource_rules, non_resource_rules): (Vec<_>, Vec<_>) =
            rule_list.rules.into_iter().partition(|rule| rule.non_resource_urls.is_empty());

        let mut status = json!({
            "resourceRules": resource_rules,
            "nonResourceRules": non_resource_rules,
            "incomplete": rule_list.is_incomplete,
        });
        if !rule_list.error.is_empty() {
            status["evaluationError"] = rule_list.error.into();
        }
        Ok(status)
    }
}

/// The body of a SubjectAccessReview or its self or local variant.
struct AccessReview<'r> {
    kind: &'r Kind,
    object: &'r Value,
    /// The namespace from the request URL.
    namespace: &'r str,
}

impl AccessReview<'_> {
    /// Validates the review and builds its authorization request. A SelfSubjectAccessReview is about the caller.
    fn to_authorization_request(&self, caller: &User) -> Result<Request> {
        ExpectedBodyKind::for_kind(self.kind).fail_if_invalid("", self.validate())?;
        let user = if self.is_self_review() { caller.clone() } else { self.reviewed_user() };

        let Some(attributes) = self.spec_attributes("resourceAttributes") else {
            let attributes = &self.object["spec"]["nonResourceAttributes"];
            return Ok(Request::of_path(&user, text(attributes, "/verb"), text(attributes, "/path")));
        };

        let mut request = Request::of_resource(
            &user,
            text(attributes, "/verb"),
            [text(attributes, "/group"), text(attributes, "/resource"), text(attributes, "/subresource")],
            text(attributes, "/namespace"),
            text(attributes, "/name"),
        );
        request.info.version = text(attributes, "/version").to_owned();
        request.fields = attributes.get("fieldSelector").map_or_default(parse_field_selector);
        Ok(request)
    }

    fn validate(&self) -> Vec<FieldError> {
        let mut errors = Vec::new();

        let resource = self.spec_attributes("resourceAttributes");
        let non_resource = self.spec_attributes("nonResourceAttributes");
        match (resource, non_resource) {
            (Some(_), Some(non_resource)) => {
                let detail = "cannot be specified in combination with resourceAttributes";
                errors.push(FieldError::invalid("spec.nonResourceAttributes", non_resource.clone(), detail));
            }
            (None, None) => {
                let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
                errors.push(FieldError::invalid("spec.resourceAttributes", Value::Null, detail));
            }
            _ => {}
        }

        if !self.is_self_review() && text(self.object, "/spec/user").is_empty() && self.groups().is_empty() {
            let detail = "at least one of user or group must be specified";
            errors.push(FieldError::invalid("spec.user", "", detail));
        }
        if let Some(resource) = resource {
            errors.extend(validation::selector_errors(resource));
        }
        if let Some(error) = validation::metadata_error(&self.object["metadata"]) {
            errors.push(error);
        }

        // A local review was authorized for its URL's namespace, so it may not ask about anything outside.
        if self.kind.kind == "LocalSubjectAccessReview" {
            let namespace = text(self.object, "/spec/resourceAttributes/namespace");
            if resource.is_some() && namespace != self.namespace {
                let field = "spec.resourceAttributes.namespace";
                errors.push(FieldError::invalid(field, namespace, "must match metadata.namespace"));
            }
            if let Some(non_resource) = non_resource {
                let detail = "disallowed on this kind of request";
                errors.push(FieldError::invalid("spec.nonResourceAttributes", non_resource.clone(), detail));
            }
        }
        errors
    }

    fn is_self_review(&self) -> bool {
        self.kind.kind == "SelfSubjectAccessReview"
    }

    /// Returns `resourceAttributes` or `nonResourceAttributes`, if the spec has them.
    fn spec_attributes(&self, name: &str) -> Option<&Value> {
        self.object["spec"].get(name).filter(|attributes| attributes.is_object())
    }

    fn groups(&self) -> Vec<String> {
        strings(&self.object["spec"]["groups"])
    }

    fn reviewed_user(&self) -> User {
        let extra = match &self.object["spec"]["extra"] {
            Value::Object(extra) => {
                extra.iter().map(|(key, values)| (key.clone(), strings(values))).collect()
            }
            _ => BTreeMap::new(),
        };
        User {
            name: text(self.object, "/spec/user").to_owned(),
            uid: text(self.object, "/spec/uid").to_owned(),
            groups: self.groups(),
            extra,
        }
    }
}

/// Parses the review's field selector, dropping invalid parts. That can only broaden the access being checked.
fn parse_field_selector(selector: &Value) -> FieldSelector {
    let mut fields = FieldSelector::parse(text(selector, "/rawSelector")).unwrap_or_default();
    for requirement in list(selector, "/requirements") {
        // A field selector can only compare with a single value.
        let equal = match text(requirement, "/operator") {
            "In" => true,
            "NotIn" => false,
            _ => continue,
        };
        if let [value] = strings(&requirement["values"]).as_slice() {
            let field = text(requirement, "/key").to_owned();
            fields.requirements.push(FieldRequirement { field, equal, value: value.clone() });
        }
    }
    fields
}

/// Returns the strings in a JSON array, or none if the value is no array.
fn strings(array: &Value) -> Vec<String> {
    let Value::Array(items) = array else { return Vec::new() };
    items.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Returns a user as a `UserInfo` object.
fn user_info(user: &User) -> Value {
    let mut info = json!({"username": user.name});
    if !user.uid.is_empty() {
        info["uid"] = json!(user.uid);
    }
    info["groups"] = json!(user.groups);
    if !user.extra.is_empty() {
        info["extra"] = json!(user.extra);
    }
    info
}
