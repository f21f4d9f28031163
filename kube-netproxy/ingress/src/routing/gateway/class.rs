//! The status of a GatewayClass.

use serde_json::{Value, json};

use super::input::GatewayReconcileInput;
use super::status::{Condition, StatusUpdate};
use crate::resources::gateway_api::{GatewayApiObject, GatewayClassSpec};

/// The supported features, by their names in upstream's conformance suite.
const FEATURES: &[&str] = &[
    "BackendTLSPolicy",
    "BackendTLSPolicySANValidation",
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
];

/// The features that are supported only if Gateways get dedicated addresses.
const DEDICATED_ADDRESS_FEATURES: &[&str] = &[
    "GatewayInfrastructurePropagation",
    "GatewayPort8080",
    "TCPRoute",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
    "UDPRoute",
];

pub(super) fn is_supported(class: &GatewayApiObject<GatewayClassSpec>) -> bool {
    class.spec.parameters_ref.is_none()
}

/// Returns the status update for a class of this controller, or `None` if its status is up to date.
pub(super) fn class_status(
    class: &GatewayApiObject<GatewayClassSpec>,
    input: &GatewayReconcileInput<'_>,
) -> Option<StatusUpdate> {
    let (accepted, features) = if is_supported(class) {
        (Condition::new_true("Accepted"), supported_features(input))
    } else {
        (Condition::not_accepted("InvalidParameters", "parametersRef is not supported"), Vec::new())
    };

    let context = input.condition_context(class.metadata.generation);
    let conditions = context.conditions(&[accepted], &class.status["conditions"]);
    let status = json!({"conditions": conditions, "supportedFeatures": features});
    StatusUpdate::new::<GatewayClassSpec>(&class.metadata, &class.status, status)
}

/// Returns the entries of `status.supportedFeatures`, sorted by name.
fn supported_features(input: &GatewayReconcileInput<'_>) -> Vec<Value> {
    let mut names = FEATURES.to_vec();
    if input.dedicated_addresses {
        names.extend_from_slice(DEDICATED_ADDRESS_FEATURES);
    }

    names.sort_unstable();
    names.iter().map(|name| json!({"name": name})).collect()
}
