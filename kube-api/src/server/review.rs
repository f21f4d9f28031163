//! The review APIs: TokenReview, SelfSubjectReview, SelfSubjectRulesReview and the SubjectAccessReview variants.

mod validation;

use bytes::Bytes;
use http::{Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::Verb;
use kube_api_http::user::User;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::selector::{FieldRequirement, FieldSelector};
use serde_json::{Map, Value, json};

use super::call::ApiRequest;
use super::input::parse;
use super::write::write_options;
use super::{ApiServerState, respond};
use crate::policy::auth::{Decision, Request};
use crate::registry::{ExpectedBodyKind, ResourceRequestContext};

impl ApiServerState {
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
        let mut object = body.value;
        let warnings =
            self.registry.normalize_and_default(subject, &mut object, &body.duplicates, &options)?;

        let status = match kind.kind.as_ref() {
            "SelfSubjectReview" => {
                object["metadata"]["creationTimestamp"] = self.registry.config.clock.rfc3339().into();
                json!({"userInfo": user_info(&call.user)})
            }
            "TokenReview" => self.token_review(&object).await?,
            "SelfSubjectRulesReview" => {
                self.rules_review_status(&call.user, text(&object, "/spec/namespace")).await?
            }
            _ if kind.group == "authorization.k8s.io" => {
                let access_review = AccessReview { kind, object: &object, namespace: &call.info.namespace };
                self.access_review_status(&access_review.to_authorization_request(&call.user)?).await
            }
            _ => return Err(Error::MethodNotAllowed),
        };
        object["status"] = status;
        let mut response = respond::value(StatusCode::CREATED, &object);
        respond::add_warnings(&mut response, &warnings);
        Ok(response)
    }

    async fn token_review(&self, object: &Value) -> Result<Value> {
        let token = text(object, "/spec/token");
        let audiences = strings(object.at("/spec/audiences"));
        if token.is_empty() {
            return Err(Error::bad_request("token is required for TokenReview in authentication"));
        }
        Ok(match self.authenticator.authenticate_token(token, &audiences, &*self.registry).await? {
            Ok(accepted) => {
                let user = user_info(&accepted.owner.user);
                let audiences = accepted.owner.audiences;
                json!({"authenticated": true, "user": user, "audiences": audiences})
            }
            Err(reason) => json!({"user": {}, "error": reason}),
        })
    }

    async fn access_review_status(&self, request: &Request) -> Value {
        let decision = self.authorizer.authorize(request).await;
        let mut status = json!({"allowed": decision.is_allowed()});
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
        let list = self.authorizer.rules(user, namespace).await;
        let (paths, resources): (Vec<_>, Vec<_>) =
            list.rules.into_iter().partition(|rule| !rule.non_resource_urls.is_empty());
        let mut status = json!({
            "resourceRules": resources, "nonResourceRules": paths, "incomplete": list.is_incomplete,
        });
        if !list.error.is_empty() {
            status["evaluationError"] = list.error.into();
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
        let is_self_review = self.kind.kind == "SelfSubjectAccessReview";
        ExpectedBodyKind::for_kind(self.kind).fail_if_invalid("", self.validate(is_self_review))?;
        let user = if is_self_review { caller.clone() } else { self.reviewed_user() };
        let attribute = |field: &str| text(self.object, &format!("/spec/resourceAttributes/{field}"));
        if self.spec_attributes("resourceAttributes").is_none() {
            let attribute = |field: &str| text(self.object, &format!("/spec/nonResourceAttributes/{field}"));
            return Ok(Request::of_path(&user, attribute("verb"), attribute("path")));
        }
        let resource = ["group", "resource", "subresource"].map(attribute);
        let mut request = Request::of_resource(
            &user,
            attribute("verb"),
            resource,
            attribute("namespace"),
            attribute("name"),
        );
        attribute("version").clone_into(&mut request.info.version);
        request.fields = parse_field_selector(self.object.at("/spec/resourceAttributes/fieldSelector"));
        Ok(request)
    }

    fn spec_attributes(&self, name: &str) -> Option<&Value> {
        self.object.get("spec")?.get(name).filter(|part| part.is_object())
    }

    fn validate(&self, is_self_review: bool) -> Vec<FieldError> {
        let mut errors = Vec::new();
        let resource = self.spec_attributes("resourceAttributes");
        let path = self.spec_attributes("nonResourceAttributes");
        match (resource, path) {
            (Some(_), Some(path)) => {
                let detail = "cannot be specified in combination with resourceAttributes";
                errors.push(FieldError::invalid("spec.nonResourceAttributes", path.clone(), detail));
            }
            (None, None) => {
                let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
                errors.push(FieldError::invalid("spec.resourceAttributes", Value::Null, detail));
            }
            _ => {}
        }
        if !is_self_review && text(self.object, "/spec/user").is_empty() && self.groups().is_empty() {
            let detail = "at least one of user or group must be specified";
            errors.push(FieldError::invalid("spec.user", "", detail));
        }
        errors.extend(resource.into_iter().flat_map(validation::selector_errors));
        errors.extend(validation::metadata_error(&self.object["metadata"]));
        if self.kind.kind == "LocalSubjectAccessReview" {
            let namespace = text(self.object, "/spec/resourceAttributes/namespace");
            if resource.is_some() && namespace != self.namespace {
                let field = "spec.resourceAttributes.namespace";
                errors.push(FieldError::invalid(field, namespace, "must match metadata.namespace"));
            }
            if let Some(path) = path {
                let detail = "disallowed on this kind of request";
                errors.push(FieldError::invalid("spec.nonResourceAttributes", path.clone(), detail));
            }
        }
        errors
    }

    fn groups(&self) -> Vec<String> {
        strings(self.object.at("/spec/groups"))
    }

    fn reviewed_user(&self) -> User {
        let extra = self.object.at("/spec/extra").and_then(Value::as_object).into_iter().flatten();
        User {
            name: text(self.object, "/spec/user").to_owned(),
            uid: text(self.object, "/spec/uid").to_owned(),
            groups: self.groups(),
            extra: extra.map(|(key, values)| (key.clone(), strings(Some(values)))).collect(),
        }
    }
}

/// Parses the review's field selector, dropping invalid parts. That can only broaden the access being checked.
fn parse_field_selector(selector: Option<&Value>) -> FieldSelector {
    let Some(selector) = selector else { return FieldSelector::default() };
    let mut fields = FieldSelector::parse(text(selector, "/rawSelector")).unwrap_or_default();
    for requirement in selector.get("requirements").and_then(Value::as_array).into_iter().flatten() {
        let equal = match text(requirement, "/operator") {
            "In" => true,
            "NotIn" => false,
            _ => continue,
        };
        if let [value] = strings(requirement.get("values")).as_slice() {
            let field = text(requirement, "/key").to_owned();
            fields.requirements.push(FieldRequirement { field, equal, value: value.clone() });
        }
    }
    fields
}

fn strings(list: Option<&Value>) -> Vec<String> {
    let list = list.and_then(Value::as_array).into_iter().flatten();
    list.filter_map(|v| v.as_str().map(str::to_owned)).collect()
}

fn user_info(user: &User) -> Value {
    let mut info = Map::new();
    info.insert("username".to_owned(), user.name.as_str().into());
    if !user.uid.is_empty() {
        info.insert("uid".to_owned(), user.uid.as_str().into());
    }
    info.insert("groups".to_owned(), json!(user.groups));
    if !user.extra.is_empty() {
        info.insert("extra".to_owned(), json!(user.extra));
    }
    Value::Object(info)
}
