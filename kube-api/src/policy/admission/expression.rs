//! The CEL environment for webhook match conditions and admission policies, and the evaluation of their
//! expressions.

use std::sync::Arc;

use kube_api_cel::{
    AuthorizerCheck, AuthorizerDecision, AuthorizerDecisions, Environment, Failure, Program, Scope, Type,
    Value as Cel,
};
use kube_api_http::user::User;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::Result;
use kube_api_schema::object::{list, text};
use serde_json::{Value, json};

use super::Review;
use super::matching::{self, AdmissionAttributes, MatchedApiVersion, OperationName};
use crate::policy::auth;
use crate::policy::auth::Authorizer;

/// The CEL cost budgets per request, for policy expressions and for match conditions. Both match upstream's.
pub(super) const COST_BUDGET: u64 = 10_000_000;
const MATCH_CONDITIONS_COST_BUDGET: u64 = 2_500_000;

/// Builds the environment that evaluates stored expressions. Declares `params` only if `has_params` is set.
pub(super) fn environment(has_params: bool) -> Environment {
    let environment = with_authorizer(request_environment(Type::dynamic(), Type::dynamic())).lenient();
    if has_params { environment.with("params", Type::dynamic()) } else { environment }
}

pub(super) fn request_environment(request: Type, namespace: Type) -> Environment {
    Environment::new()
        .with("object", Type::dynamic())
        .with("oldObject", Type::dynamic())
        .with("request", request)
        .with("namespaceObject", namespace)
}

pub(super) fn with_authorizer(environment: Environment) -> Environment {
    environment
        .with("authorizer", Type::authorizer())
        .with("authorizer.requestResource", Type::resource_check())
}

/// Builds the `AdmissionRequest` that a webhook or a CEL expression receives.
pub(super) fn admission_request(attrs: &AdmissionAttributes<'_>, matched: &MatchedApiVersion) -> Value {
    let review = attrs.review;
    let request_kind = review.kind;
    let kind = matched.kind(review.kind);
    let mut request = json!({
        "kind": group_version_kind(review, kind),
        "resource": group_version_resource(review, kind),
        "requestKind": group_version_kind(review, request_kind),
        "requestResource": group_version_resource(review, request_kind),
        "name": review.name,
        "operation": attrs.operation.as_str(),
        "userInfo": user_info(review.user),
        "dryRun": review.dry_run,
        "options": request_options(attrs),
    });

    let namespace = attrs.namespace();
    if !namespace.is_empty() {
        request["namespace"] = namespace.into();
    }
    if !review.subresource.is_empty() {
        request["subResource"] = review.subresource.into();
        request["requestSubResource"] = review.subresource.into();
    }
    request
}

/// Returns the type of the request's object. That is the subresource's own kind if it has one, such as `Scale`.
fn group_version_kind(review: &Review<'_>, kind: &Kind) -> Value {
    match kind.subresource(review.subresource) {
        Some(subresource) if subresource.kind != kind.kind => {
            json!({"group": subresource.group, "version": subresource.version, "kind": subresource.kind})
        }
        _ => json!({"group": kind.group, "version": kind.version, "kind": kind.kind}),
    }
}

fn group_version_resource(review: &Review<'_>, kind: &Kind) -> Value {
    json!({"group": kind.group, "version": kind.version, "resource": matching::resource_name(review, kind)})
}

/// Returns the request's options as an object such as `CreateOptions`, or `null` for a `CONNECT` request.
fn request_options(attrs: &AdmissionAttributes<'_>) -> Value {
    let kind = match attrs.operation {
        OperationName::Create => "CreateOptions",
        OperationName::Update => "UpdateOptions",
        OperationName::Delete => "DeleteOptions",
        OperationName::Connect => return Value::Null,
    };

    let mut options = Value::Object(attrs.review.context.given_options());
    options["kind"] = kind.into();
    options["apiVersion"] = "meta.k8s.io/v1".into();
    if attrs.review.dry_run {
        options["dryRun"] = ["All"].into();
    }
    options
}

fn user_info(user: &User) -> Value {
    let mut info = json!({"username": user.name, "groups": user.groups});
    if !user.uid.is_empty() {
        info["uid"] = user.uid.as_str().into();
    }
    if !user.extra.is_empty() {
        info["extra"] = json!(user.extra);
    }
    info
}

