//! The status of a GatewayClass.

use serde_json::json;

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

pub(super) fn class_status(
    class: &GatewayApiObject<GatewayClassSpec>,
    input: &GatewayReconcileInput<'_>,
) -> Option<StatusUpdate> {
    let dedicated = if input.dedicated_addresses { DEDICATED_ADDRESS_FEATURES } else { &[] };
    let (accepted, mut features) = match is_supported(class) {
        true => (Condition::new_true("Accepted"), [FEATURES, dedicated].concat()),
        false => (
            Condition::new_false("Accepted", "InvalidParameters", "parametersRef is not supported"),
            Vec::new(),
        ),
    };
    features.sort_unstable();
    let features: Vec<_> = features.iter().map(|name| json!({"name": name})).collect();
    let condition_context = input.condition_context(class.metadata.generation);
    let conditions = condition_context.conditions(&[accepted], &class.status["conditions"]);
    let status = json!({"conditions": conditions, "supportedFeatures": features});
    StatusUpdate::new::<GatewayClassSpec>(&class.metadata, &class.status, status)
}
