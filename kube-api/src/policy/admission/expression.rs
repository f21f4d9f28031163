//! What expressions of webhooks and policies speak of, and how they are evaluated.

use std::sync::Arc;

use kube_api_cel::{Environment, Failure, Program, Question, Ruling, Rulings, Scope, Type, Value as Cel};
use kube_api_schema::error::Result;
use kube_api_schema::pointer::Reach;
use kube_api_storage::user::User;
use serde_json::{Value, json};

use super::matching::{self, Matched, Write};
use crate::policy::auth;
use crate::policy::auth::Authorizer;

/// What all expressions of one kind may cost together for one write, as upstream.
pub(super) const BUDGET: u64 = 10_000_000;
const BUDGET_OF_CONDITIONS: u64 = 2_500_000;
const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";

/// The variables that expressions have: those of parameters only where there can be some.
pub(super) fn environment(params: bool) -> Environment {
    let text = Type::text;
    let named = |name, last| Type::object(name, [("group", text()), ("version", text()), (last, text())]);
    let kind = || named("kubernetes.GroupVersionKind", "kind");
    let resource = || named("kubernetes.GroupVersionResource", "resource");
    let user = Type::object(
        "kubernetes.UserInfo",
        [
            ("username", text()),
            ("uid", text()),
            ("groups", Type::list(text())),
            ("extra", Type::map(Type::list(text()))),
        ],
    );
    let request = Type::object(
        "kubernetes.AdmissionRequest",
        [
            ("kind", kind()),
            ("resource", resource()),
            ("subResource", text()),
            ("requestKind", kind()),
            ("requestResource", resource()),
            ("requestSubResource", text()),
            ("name", text()),
            ("namespace", text()),
            ("operation", text()),
            ("userInfo", user),
            ("dryRun", Type::bool()),
            ("options", Type::dynamic()),
        ],
    );
    let environment = Environment::new()
        .with("object", Type::dynamic())
        .with("oldObject", Type::dynamic())
        .with("request", request)
        .with("namespaceObject", namespace())
        .with("authorizer", Type::authorizer())
        .with("authorizer.requestResource", Type::resource_check());
    if params { environment.with("params", Type::dynamic()) } else { environment }
}

fn namespace() -> Type {
    let text = Type::text;
    let metadata = Type::object(
        "kubernetes.NamespaceMetadata",
        [
            ("name", text()),
            ("generateName", text()),
            ("namespace", text()),
            ("labels", Type::map(text())),
            ("annotations", Type::map(text())),
            ("uid", text()),
            ("creationTimestamp", Type::dynamic()),
            ("deletionGracePeriodSeconds", Type::int()),
            ("deletionTimestamp", Type::dynamic()),
            ("generation", Type::int()),
            ("resourceVersion", text()),
            ("finalizers", Type::list(text())),
        ],
    );
    let spec = Type::object("kubernetes.NamespaceSpec", [("finalizers", Type::list(text()))]);
    let status = [("conditions", Type::list(Type::dynamic())), ("phase", text())];
    let status = Type::object("kubernetes.NamespaceStatus", status);
    Type::object("kubernetes.Namespace", [("metadata", metadata), ("spec", spec), ("status", status)])
}

/// What a webhook or an expression is told of a write.
pub(super) fn request(write: &Write<'_>, matched: &Matched) -> Value {
    let review = write.review;
    let (own, kind) = (review.kind, matched.kind(review.kind));
    let name = |kind: &kube_api_kinds::kinds::Kind| match kind
        .subresource(review.subresource)
        .filter(|part| part.kind != kind.kind)
    {
        Some(part) => json!({"group": part.group, "version": part.version, "kind": part.kind}),
        None => json!({"group": kind.group, "version": kind.version, "kind": kind.kind}),
    };
    let resource = |kind: &kube_api_kinds::kinds::Kind| json!({"group": kind.group, "version": kind.version, "resource": matching::resource(review, kind)});
    let options = match write.action.0 {
        "CREATE" => Some("CreateOptions"),
        "UPDATE" => Some("UpdateOptions"),
        "DELETE" => Some("DeleteOptions"),
        _ => None,
    };
    let mut request = json!({
        "kind": name(kind), "resource": resource(kind), "requestKind": name(own), "requestResource": resource(own),
        "name": review.name, "operation": write.action.0, "userInfo": user(review.user), "dryRun": review.dry_run,
        "options": options.map(|kind| kube_api_kinds::notes::options(kind, review.dry_run)),
    });
    for (keys, text) in [
        (&["namespace"][..], write.namespace()),
        (&["subResource", "requestSubResource"], review.subresource),
    ] {
        for key in keys.iter().filter(|_| !text.is_empty()) {
            request[*key] = text.into();
        }
    }
    request
}

fn user(user: &User) -> Value {
    let mut info = json!({"username": user.name, "groups": user.groups});
    if !user.uid.is_empty() {
        info["uid"] = user.uid.as_str().into();
    }
    if !user.extra.is_empty() {
        info["extra"] = json!(user.extra);
    }
    info
}

/// The data that expressions are about.
#[derive(Debug, Default)]
pub(super) struct Data {
    pub(super) object: Value,
    pub(super) old: Value,
    pub(super) request: Value,
    pub(super) namespace: Arc<Value>,
    pub(super) params: Value,
}

impl Data {
    /// That of a write as it was matched, without parameters.
    pub(super) async fn new(write: &Write<'_>, matched: &Matched) -> Result<Self> {
        let inside = !write.review.namespace.is_empty();
        let namespace =
            if inside { super::namespace::read(write.review.namespace, write.lookup).await? } else { None };
        Ok(Self {
            object: matched.convert(write, write.object).await?,
            old: matched.convert(write, write.old).await?,
            request: request(write, matched),
            namespace: namespace.unwrap_or_default(),
            params: Value::Null,
        })
    }

