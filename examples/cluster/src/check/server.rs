//! An API server in this process that gives its verdict on objects.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use kube_api::admission::AdmissionConfig;
use kube_api::auth::AuthorizationMode;
use kube_api::bytes::Bytes;
use kube_api::http::{Method, Request, Response, header};
use kube_api::http_body::Body as _;
use kube_api::kinds::Kind;
use kube_api::tower::Service;
use kube_api::{ApiServer, Body, Error, Result, User};
use kube_store::MemoryStore;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::object::{self, ADMISSION_GROUP};
use super::verdict::{Message, Verdict};
use super::{Config, Severity, redact};

/// The API group and the kind of a Secret.
const SECRET: (&str, &str) = ("", "Secret");

/// An API server over a memory store, with upstream's default admission plugins and no controllers.
///
/// It allows every request, and never connects to anything: webhook configurations and APIServices are only
/// validated, and a CRD is served without its conversion webhook. CRDs, LimitRanges and quotas are in force as soon as
/// they are stored, and policies after [`AdmissionServer::enforce_policies`].
#[derive(Debug)]
pub struct AdmissionServer {
    api: ApiServer,
    store: Arc<MemoryStore>,
    config: Config,
    /// Whether a stored policy can read Secrets, and so quote them in its messages about any object.
    has_secret_params: bool,
}

/// The effect of a write that is admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteMode {
    /// Nothing is stored.
    DryRun,
    /// The object is stored, unless one of its name exists.
    Create,
    /// The object is stored, or merged into the one of its name.
    Apply,
}

/// The write of one object, which may take several requests.
struct Write<'w> {
    kind: &'w Kind,
    object: &'w Value,
    mode: WriteMode,
    user: &'w User,
}

impl AdmissionServer {
    /// Starts a server, which stops when it is dropped. Must be called within a tokio runtime that has timers.
    ///
    /// # Errors
    /// Fails if `config` is invalid.
    pub async fn start(config: &Config) -> Result<Self> {
        config.validate()?;
        let store = Arc::new(MemoryStore::new());
        let api = start_api(&store, config).await?;
        Ok(Self { api, store, config: config.clone(), has_secret_params: false })
    }

    /// Returns once the stored policies and bindings are in force.
    ///
    /// A running server compiles them in the background, and does not say when it is done. One that starts has compiled
    /// them before its first request, so this starts a new server on the same store.
    ///
    /// # Errors
    /// Fails if the server does not start.
    pub async fn enforce_policies(&mut self) -> Result<()> {
        self.api = start_api(&self.store, &self.config).await?;
        Ok(())
    }

    /// Sends an object as `user`, with strict field validation. No message has the value of a Secret.
    pub async fn admit(&mut self, object: &Value, mode: WriteMode, user: &User) -> Verdict {
        let Some(kind) = self.kind_of(object) else {
            return Verdict::of_unknown_kind(object, &self.api.kinds(), self.config.level);
        };
        let mut verdict = self.write_without_activating(Write { kind: &kind, object, mode, user }).await;

        let is_secret = object::group_kind(object) == SECRET;
        for message in &mut verdict.messages {
            if is_secret {
                redact::about_secret(message);
            } else if self.has_secret_params {
                redact::with_secret_params(message);
            }
        }

        if object::param_kind(object) == Some(SECRET) {
            self.has_secret_params = true;
        }
        verdict
    }

    /// Returns the namespace that an object is sent to, or `None` if its kind is cluster-scoped or unknown.
    pub(super) fn namespace_of<'o>(&'o self, object: &'o Value) -> Option<&'o str> {
        let kind = self.kind_of(object)?;
        if kind.is_namespaced() { Some(object::namespace(object, &self.config.namespace)) } else { None }
    }

    fn kind_of(&self, object: &Value) -> Option<Arc<Kind>> {
        let api_version = object["apiVersion"].as_str()?;
        let kind = object["kind"].as_str()?;
        self.api.kinds().of_object(api_version, kind).cloned()
    }

    /// Writes an object. One that would make the server call another is only validated.
    async fn write_without_activating(&self, write: Write<'_>) -> Verdict {
        let Some(unchecked) = unchecked_callout(write.object) else { return self.write(&write).await };

        let mut verdict = self.write(&Write { mode: WriteMode::DryRun, ..write }).await;
        if !verdict.is_admitted() {
            return verdict;
        }

        // A CRD is needed to check its custom resources, so it is stored without its conversion webhook.
        if write.kind.kind == "CustomResourceDefinition" && write.mode != WriteMode::DryRun {
            let mut object = write.object.clone();
            object["spec"]["conversion"] = Value::Null;
            verdict = self.write(&Write { object: &object, ..write }).await;
        }

        verdict.messages.push(unchecked);
        verdict
    }

