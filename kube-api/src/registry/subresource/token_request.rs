//! The `serviceaccounts/token` subresource: issues service account tokens, optionally bound to an object.

use jiff::Timestamp;
use kube_api_http::request::WriteOptions;
use kube_api_pki::token::{Audiences, BoundObjectRef, Claims, KubernetesClaim};
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, list, meta, set_meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{SubresourceResponse, run_mutating_admission, run_validating_admission};
use crate::policy::admission::{Operation, Recorder};
use crate::policy::auth::{Authenticator, ServiceAccountAuthenticator};
use crate::registry::{ExpectedBodyKind, Registry, ResourceRequestContext};

// The default, minimum and maximum `expirationSeconds`.
const DEFAULT_TTL: i64 = 3600;
const MIN_TTL: i64 = 600;
const MAX_TTL: i64 = 1 << 32;
/// The `expirationSeconds` of an automatically mounted pod token.
const AUTOMOUNT_TTL: i64 = 3607;

/// The audit annotation with the token's ID, by which later requests can be traced back to this one.
const CREDENTIAL_ID_ANNOTATION: &str = "authentication.kubernetes.io/issued-credential-id";

/// Admits a TokenRequest, signs its token, and returns the request with the token in its status.
pub(super) async fn issue(
    registry: &Registry,
    authenticator: &Authenticator,
    subject: &ResourceRequestContext,
    body_type: &ExpectedBodyKind<'_>,
    mut request: Value,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    let Some(tokens) = authenticator.tokens.as_ref().filter(|tokens| tokens.can_sign()) else {
        return Err(Error::Unavailable("this server has no key to sign tokens".to_owned()));
    };

    let account = registry.get(subject).await?;
    let account: ClaimSource = serde_json::from_slice(&account.bytes).map_err(Error::internal)?;
    let uid = account.uid();
    check_uid(subject, meta(&request, "uid"), uid)?;

    let context = subject.admission_context(&options.admission);
    let review = subject.review(Operation::Create, options.dry_run, &context);
    run_mutating_admission(registry, &review, &mut request).await?;
    set_defaults(&mut request, uid, tokens);
    let requested_ttl = request["spec"]["expirationSeconds"].as_i64().unwrap_or(DEFAULT_TTL);
    check_ttl(subject, body_type, requested_ttl)?;
    run_validating_admission(registry, &review, &request).await?;

    let mut kubernetes = KubernetesClaim {
        namespace: subject.namespace.clone(),
        serviceaccount: BoundObjectRef { name: subject.name.clone(), uid: uid.to_owned() },
        ..KubernetesClaim::default()
    };
    if let Some(reference) = request.at("/spec/boundObjectRef").filter(|reference| !reference.is_null()) {
        bind_to_object(registry, subject, reference, &mut kubernetes).await?;
    }

    // A token that outlives its reported expiration records when its holder should have renewed it.
    let reported_ttl = cap_expiration(requested_ttl, tokens, &subject.recorder);
    let actual_ttl = actual_lifetime(&request, reported_ttl, tokens);
    let now = registry.config.clock.now().as_second();
    if actual_ttl > reported_ttl {
        kubernetes.warn_after = Some(now + reported_ttl);
    }

    let claims = Claims {
        iss: String::new(),
        sub: format!("system:serviceaccount:{}:{}", subject.namespace, subject.name),
        aud: Audiences(audiences(&request)),
        exp: now + actual_ttl,
        nbf: now,
        iat: now,
        jti: registry.uid(),
        kubernetes,
    };
    let token = tokens.sign(&claims).await?;
    subject.recorder.annotate(CREDENTIAL_ID_ANNOTATION.to_owned(), format!("JTI={}", claims.jti));

    set_token_status(&mut request, token, now, reported_ttl);
    Ok(SubresourceResponse { value: request, created: true, warnings: Vec::new() })
}

/// Rejects a request whose UID differs from the ServiceAccount's.
fn check_uid(subject: &ResourceRequestContext, expected: &str, uid: &str) -> Result<()> {
    if expected.is_empty() || expected == uid {
        return Ok(());
    }

    let target = Target::new("authentication.k8s.io", "TokenRequest", &subject.name);
    let detail = format!(
        "the UID in the token request ({expected}) does not match the UID of the service account ({uid})"
    );
    Err(Error::Conflict { target, detail })
}

/// Fills in the UID and the default audiences.
fn set_defaults(request: &mut Value, uid: &str, tokens: &ServiceAccountAuthenticator) {
    set_meta(request, "uid", uid);
    if list(request, "/spec/audiences").is_empty() {
        field_mut(request, "spec").insert("audiences".to_owned(), json!(tokens.audiences));
    }
}