/// The values of the CEL variables for one evaluation.
#[derive(Debug, Default)]
pub(super) struct CelInputs {
    pub(super) object: Value,
    pub(super) old: Value,
    pub(super) request: Value,
    pub(super) namespace: Arc<Value>,
    pub(super) params: Value,
}

impl CelInputs {
    /// Builds the CEL inputs for a request, in the API version that the rules matched, with `params` set to `null`.
    pub(super) async fn new(attrs: &AdmissionAttributes<'_>, matched: &MatchedApiVersion) -> Result<Self> {
        let is_namespaced = !attrs.review.namespace.is_empty();
        let namespace = if is_namespaced {
            super::namespace::read(attrs.review.namespace, attrs.review.context, attrs.lookup).await?
        } else {
            None
        };
        Ok(Self {
            object: matched.convert(attrs, attrs.object).await?,
            old: matched.convert(attrs, attrs.old).await?,
            request: admission_request(attrs, matched),
            namespace: namespace.unwrap_or_default(),
            params: Value::Null,
        })
    }

    /// Binds the inputs to the environment's variables.
    fn scope<'d>(&'d self, environment: &'d Environment, decisions: &'d AuthorizerDecisions) -> Scope<'d> {
        let mut check = AuthorizerCheck::default();
        check.group = text(&self.request, "/requestResource/group").to_owned();
        check.resource = text(&self.request, "/requestResource/resource").to_owned();
        check.subresource = text(&self.request, "/requestSubResource").to_owned();
        check.namespace = text(&self.request, "/namespace").to_owned();
        check.name = text(&self.request, "/name").to_owned();

        // The values are bound by position, in the order in which `environment` declares the variables.
        let values = vec![
            Cel::json(&self.object),
            Cel::json(&self.old),
            Cel::json(&self.request),
            Cel::json(&self.namespace),
            Cel::authorizer(),
            Cel::resource_check(check),
            Cel::json(&self.params),
        ];
        Scope::new(environment, values).with_decisions(decisions)
    }
}

/// A stored CEL expression with its program.
#[derive(Debug)]
pub(super) struct CompiledExpression {
    pub(super) source: String,
    /// A compilation error is kept, and reported when the expression is evaluated.
    program: Result<Program, ExpressionError>,
}

/// Compiles a stored expression. The type of its result is checked when it is evaluated.
pub(super) fn compile(environment: &Environment, source: &str) -> CompiledExpression {
    let program = environment.compile(source).map_err(|error| ExpressionError::Compile(error.detail()));
    CompiledExpression { source: source.to_owned(), program }
}

/// Evaluates the expressions of one set of match conditions, one policy or one mutation, under a shared cost
/// budget.
pub(super) struct CelEvaluator<'d> {
    scope: Scope<'d>,
    pub(super) budget: u64,
}

/// The reason why an expression has no usable result.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum ExpressionError {
    #[error("compilation error: {0}")]
    Compile(String),
    #[error("validation failed due to running out of cost budget, no further validation rules will be run")]
    OutOfBudget,
    #[error("expression '{expression}' resulted in error: {reason}")]
    Evaluation { expression: String, reason: String },
    #[error(
        "valueExpression '{expression}' resulted in unsupported return type: {type_name}. \
         Return type must be either string or null."
    )]
    AnnotationType { expression: String, type_name: String },
    /// Several match conditions failed.
    #[error("[{}]", join_errors(.0))]
    Aggregate(Vec<ExpressionError>),
}

fn join_errors(errors: &[ExpressionError]) -> String {
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    messages.join(", ")
}

/// The reason why an evaluation stopped early.
#[derive(Debug)]
pub(super) enum CelEvalInterrupt {
    /// The cost budget is exhausted.
    OutOfBudget,
    /// An expression needs an authorization decision that is not cached yet.
    NeedsAuthorization(Box<AuthorizerCheck>),
}

impl<'d> CelEvaluator<'d> {
    /// Evaluates one expression. The inner `Err` is its compilation or runtime error.
    pub(super) fn evaluate(
        &mut self,
        expression: &CompiledExpression,
    ) -> Result<Result<Cel<'d>, ExpressionError>, CelEvalInterrupt> {
        let program = match &expression.program {
            Ok(program) => program,
            Err(error) => return Ok(Err(error.clone())),
        };