    async fn write(&self, write: &Write<'_>) -> Verdict {
        let created = self.send_strictly(write, &Method::POST).await;
        if created.already_exists && write.mode == WriteMode::Apply {
            return self.send_strictly(write, &Method::PATCH).await;
        }
        created
    }

    async fn send_strictly(&self, write: &Write<'_>, method: &Method) -> Verdict {
        let strict = self.send(write, method, "Strict").await;
        if !strict.has_unknown_fields() {
            return strict;
        }

        // Strict validation stops at unknown fields. A second request without it finds the object's other errors.
        let mut lenient = self.send(write, method, "Ignore").await;
        lenient.messages.splice(..0, strict.messages);
        lenient
    }

    async fn send(&self, write: &Write<'_>, method: &Method, field_validation: &str) -> Verdict {
        let request = match self.request(write, method, field_validation) {
            Ok(request) => request,
            Err(error) => return Verdict::of_message(Message::error("", error.to_string())),
        };

        let Ok(response) = self.api.as_component(write.user.clone()).call(request).await;
        let response = read_body(response).await;
        Verdict::of_response(response, write.kind, write.object)
    }

    fn request(&self, write: &Write<'_>, method: &Method, field_validation: &str) -> Result<Request<Body>> {
        let mut path = collection_path(write.kind, object::namespace(write.object, &self.config.namespace));
        let mut content_type = "application/json";
        if method == Method::PATCH {
            path = format!("{path}/{}", utf8_percent_encode(object::name(write.object), NON_ALPHANUMERIC));
            content_type = "application/merge-patch+json";
        }

        let dry_run = if write.mode == WriteMode::DryRun { "&dryRun=All" } else { "" };
        Request::builder()
            .method(method)
            .uri(format!("{path}?fieldManager=cluster-check&fieldValidation={field_validation}{dry_run}"))
            .header(header::CONTENT_TYPE, content_type)
            .body(encode(write.object).into())
            .map_err(Error::bad_request)
    }
}

async fn start_api(store: &Arc<MemoryStore>, config: &Config) -> Result<ApiServer> {
    let mut admission = AdmissionConfig::default();
    admission.disable = ["MutatingAdmissionWebhook", "ValidatingAdmissionWebhook"].map(str::to_owned).into();

    ApiServer::builder(store.clone())
        .config(config.api_config())
        .level(config.level)
        .authorization([AuthorizationMode::AlwaysAllow])
        .admission_config(admission)
        .build()
        .await
        .map_err(Error::internal)
}

/// Returns a message about what stays unchecked, if an object registers a server that the API server would call.
fn unchecked_callout(object: &Value) -> Option<Message> {
    let (field, text) = match object::group_kind(object) {
        (ADMISSION_GROUP, "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration") => {
            ("webhooks", "the webhooks are not called")
        }
        ("apiregistration.k8s.io", "APIService") => ("spec", "the API is not served"),
        ("apiextensions.k8s.io", "CustomResourceDefinition")
            if object["spec"]["conversion"]["strategy"] == "Webhook" =>
        {
            ("spec.conversion", "the conversion webhook is not called")
        }
        _ => return None,
    };
    Some(Message::new(Severity::Unchecked, field, text))
}

fn collection_path(kind: &Kind, namespace: &str) -> String {
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    let scope = if kind.is_namespaced() {
        format!("/namespaces/{}", utf8_percent_encode(namespace, NON_ALPHANUMERIC))
    } else {
        String::new()
    };
    format!("/{root}/{}{scope}/{}", kind.api_version(), kind.plural)
}

/// Encodes an object. Like `kubectl create`, this drops the `resourceVersion` of an exported one.
fn encode(object: &Value) -> String {
    if !object["metadata"]["resourceVersion"].is_string() {
        return object.to_string();
    }

    let mut object = object.clone();
    object["metadata"]["resourceVersion"] = Value::Null;
    object.to_string()
}

async fn read_body(response: Response<Body>) -> Response<Bytes> {
    let (head, mut body) = response.into_parts();
    let mut bytes = Vec::new();
    // The server's bodies cannot fail.
    while let Some(Ok(frame)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    Response::from_parts(head, bytes.into())
}
