//! The `serviceaccounts/token` subresource: issues service account tokens, optionally bound to an object.

use jiff::Timestamp;
use kube_api_http::request::WriteOptions;
use kube_api_pki::token::{Audiences, BoundObjectRef, Claims, KubernetesClaim};
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, meta, set_meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::SubresourceResponse;
use crate::policy::admission::{Operation, Recorder, WebhookVisibleMetadata};
use crate::policy::auth::{Authenticator, ServiceAccountAuthenticator};
use crate::registry::{ExpectedBodyKind, Registry, ResourceRequestContext};

/// The default, minimum and maximum `expirationSeconds`.
const DEFAULT_TTL: i64 = 3600;
const MIN_TTL: i64 = 600;
const MAX_TTL: i64 = 1 << 32;
/// The `expirationSeconds` of an automatically mounted pod token.
const AUTOMOUNT_TTL: i64 = 3607;

pub(super) async fn issue(
    registry: &Registry,
    authenticator: &Authenticator,
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    mut request: Value,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    let unavailable = || Error::Unavailable("this server has no key to sign tokens".to_owned());
    let tokens = authenticator.tokens.as_ref().filter(|tokens| tokens.can_sign()).ok_or_else(unavailable)?;
    let account = registry.get(subject).await?;
    let account: ClaimSource = serde_json::from_slice(&account.bytes).map_err(Error::internal)?;
    let uid = account.uid();
    check_uid(subject, meta(&request, "uid"), uid)?;

    let context = subject.admission_context(&options.admission);
    let review = subject.review(Operation::Create, options.dry_run, &context);
    registry
        .admission
        .admit(&*registry.reader, &review, &mut request, None, &mut WebhookVisibleMetadata::default())
        .await?;
    set_defaults(&mut request, uid, tokens);
    let seconds = expiration_seconds(&request);
    check_ttl(subject, body_type, seconds)?;
    registry
        .admission
        .validate(&*registry.reader, &review, Some(&request), None, &WebhookVisibleMetadata::default())
        .await?;
    let mut kubernetes = KubernetesClaim {
        namespace: subject.namespace.clone(),
        serviceaccount: BoundObjectRef { name: subject.name.clone(), uid: uid.to_owned() },
        ..KubernetesClaim::default()
    };
    if let Some(reference) = request.at("/spec/boundObjectRef").filter(|reference| !reference.is_null()) {
        bind_to_object(registry, subject, reference, &mut kubernetes).await?;
    }

    let seconds = cap_expiration(seconds, tokens, &subject.recorder);
    let now = registry.config.clock.now();
    let lifetime = actual_lifetime(&request, seconds, tokens);
    let start = now.as_second();
    kubernetes.warn_after = (lifetime > seconds).then_some(start + seconds);
    let claims = Claims {
        iss: String::new(),
        sub: format!("system:serviceaccount:{}:{}", subject.namespace, subject.name),
        aud: Audiences(audiences(&request)),
        exp: start + lifetime,
        nbf: start,
        iat: start,
        jti: registry.uid(),
        kubernetes,
    };

    let token = tokens.sign(&claims).await?;
    subject.recorder.annotate(
        "authentication.kubernetes.io/issued-credential-id".to_owned(),
        format!("JTI={}", claims.jti),
    );
    set_token_status(&mut request, token, seconds, now);
    Ok(SubresourceResponse { value: request, created: true, warnings: Vec::new() })
}

/// Rejects a request whose UID differs from the ServiceAccount's.
fn check_uid(subject: &ResourceRequestContext, expected: &str, uid: &str) -> Result<()> {
    if expected.is_empty() || expected == uid {
        return Ok(());
    }
    let detail = format!(
        "the UID in the token request ({expected}) does not match the UID of the service account ({uid})"
    );
    Err(Error::Conflict {
        target: Target::new("authentication.k8s.io", "TokenRequest", &subject.name),
        detail,
    })
}

/// Fills in the UID and the default audiences.
fn set_defaults(request: &mut Value, uid: &str, tokens: &ServiceAccountAuthenticator) {
    set_meta(request, "uid", uid);
    let spec = field_mut(request, "spec");
    if spec.get("audiences").and_then(Value::as_array).is_none_or(Vec::is_empty) {
        spec.insert("audiences".to_owned(), json!(tokens.audiences));
    }
}

fn expiration_seconds(request: &Value) -> i64 {
    request.at("/spec/expirationSeconds").and_then(Value::as_i64).unwrap_or(DEFAULT_TTL)
}

fn check_ttl(subject: &ResourceRequestContext, body_type: &ExpectedBodyKind<'_>, seconds: i64) -> Result<()> {
    let path = "spec.expirationSeconds";
    let error = match seconds {
        s if s < MIN_TTL => FieldError::invalid(path, s, "may not specify a duration less than 10 minutes"),
        s if s > MAX_TTL => {
            FieldError::invalid(path, s, "may not specify a duration larger than 2^32 seconds")
        }
        _ => return Ok(()),
    };
    body_type.fail_if_invalid(&subject.name, vec![error])
}

