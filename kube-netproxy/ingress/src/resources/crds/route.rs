//! The specs of the route kinds.

use serde_json::{Value, json};

use super::http_filter::{METHODS, grpc_filters, header_name, http_filters};
use super::reference::{
    backend_reference, hostname, parent_reference, same_optional, subdomain, with_distinct_sections,
};
use super::schema::{Schema, keyed_list, list, non_empty, object, one_of, range, string, text};

const MAX_RULES: usize = 16;

pub(super) fn http() -> Schema {
    let rules = rules(http_rule()).at_least_one().defaults_to(json!([{"matches": [{"path": any_path()}]}]));
    route().field("hostnames", list(16, hostname())).field("rules", rules)
}

pub(super) fn grpc() -> Schema {
    let matches = object().field("method", grpc_method()).field("headers", value_matches(4096));
    let rule = filtered_rule(grpc_filters()).field("matches", list(64, matches));
    route().field("hostnames", list(16, hostname())).field("rules", rules(rule))
}

pub(super) fn tls() -> Schema {
    let hostname = hostname().rule("!isIP(self)", "a server name cannot be an IP address");
    transport().required("hostnames", list(1024, hostname).at_least_one())
}

/// The spec of TCPRoute and UDPRoute.
pub(super) fn transport() -> Schema {
    let rule = object()
        .field("name", subdomain())
        .required("backendRefs", list(16, weighted_backend()).at_least_one());
    route().required("rules", list(1, rule).at_least_one())
}

fn route() -> Schema {
    // `namespace` is a reserved word in CEL, so the field's name is escaped.
    let same_namespace = same_optional("__namespace__");
    object().field("parentRefs", with_distinct_sections(list(32, parent_reference()), Some(&same_namespace)))
}

fn weighted_backend() -> Schema {
    backend_reference().field("weight", range(0, 1_000_000).defaults_to(1))
}

fn rules(rule: Schema) -> Schema {
    let total = Vec::from_fn(MAX_RULES, match_count).join(" + ");
    list(MAX_RULES, rule).rule(&format!("{total} <= 128"), "a route may have at most 128 matches")
}

/// Returns a CEL expression for the number of matches of the rule at `index`, which is 0 if there is no such rule.
fn match_count(index: usize) -> String {
    format!("(size(self) > {index} && has(self[{index}].matches) ? size(self[{index}].matches) : 0)")
}

fn filtered_rule(filters: Schema) -> Schema {
    object()
        .field("name", subdomain())
        .field("backendRefs", list(16, weighted_backend().field("filters", filters.clone())))
        .field("filters", filters)
}

fn http_rule() -> Schema {
    let matches = object()
        .field("path", path_match())
        .field("headers", value_matches(4096))
        .field("queryParams", value_matches(1024))
        .field("method", one_of(&METHODS));
    let rule = filtered_rule(http_filters())
        .field("matches", list(64, matches).defaults_to(json!([{"path": any_path()}])))
        .field("timeouts", timeouts())
        .rule(
            "!has(self.filters) || !has(self.backendRefs) || size(self.backendRefs) == 0 \
             || !self.filters.exists(f, has(f.requestRedirect))",
            "a rule with a RequestRedirect filter cannot have backendRefs",
        );

    let rule = require_prefix_match(rule, "requestRedirect");
    require_prefix_match(rule, "urlRewrite")
}

/// Requires a single prefix match in a rule where `filter` replaces the matched prefix.
fn require_prefix_match(rule: Schema, filter: &str) -> Schema {
    let in_rule = replaces_prefix("self", filter);
    let in_backend =
        format!("has(self.backendRefs) && self.backendRefs.exists_one(b, {})", replaces_prefix("b", filter));
    let has_one_prefix = "size(self.matches) == 1 && self.matches[0].path.type == 'PathPrefix'";

    rule.rule(
        &format!("({has_one_prefix}) || !(({in_rule}) || ({in_backend}))"),
        &format!("{filter}.path.replacePrefixMatch needs exactly one match, of type PathPrefix"),
    )
}

/// Returns a CEL condition: the rule or backend in the variable `owner` has a `filter` with `replacePrefixMatch`.
fn replaces_prefix(owner: &str, filter: &str) -> String {
    let is_prefix =
        format!("has(f.{filter}) && has(f.{filter}.path) && has(f.{filter}.path.replacePrefixMatch)");
    format!("has({owner}.filters) && {owner}.filters.exists(f, {is_prefix})")
}

fn any_path() -> Value {
    json!({"type": "PathPrefix", "value": "/"})
}

fn path_match() -> Schema {
    object()
        .field("type", one_of(&["Exact", "PathPrefix", "RegularExpression"]).defaults_to("PathPrefix"))
        .field("value", text(1024).defaults_to("/"))
        .defaults_to(any_path())
        .rule(
            r#"self.type == 'RegularExpression' || self.value.matches(r"^/([-\w/.~!$&'()*+,;=:@]|%[0-9a-fA-F]{2})*$")"#,
            "value must be an absolute path, with special characters percent-encoded",
        )
        .rule(
            "self.type == 'RegularExpression' || !self.value.matches('//|/[.][.]?(/|$)|%2[fF]')",
            "value must not contain an empty segment, a dot segment or an encoded slash",
        )
}

fn match_type() -> Schema {
    one_of(&["Exact", "RegularExpression"]).defaults_to("Exact")
}

fn value_matches(max_length: u32) -> Schema {
    let item = object()
        .field("type", match_type())
        .required("name", header_name())
        .required("value", non_empty(max_length));
    keyed_list(16, "name", item)
}

fn timeouts() -> Schema {
    let duration = string().matching("([0-9]{1,5}(h|m|s|ms)){1,4}");
    object().field("request", duration.clone()).field("backendRequest", duration).rule(
        "!has(self.request) || !has(self.backendRequest) || duration(self.request) == duration('0s') \
         || duration(self.backendRequest) <= duration(self.request)",
        "backendRequest must not exceed request",
    )
}

fn grpc_method() -> Schema {
    let identifier = "[A-Za-z_][A-Za-z0-9_]*";
    let qualified_name = format!("[.]?{identifier}([.]{identifier})*");

    let method = object()
        .field("type", match_type())
        .rule("has(self.service) || has(self.method)", "service or method is required");
    let method = with_protobuf_name(method, "service", &qualified_name);
    with_protobuf_name(method, "method", identifier)
}

/// Adds a field to a gRPC method match, which must match `pattern` unless it is a regular expression.
fn with_protobuf_name(method: Schema, field: &str, pattern: &str) -> Schema {
    method.field(field, text(1024)).rule(
        &format!("self.type != 'Exact' || !has(self.{field}) || self.{field}.matches('^{pattern}$')"),
        &format!("{field} must be a valid protobuf name"),
    )
}