fn check_ttl(subject: &ResourceRequestContext, body_type: &ExpectedBodyKind<'_>, seconds: i64) -> Result<()> {
    let detail = if seconds < MIN_TTL {
        "may not specify a duration less than 10 minutes"
    } else if seconds > MAX_TTL {
        "may not specify a duration larger than 2^32 seconds"
    } else {
        return Ok(());
    };

    let error = FieldError::invalid("spec.expirationSeconds", seconds, detail);
    Err(body_type.invalid_error(&subject.name, vec![error]))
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
    list(request, "/spec/audiences").iter().filter_map(Value::as_str).map(str::to_owned).collect()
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

/// Turns the `TokenRequest` into the response by setting its status. `issued_at` is a Unix time.
fn set_token_status(request: &mut Value, token: String, issued_at: i64, ttl: i64) {
    set_meta(request, "creationTimestamp", rfc3339(issued_at));
    field_mut(request, "spec").insert("expirationSeconds".to_owned(), ttl.into());

    let status = field_mut(request, "status");
    status.clear();
    status.insert("token".to_owned(), token.into());
    status.insert("expirationTimestamp".to_owned(), rfc3339(issued_at + ttl).into());
}

fn rfc3339(unix_seconds: i64) -> String {
    Timestamp::from_second(unix_seconds).unwrap_or(Timestamp::MAX).to_string()
}

/// The kinds of object that a token can be bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BoundKind {
    Pod,
    Secret,
    Node,
}

impl BoundKind {
    /// Parses the type of a `boundObjectRef`. All supported kinds are in the core group.
    fn parse(api_version: &str, kind: &str) -> Result<Self> {
        let is_core = !api_version.contains('/');
        match kind {
            "Pod" if is_core => Ok(Self::Pod),
            "Secret" if is_core => Ok(Self::Secret),
            "Node" if is_core => Ok(Self::Node),
            _ => {
                let slash = if is_core { "/" } else { "" };
                let message =
                    format!("cannot bind token to object of type {slash}{api_version}, Kind={kind}");
                Err(Error::bad_request(message))
            }
        }
    }

    fn plural(self) -> &'static str {
        match self {
            Self::Pod => "pods",
            Self::Secret => "secrets",
            Self::Node => "nodes",
        }
    }
}

/// Adds the object that `reference` names to the claims, so that the token is valid only while the object exists.
async fn bind_to_object(
    registry: &Registry,
    subject: &ResourceRequestContext,
    reference: &Value,
    claims: &mut KubernetesClaim,
) -> Result<()> {
    let kind_name = text(reference, "/kind");
    let kind = BoundKind::parse(text(reference, "/apiVersion"), kind_name)?;
    let name = text(reference, "/name");
    let namespace = if kind == BoundKind::Node { "" } else { subject.namespace.as_str() };
    let Some(object) = ClaimSource::read(registry, kind.plural(), namespace, name).await? else {
        return Err(Error::NotFound(Target::new("", kind.plural(), name)));
    };

    let pod_account = object.spec.service_account_name.as_deref().unwrap_or_default();
    if kind == BoundKind::Pod && pod_account != subject.name {
        return Err(Error::bad_request(format!(
            "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
            subject.name
        )));
    }

    let expected_uid = text(reference, "/uid");
    if !expected_uid.is_empty() && expected_uid != object.uid() {
        let detail = format!(
            "the UID in the bound object reference ({expected_uid}) does not match the UID in record. \
             The object might have been deleted and then recreated"
        );
        return Err(Error::Conflict { target: Target::new("", kind_name, name), detail });
    }

    let bound = Some(BoundObjectRef { name: name.to_owned(), uid: object.uid().to_owned() });
    match kind {
        BoundKind::Pod => {
            claims.pod = bound;
            claims.node = node_claim(registry, object.spec.node_name.as_deref().unwrap_or_default()).await?;
        }
        BoundKind::Secret => claims.secret = bound,
        BoundKind::Node => claims.node = bound,
    }
    Ok(())
}

/// Returns the token's JWT claim for a pod's node. The UID is empty if the Node does not exist yet.
async fn node_claim(registry: &Registry, name: &str) -> Result<Option<BoundObjectRef>> {
    if name.is_empty() {
        return Ok(None);
    }
    let node = ClaimSource::read(registry, "nodes", "", name).await?;
    let uid = node.map_or_default(|node| node.uid().to_owned());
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

        match serde_json::from_slice(&stored.bytes) {
            Ok(source) => Ok(Some(source)),
            Err(error) => {
                tracing::error!(plural, namespace, name, %error, "failed to decode stored object, treating it as empty");
                Ok(Some(Self::default()))
            }
        }
    }

    fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }
}
