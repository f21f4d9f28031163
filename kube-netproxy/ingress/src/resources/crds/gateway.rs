//! The specs of GatewayClass, Gateway and ListenerSet.

use serde_json::json;

use super::reference::{
    KEY_NAME, LABEL_VALUE, controller_name, group, hostname, hostname_pattern, kind, local_reference, name,
    object_reference, port, prefixed_path_pattern, reference_to, same_optional, subdomain, subdomain_pattern,
};
use super::schema::{Schema, keyed_list, list, map, non_empty, object, one_of, string, text, unbounded_list};
use crate::resources::gateway_api::GROUP;

pub(super) fn class() -> Schema {
    object()
        .required("controllerName", controller_name().rule("self == oldSelf", "field is immutable"))
        .field("description", text(64))
        .field("parametersRef", object_reference())
}

pub(super) fn gateway() -> Schema {
    let addresses = list(16, address().field("value", text(253))).rule(
        "self.all(a, !has(a.value) || !(a.type in ['IPAddress', 'Hostname']) \
         || self.exists_one(b, has(b.value) && a.value == b.value && a.type == b.type))",
        "an IP address or hostname may be listed only once",
    );
    let namespaces = namespaces(&["All", "Selector", "Same", "None"], "None");
    object()
        .required("gatewayClassName", name())
        .required("listeners", listeners())
        .field("addresses", addresses)
        .field("allowedListeners", object().field("namespaces", namespaces))
        .field("infrastructure", infrastructure())
        .field("tls", gateway_tls())
}

pub(super) fn listener_set() -> Schema {
    object().required("parentRef", reference_to(GROUP, "Gateway")).required("listeners", listeners())
}

/// An address, to which the caller adds the field `value`.
pub(super) fn address() -> Schema {
    let types = format!("^Hostname|IPAddress|NamedAddress|{}$", prefixed_path_pattern());

    // The value has a format only if the type is `IPAddress`.
    let is_ip = json!({"enum": ["IPAddress"]});
    let formats = json!([{"format": "ipv4"}, {"format": "ipv6"}]);
    let cases = json!([
        {"properties": {"type": is_ip, "value": {"anyOf": formats}}},
        {"properties": {"type": {"not": is_ip}}},
    ]);

    object()
        .field("type", non_empty(253).with("pattern", types).defaults_to("IPAddress"))
        .with("oneOf", cases)
        .rule(
            &format!(
                "self.type != 'Hostname' || !has(self.value) || self.value.matches('^{}$')",
                hostname_pattern()
            ),
            "value must be a valid hostname",
        )
}

pub(super) fn route_kinds() -> Schema {
    list(8, object().field("group", group().defaults_to(GROUP)).required("kind", kind()))
}

/// Implementation-specific TLS options.
pub(super) fn options() -> Schema {
    map(16, text(4096))
}

fn listeners() -> Schema {
    let is_same = format!("a.port == b.port && a.protocol == b.protocol && {}", same_optional("hostname"));
    keyed_list(64, "name", listener()).at_least_one().rule(
        &format!("self.all(a, self.exists_one(b, {is_same}))"),
        "listeners must differ in port, protocol or hostname",
    )
}

fn listener() -> Schema {
    let protocols = format!("^[a-zA-Z0-9]([-a-zA-Z0-9]*[a-zA-Z0-9])?$|{}/[A-Za-z0-9]+$", subdomain_pattern());
    let routes = object()
        .field("namespaces", namespaces(&["All", "Selector", "Same"], "Same"))
        .field("kinds", route_kinds())
        .defaults_to(json!({"namespaces": {"from": "Same"}}));
    object()
        .required("name", subdomain())
        .required("port", port())
        .required("protocol", non_empty(255).with("pattern", protocols))
        .field("hostname", hostname())
        .field("tls", listener_tls())
        .field("allowedRoutes", routes)
        .rule(
            "!has(self.tls) || !(self.protocol in ['HTTP', 'TCP', 'UDP'])",
            "tls is forbidden for HTTP, TCP and UDP",
        )
        .rule("has(self.tls) || self.protocol != 'TLS'", "tls is required for the protocol TLS")
        .rule(
            "self.protocol != 'HTTPS' || !has(self.tls) || self.tls.mode == 'Terminate'",
            "HTTPS needs the mode Terminate",
        )
        .rule(
            "!has(self.hostname) || !(self.protocol in ['TCP', 'UDP'])",
            "hostname is forbidden for TCP and UDP",
        )
}

fn listener_tls() -> Schema {
    // Revision 1 stored this field. Pruning it would serve those listeners to clients without a certificate.
    let former = object()
        .with("x-kubernetes-preserve-unknown-fields", true)
        .rule("false", "this field is replaced by spec.tls.frontend");
    object()
        .field("mode", one_of(&["Terminate", "Passthrough"]).defaults_to("Terminate"))
        .field("certificateRefs", list(64, reference_to("", "Secret")))
        .field("options", options())
        .field("frontendValidation", former)
        .rule(
            "self.mode != 'Terminate' || (has(self.certificateRefs) && size(self.certificateRefs) > 0) \
             || (has(self.options) && size(self.options) > 0)",
            "the mode Terminate needs certificateRefs or options",
        )
}

fn gateway_tls() -> Schema {
    let validation = object()
        .required("caCertificateRefs", list(16, object_reference()).at_least_one())
        .field("mode", one_of(&["AllowValidOnly", "AllowInsecureFallback"]).defaults_to("AllowValidOnly"));
    let tls = object().field("validation", validation);
    let per_port = keyed_list(64, "port", object().required("port", port()).required("tls", tls.clone()));
    object()
        .field("frontend", object().required("default", tls).field("perPort", per_port))
        .field("backend", object().field("clientCertificateRef", reference_to("", "Secret")))
}

/// The namespaces from which objects may attach. `sources` are the values of `from`.
fn namespaces(sources: &[&str], default: &str) -> Schema {
    let expression = object()
        .required("key", string())
        .required("operator", string())
        .field("values", unbounded_list(string()));
    let selector = object()
        .field("matchLabels", object().with("additionalProperties", json!({"type": "string"})))
        .field("matchExpressions", unbounded_list(expression))
        .with("x-kubernetes-map-type", "atomic");
    object()
        .field("from", one_of(sources).defaults_to(default))
        .field("selector", selector)
        .defaults_to(json!({"from": default}))
}

fn infrastructure() -> Schema {
    let label_value = text(63).matching(&format!("({LABEL_VALUE})?"));
    object()
        .field("labels", with_label_keys(map(8, label_value)))
        .field("annotations", with_label_keys(map(16, text(4096))))
        .field("parametersRef", local_reference())
}

/// Requires the keys of a map to be label keys, whose prefix is shorter than 253 characters.
fn with_label_keys(entries: Schema) -> Schema {
    let pattern = format!("^({}/)?{KEY_NAME}$", subdomain_pattern());
    entries.rule(
        &format!("self.all(key, key.matches('{pattern}') && !key.matches('^[^/]{{253}}'))"),
        "keys must be valid label keys",
    )
}