/// Caps the requested lifetime at the configured maximum, with a warning to the client.
fn cap_expiration(seconds: i64, tokens: &ServiceAccountAuthenticator, recorder: &Recorder) -> i64 {
    let max = i64::try_from(tokens.settings.longest.as_secs()).unwrap_or(MAX_TTL);
    if seconds > max {
        recorder.warn(format!("requested expiration of {seconds} seconds shortened to {max} seconds"));
    }
    seconds.min(max)
}

fn audiences(request: &Value) -> Vec<String> {
    let audiences = request.at("/spec/audiences").and_then(Value::as_array).into_iter().flatten();
    audiences.filter_map(|audience| audience.as_str().map(str::to_owned)).collect()
}

/// Returns the token's actual lifetime in seconds. An automatically mounted pod token for this server
/// outlives its reported expiration.
fn actual_lifetime(request: &Value, seconds: i64, tokens: &ServiceAccountAuthenticator) -> i64 {
    let is_for_api_server = audiences(request).iter().all(|audience| tokens.audiences.contains(audience));
    let is_pod_bound = text(request, "/spec/boundObjectRef/kind") == "Pod";
    let is_extended =
        tokens.settings.extended && is_pod_bound && is_for_api_server && seconds == AUTOMOUNT_TTL;
    if is_extended { tokens.extended_lifetime().as_secs().cast_signed() } else { seconds }
}

/// Turns the `TokenRequest` into the response by setting its status.
fn set_token_status(request: &mut Value, token: String, seconds: i64, now: Timestamp) {
    let time = |at: i64| Timestamp::from_second(at).unwrap_or(Timestamp::MAX).to_string();
    set_meta(request, "creationTimestamp", time(now.as_second()));
    field_mut(request, "spec").insert("expirationSeconds".to_owned(), seconds.into());
    let end = time(now.as_second() + seconds);
    *field_mut(request, "status") =
        Map::from_iter([("token".to_owned(), token.into()), ("expirationTimestamp".to_owned(), end.into())]);
}

async fn bind_to_object(
    registry: &Registry,
    subject: &ResourceRequestContext,
    reference: &Value,
    claims: &mut KubernetesClaim,
) -> Result<()> {
    let version = text(reference, "/apiVersion");
    let kind = text(reference, "/kind");
    let name = text(reference, "/name");
    let (plural, namespace) = match kind {
        "Pod" if !version.contains('/') => ("pods", subject.namespace.as_str()),
        "Secret" if !version.contains('/') => ("secrets", subject.namespace.as_str()),
        "Node" if !version.contains('/') => ("nodes", ""),
        _ => {
            let version = if version.contains('/') { version.to_owned() } else { format!("/{version}") };
            let message = format!("cannot bind token to object of type {version}, Kind={kind}");
            return Err(Error::bad_request(message));
        }
    };
    let missing = || Error::NotFound(Target::new("", plural, name));
    let object = ClaimSource::read(registry, plural, namespace, name).await?.ok_or_else(missing)?;
    let account = object.spec.service_account_name.as_deref().unwrap_or_default();
    if kind == "Pod" && account != subject.name {
        let message = format!(
            "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
            subject.name
        );
        return Err(Error::bad_request(message));
    }
    let expected = text(reference, "/uid");
    let uid = object.uid();
    if !expected.is_empty() && expected != uid {
        let detail = format!(
            "the UID in the bound object reference ({expected}) does not match the UID in record. The object might have been deleted and then recreated"
        );
        return Err(Error::Conflict { target: Target::new("", kind, name), detail });
    }
    let bound = Some(BoundObjectRef { name: name.to_owned(), uid: uid.to_owned() });
    match kind {
        "Pod" => {
            claims.pod = bound;
            claims.node = node_claim(registry, object.spec.node_name.as_deref().unwrap_or_default()).await?;
        }
        "Secret" => claims.secret = bound,
        _ => claims.node = bound,
    }
    Ok(())
}

/// Returns the token's JWT claim for a pod's node. The UID is empty if the Node does not exist yet.
async fn node_claim(registry: &Registry, name: &str) -> Result<Option<BoundObjectRef>> {
    if name.is_empty() {
        return Ok(None);
    }
    let node = ClaimSource::read(registry, "nodes", "", name).await?;
    let uid = node.map(|node| node.uid().to_owned()).unwrap_or_default();
    Ok(Some(BoundObjectRef { name: name.to_owned(), uid }))
}

/// The fields of a ServiceAccount, pod, Secret or Node that a token's claims need.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ClaimSource {
    metadata: ClaimSourceMetadata,
    spec: ClaimSourceSpec,
}

#[derive(Default, Deserialize)]
struct ClaimSourceMetadata {
    uid: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClaimSourceSpec {
    service_account_name: Option<String>,
    node_name: Option<String>,
}

impl ClaimSource {
    /// Reads an object of the core group from the store. An undecodable object counts as empty.
    async fn read(registry: &Registry, plural: &str, namespace: &str, name: &str) -> Result<Option<Self>> {
        let Some(kind) = registry.catalog().resource("", plural) else { return Ok(None) };
        let Some(stored) = registry.find(&kind, namespace, name).await? else { return Ok(None) };

        Ok(Some(serde_json::from_slice(&stored.bytes).unwrap_or_else(|error| {
            tracing::error!(plural, namespace, name, %error, "failed to decode stored object, treating it as empty");
            Self::default()
        })))
    }

    fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }
}