        match self.scope.evaluate(program, &mut self.budget) {
            Ok(value) => Ok(Ok(value)),
            Err(Failure::NeedsAuthorization(check)) => Err(CelEvalInterrupt::NeedsAuthorization(check)),
            // While some of the shared budget is left, only this expression fails, and the others still run.
            Err(Failure::CostLimitExceeded) if self.budget == 0 => Err(CelEvalInterrupt::OutOfBudget),
            Err(failure) => Ok(Err(ExpressionError::Evaluation {
                expression: expression.source.clone(),
                reason: failure.to_string(),
            })),
        }
    }
}

/// Runs `evaluate`, and reruns it after resolving each `authorizer` check that it needs, until it completes.
pub(super) async fn evaluate_with_authorizer<T>(
    authorizer: &dyn Authorizer,
    user: &User,
    environment: &Environment,
    inputs: &CelInputs,
    budget: u64,
    mut evaluate: impl FnMut(&mut CelEvaluator<'_>) -> Result<T, CelEvalInterrupt>,
) -> Result<T, ExpressionError> {
    let mut decisions = AuthorizerDecisions::new();
    loop {
        let mut evaluation = CelEvaluator { scope: inputs.scope(environment, &decisions), budget };
        match evaluate(&mut evaluation) {
            Ok(done) => return Ok(done),
            Err(CelEvalInterrupt::OutOfBudget) => return Err(ExpressionError::OutOfBudget),
            Err(CelEvalInterrupt::NeedsAuthorization(check)) => {
                drop(evaluation);
                let decision = authorize_check(authorizer, user, &check).await;
                decisions.insert(*check, Arc::new(decision));
            }
        }
    }
}

async fn authorize_check(
    authorizer: &dyn Authorizer,
    user: &User,
    check: &AuthorizerCheck,
) -> AuthorizerDecision {
    let user = match &check.service_account {
        None => user.clone(),
        Some((namespace, name)) => User::new(
            format!("system:serviceaccount:{namespace}:{name}"),
            ["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")],
        ),
    };
    let AuthorizerCheck { verb, group, resource, subresource, namespace, name, path, .. } = check;
    let attributes = if path.is_empty() {
        let resource = [group, resource, subresource].map(String::as_str);
        auth::Request::of_resource(&user, verb, resource, namespace, name)
    } else {
        auth::Request::of_path(&user, verb, path)
    };
    let decision = authorizer.authorize(&attributes).await;
    AuthorizerDecision::new(decision.is_allowed(), decision.reason())
}

/// The `matchConditions` that must all be true for a webhook or policy to apply.
#[derive(Debug)]
pub(super) struct MatchConditions(Vec<CompiledExpression>);

impl MatchConditions {
    /// Compiles the `matchConditions` field of a webhook or of a policy's spec.
    pub(super) fn new(environment: &Environment, parent: &Value) -> Self {
        let conditions = list(parent, "/matchConditions");
        let sources = conditions.iter().filter_map(|condition| condition["expression"].as_str());
        Self(sources.map(|source| compile(environment, source)).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether all conditions are true. A false condition takes precedence over errors.
    pub(super) async fn all_match(
        &self,
        authorizer: &dyn Authorizer,
        user: &User,
        environment: &Environment,
        inputs: &CelInputs,
    ) -> Result<bool, ExpressionError> {
        let budget = MATCH_CONDITIONS_COST_BUDGET;
        evaluate_with_authorizer(authorizer, user, environment, inputs, budget, |evaluator| {
            self.evaluate(evaluator)
        })
        .await?
    }

    fn evaluate(
        &self,
        evaluator: &mut CelEvaluator<'_>,
    ) -> Result<Result<bool, ExpressionError>, CelEvalInterrupt> {
        let mut errors = Vec::new();
        for condition in &self.0 {
            match evaluator.evaluate(condition)? {
                Ok(Cel::Bool(false)) => return Ok(Ok(false)),
                Ok(_) => {}
                Err(error) => errors.push(error),
            }
        }

        Ok(match errors.as_slice() {
            [] => Ok(true),
            [error] => Err(error.clone()),
            _ => Err(ExpressionError::Aggregate(errors)),
        })
    }
}
