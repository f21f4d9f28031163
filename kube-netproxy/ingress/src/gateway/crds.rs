//! The Gateway API CRDs, for clusters that do not have them installed.

use serde_json::{Value, json};

use super::objects::{
    GROUP, GatewayApiSpec, GatewayClassSpec, GatewaySpec, GrpcRouteSpec, HttpRouteSpec, ReferenceGrantSpec,
};

/// Returns the CRDs of GatewayClass, Gateway, HTTPRoute, GRPCRoute and ReferenceGrant, with the fields that
/// this proxy supports.
///
/// The schemas cover types, required fields, defaults and enums. The upstream Gateway API CRDs are more
/// complete and may replace these at any time.
#[doc(alias("crds", "CustomResourceDefinition"))]
#[must_use]
pub fn definitions() -> Vec<Value> {
    vec![
        crd::<GatewayClassSpec>("Cluster", "gc", gateway_class_schema()),
        crd::<GatewaySpec>("Namespaced", "gtw", gateway_schema()),
        crd::<HttpRouteSpec>("Namespaced", "", route_schema(http_rule())),
        crd::<GrpcRouteSpec>("Namespaced", "", route_schema(grpc_rule())),
        crd::<ReferenceGrantSpec>("Namespaced", "refgrant", reference_grant_schema()),
    ]
}

/// Returns a GatewayClass named `name` for this crate's proxy; `controller` is the controller name of its
/// configuration.
#[must_use]
pub fn gateway_class(name: &str, controller: &str) -> Value {
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": GatewayClassSpec::KIND, "metadata": {"name": name}, "spec": {"controllerName": controller}})
}

fn crd<S: GatewayApiSpec>(scope: &str, short: &str, spec: Value) -> Value {
    let short: Vec<_> = Some(short).filter(|short| !short.is_empty()).into_iter().collect();
    let schema = object(&["spec"], json!({"spec": spec, "status": free_form_object()}));
    let version = |name: &str, is_stored: bool| {
        json!({"name": name, "served": true, "storage": is_stored, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": schema}, "additionalPrinterColumns": printer_columns::<S>()})
    };
    let mut versions = vec![version(S::VERSION, true)];
    if S::VERSION != "v1" {
        versions.push(version("v1", false));
    }
    let names = json!({"kind": S::KIND, "listKind": format!("{}List", S::KIND), "plural": S::PLURAL,
        "singular": S::KIND.to_lowercase(), "shortNames": short, "categories": ["gateway-api"]});
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{}.{GROUP}", S::PLURAL), "annotations": {
            "api-approved.kubernetes.io": "unapproved, made by a proxy for the fields that it serves"}},
        "spec": {"group": GROUP, "scope": scope, "names": names, "versions": versions}})
}

fn printer_columns<S: GatewayApiSpec>() -> Value {
    let column = |name: &str, path: &str| json!({"name": name, "type": "string", "jsonPath": path});
    let mut columns = match S::KIND {
        "GatewayClass" => vec![
            column("Controller", ".spec.controllerName"),
            column("Accepted", ".status.conditions[?(@.type==\"Accepted\")].status"),
        ],
        "Gateway" => vec![
            column("Class", ".spec.gatewayClassName"),
            column("Address", ".status.addresses[*].value"),
            column("Programmed", ".status.conditions[?(@.type==\"Programmed\")].status"),
        ],
        "HTTPRoute" | "GRPCRoute" => vec![column("Hostnames", ".spec.hostnames")],
        _ => vec![],
    };
    columns.push(json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}));
    columns.into()
}

fn object(required: &[&str], properties: Value) -> Value {
    let mut schema = json!({"type": "object", "properties": properties});
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    schema
}

fn free_form_object() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

fn list(max_items: usize, items: Value) -> Value {
    json!({"type": "array", "maxItems": max_items, "items": items})
}

fn text() -> Value {
    json!({"type": "string", "maxLength": 4096})
}

fn name() -> Value {
    json!({"type": "string", "minLength": 1, "maxLength": 253})
}