    /// The values of the environment's variables.
    fn scope<'d>(&'d self, environment: &'d Environment, rulings: &'d Rulings) -> Scope<'d> {
        let text =
            |pointer: &str| self.request.at(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
        let mut question = Question::default();
        question.group = text("/requestResource/group");
        question.resource = text("/requestResource/resource");
        question.subresource = text("/requestSubResource");
        question.namespace = text("/namespace");
        question.name = text("/name");
        let values = vec![
            Cel::json(&self.object),
            Cel::json(&self.old),
            Cel::json(&self.request),
            Cel::json(&self.namespace),
            Cel::authorizer(),
            Cel::resource_check(question),
            Cel::json(&self.params),
        ];
        Scope::new(environment, values).with_rulings(rulings)
    }
}

/// An expression, or why it cannot be used.
pub(super) type Compiled = Result<Program, String>;

/// Compiles an expression whose value has to be of a type that `fits`, which is called `wanted`.
pub(super) fn compile(
    environment: &Environment,
    text: &str,
    wanted: &str,
    fits: fn(&Type) -> bool,
) -> Compiled {
    let program = environment.compile(text).map_err(|error| format!("compilation failed: {error}"))?;
    let found = program.result();
    if found.is_dynamic() || fits(found) {
        return Ok(program);
    }
    Err(format!("must evaluate to {wanted} but got {found}"))
}

/// The expressions of one condition, policy or patch, evaluated one after another within one budget.
pub(super) struct Evaluation<'d> {
    scope: Scope<'d>,
    pub(super) budget: u64,
}

/// Why an evaluation ends before its expressions do.
#[derive(Debug)]
pub(super) enum Stop {
    /// The budget is used up.
    Budget(String),
    /// A right has to be looked up first.
    Ask(Box<Question>),
}

impl<'d> Evaluation<'d> {
    /// The value of an expression, or why it has none.
    pub(super) fn value(&mut self, text: &str, program: &Compiled) -> Result<Result<Cel<'d>, String>, Stop> {
        let program = match program {
            Ok(program) => program,
            Err(error) => return Ok(Err(format!("compilation error: {error}"))),
        };
        match self.scope.evaluate(program, &mut self.budget) {
            Ok(value) => Ok(Ok(value)),
            Err(Failure::Unanswered(question)) => Err(Stop::Ask(question)),
            Err(Failure::TooDear) if self.budget == 0 => Err(Stop::Budget(OUT_OF_BUDGET.to_owned())),
            Err(failure) => Ok(Err(format!("expression '{text}' resulted in error: {failure}"))),
        }
    }
}

/// Does work with expressions, again and again until every right that they ask for has been looked up.
pub(super) async fn evaluated<T>(
    authorizer: &dyn Authorizer,
    user: &User,
    environment: &Environment,
    data: &Data,
    budget: u64,
    mut work: impl FnMut(&mut Evaluation<'_>) -> Result<T, Stop>,
) -> Result<T, String> {
    let mut rulings = Rulings::new();
    loop {
        let mut evaluation = Evaluation { scope: data.scope(environment, &rulings), budget };
        match work(&mut evaluation) {
            Ok(done) => return Ok(done),
            Err(Stop::Budget(text)) => return Err(text),
            Err(Stop::Ask(question)) => {
                drop(evaluation);
                let ruling = ruling(authorizer, user, &question).await;
                rulings.insert(*question, Arc::new(ruling));
            }
        }
    }
}

async fn ruling(authorizer: &dyn Authorizer, user: &User, question: &Question) -> Ruling {
    let user = match &question.service_account {
        None => user.clone(),
        Some((namespace, name)) => User::new(
            format!("system:serviceaccount:{namespace}:{name}"),
            ["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")],
        ),
    };
    let Question { verb, group, resource, subresource, namespace, name, path, .. } = question;
    let asked = if path.is_empty() {
        let resource = [group, resource, subresource].map(String::as_str);
        auth::Question::of_resource(&user, verb, resource, namespace, name)
    } else {
        auth::Question::of_path(&user, verb, path)
    };
    let verdict = authorizer.judge(&asked).await;
    Ruling::new(verdict.is_allowed(), verdict.reason())
}

/// Conditions that must all hold before a webhook or a policy is asked.
#[derive(Debug)]
pub(super) struct Conditions(Vec<(String, Compiled)>);

impl Conditions {
    pub(super) fn new(environment: &Environment, list: Option<&Value>) -> Self {
        let list = list.and_then(Value::as_array).into_iter().flatten();
        let texts = list.filter_map(|condition| condition.get("expression")?.as_str());
        Self(texts.map(|text| (text.to_owned(), compile(environment, text, "bool", Type::is_bool))).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all hold. One that does not counts more than errors.
    pub(super) async fn hold(
        &self,
        authorizer: &dyn Authorizer,
        user: &User,
        environment: &Environment,
        data: &Data,
    ) -> Result<bool, String> {
        let all = |evaluation: &mut Evaluation<'_>| {
            let mut errors = Vec::new();
            for (text, program) in &self.0 {
                match evaluation.value(text, program)? {
                    Ok(Cel::Bool(false)) => return Ok(Ok(false)),
                    Ok(_) => {}
                    Err(error) => errors.push(error),
                }
            }
            Ok(match errors.as_slice() {
                [] => Ok(true),
                [error] => Err(error.clone()),
                errors => Err(format!("[{}]", errors.join(", "))),
            })
        };
        evaluated(authorizer, user, environment, data, BUDGET_OF_CONDITIONS, all).await?
    }
}