fn host() -> Value {
    json!({"type": "string", "minLength": 1, "maxLength": 253,
        "pattern": "^(\\*\\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"})
}

fn port() -> Value {
    json!({"type": "integer", "format": "int32", "minimum": 1, "maximum": 65535})
}

fn string_enum(values: &[&str], default: &str) -> Value {
    let mut schema = json!({"type": "string", "enum": values});
    if !default.is_empty() {
        schema["default"] = json!(default);
    }
    schema
}

fn with_default(mut schema: Value, default: Value) -> Value {
    schema["default"] = default;
    schema
}

fn gateway_class_schema() -> Value {
    let parameters = object(
        &["group", "kind", "name"],
        json!({"group": text(), "kind": name(), "name": name(), "namespace": name()}),
    );
    object(
        &["controllerName"],
        json!({"controllerName": name(), "description": text(), "parametersRef": parameters}),
    )
}

/// The Gateway schema. It preserves the client certificate validation fields, so that such a listener is
/// rejected instead of served without validation.
fn gateway_schema() -> Value {
    let certificate = json!({"group": with_default(text(), json!("")), "kind": with_default(name(), json!("Secret")),
        "name": name(), "namespace": name()});
    let tls = json!({"mode": string_enum(&["Terminate", "Passthrough"], "Terminate"),
        "certificateRefs": list(64, object(&["name"], certificate)), "frontendValidation": free_form_object(),
        "options": {"type": "object", "additionalProperties": text()}});
    let selector = object(
        &[],
        json!({"matchLabels": {"type": "object", "additionalProperties": text()},
            "matchExpressions": list(64, object(&["key", "operator"], json!({"key": text(), "operator": text(), "values": list(64, text())})))}),
    );
    let namespaces = json!({"from": string_enum(&["All", "Selector", "Same"], "Same"), "selector": selector});
    let kind = json!({"group": with_default(text(), json!(GROUP)), "kind": name()});
    let routes = json!({"namespaces": with_default(object(&[], namespaces), json!({"from": "Same"})),
        "kinds": list(8, object(&["kind"], kind))});
    let listener = json!({"name": name(), "hostname": host(), "port": port(), "protocol": name(), "tls": object(&[], tls),
        "allowedRoutes": with_default(object(&[], routes), json!({"namespaces": {"from": "Same"}}))});
    let mut listeners = list(64, object(&["name", "port", "protocol"], listener));
    listeners["minItems"] = json!(1);
    listeners["x-kubernetes-list-type"] = json!("map");
    listeners["x-kubernetes-list-map-keys"] = json!(["name"]);
    let address = json!({"type": with_default(name(), json!("IPAddress")), "value": text()});
    object(
        &["gatewayClassName", "listeners"],
        json!({"gatewayClassName": name(), "listeners": listeners, "addresses": list(16, object(&[], address)),
            "tls": free_form_object()}),
    )
}

/// The schema shared by HTTPRoute and GRPCRoute, given the schema of a rule.
fn route_schema(rule: Value) -> Value {
    let parent = json!({"group": with_default(text(), json!(GROUP)), "kind": with_default(name(), json!(GatewaySpec::KIND)),
        "namespace": name(), "name": name(), "sectionName": name(), "port": port()});
    object(
        &[],
        json!({"parentRefs": list(32, object(&["name"], parent)), "hostnames": list(16, host()), "rules": list(16, rule)}),
    )
}

fn value_match_schema(kind: &str) -> Value {
    object(
        &["name", "value"],
        json!({"type": string_enum(&["Exact", "RegularExpression"], kind), "name": name(), "value": text()}),
    )
}

fn http_rule() -> Value {
    let path = json!({"type": string_enum(&["Exact", "PathPrefix", "RegularExpression"], "PathPrefix"), "value": with_default(text(), json!("/"))});
    let methods = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];
    let matches = json!({"path": with_default(object(&[], path), json!({"type": "PathPrefix", "value": "/"})),
        "headers": list(16, value_match_schema("Exact")), "queryParams": list(16, value_match_schema("Exact")), "method": string_enum(&methods, "")});
    let time = json!({"type": "string", "pattern": "^([0-9]{1,5}(h|m|s|ms)){1,4}$"});
    let filters = list(16, filter_schema(&http_filters()));
    object(
        &[],
        json!({"name": name(), "matches": list(64, object(&[], matches)), "filters": filters,
            "backendRefs": list(16, backend_ref_schema(Some(&filters))), "timeouts": object(&[], json!({"request": time, "backendRequest": time}))}),
    )
}

fn grpc_rule() -> Value {
    let method = json!({"type": string_enum(&["Exact", "RegularExpression"], "Exact"), "service": text(), "method": text()});
    let matches = json!({"method": object(&[], method), "headers": list(16, value_match_schema("Exact"))});
    let filters = list(16, filter_schema(&common_filters()));
    object(
        &[],
        json!({"name": name(), "matches": list(64, object(&[], matches)), "filters": filters,
            "backendRefs": list(16, backend_ref_schema(Some(&filters)))}),
    )
}

/// The schema of a `backendRef`, with `weight` and `filters` if `filters` is given.
fn backend_ref_schema(filters: Option<&Value>) -> Value {
    let mut properties = json!({"group": with_default(text(), json!("")), "kind": with_default(name(), json!("Service")),
        "name": name(), "namespace": name(), "port": port()});
    if let Some(filters) = filters {
        properties["weight"] =
            json!({"type": "integer", "format": "int32", "minimum": 0, "maximum": 1_000_000, "default": 1});
        properties["filters"] = filters.clone();
    }
    object(&["name"], properties)
}

fn filter_schema(fields: &Value) -> Value {
    object(&["type"], fields.clone())
}

/// The filter fields shared by HTTPRoute and GRPCRoute.
fn common_filters() -> Value {
    let header = object(&["name", "value"], json!({"name": name(), "value": text()}));
    let modifier = object(
        &[],
        json!({"set": list(16, header.clone()), "add": list(16, header), "remove": list(16, text())}),
    );
    let share = json!({"type": "integer", "format": "int32", "minimum": 0});
    let mirror = json!({"backendRef": backend_ref_schema(None), "percent": share,
        "fraction": object(&["numerator"], json!({"numerator": share, "denominator": with_default(share.clone(), json!(100))}))});
    let extension = json!({"group": text(), "kind": name(), "name": name()});
    let kinds = ["RequestHeaderModifier", "ResponseHeaderModifier", "RequestMirror", "ExtensionRef"];
    json!({"type": string_enum(&kinds, ""), "requestHeaderModifier": modifier, "responseHeaderModifier": modifier,
        "requestMirror": object(&["backendRef"], mirror), "extensionRef": object(&["group", "kind", "name"], extension)})
}

fn http_filters() -> Value {
    let path = json!({"type": string_enum(&["ReplaceFullPath", "ReplacePrefixMatch"], ""), "replaceFullPath": text(), "replacePrefixMatch": text()});
    let path = object(&["type"], path);
    let status = json!({"type": "integer", "enum": [301, 302, 303, 307, 308], "default": 302});
    let redirect = json!({"scheme": string_enum(&["http", "https"], ""), "hostname": host(), "path": path, "port": port(), "statusCode": status});
    let mut filters = common_filters();
    let kinds = [
        "RequestHeaderModifier",
        "ResponseHeaderModifier",
        "RequestMirror",
        "RequestRedirect",
        "URLRewrite",
        "ExtensionRef",
    ];
    filters["type"] = string_enum(&kinds, "");
    filters["requestRedirect"] = object(&[], redirect);
    filters["urlRewrite"] = object(&[], json!({"hostname": host(), "path": path}));
    filters
}

fn reference_grant_schema() -> Value {
    let from = object(
        &["group", "kind", "namespace"],
        json!({"group": text(), "kind": name(), "namespace": name()}),
    );
    let to = object(&["group", "kind"], json!({"group": text(), "kind": name(), "name": text()}));
    object(&["from", "to"], json!({"from": list(16, from), "to": list(16, to)}))
}
