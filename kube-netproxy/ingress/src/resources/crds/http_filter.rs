//! The schemas of the filters of HTTPRoute and GRPCRoute.

use super::reference::{backend_reference, local_reference, port, subdomain};
use super::schema::{
    Member, Schema, int32, keyed_list, list, non_empty, object, one_of, range, set, string, tagged_union,
    text, typed,
};

pub(super) const METHODS: [&str; 9] =
    ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];

pub(super) fn header_name() -> Schema {
    non_empty(256).matching("[-A-Za-z0-9!#$%&'*+.^_`|~]+")
}

pub(super) fn grpc_filters() -> Schema {
    filters(Vec::new())
}

pub(super) fn http_filters() -> Schema {
    let path = tagged_union(vec![
        Member::new("ReplaceFullPath", "replaceFullPath", text(1024)),
        Member::new("ReplacePrefixMatch", "replacePrefixMatch", text(1024)),
    ]);
    let rewrite = object().field("hostname", subdomain()).field("path", path);
    let redirect = rewrite
        .clone()
        .field("scheme", one_of(&["http", "https"]))
        .field("port", port())
        .field("statusCode", typed("integer").with("enum", [301, 302, 303, 307, 308]).defaults_to(302));

    let http_only = vec![
        Member::new("RequestRedirect", "requestRedirect", redirect),
        Member::new("URLRewrite", "urlRewrite", rewrite),
        Member::new("CORS", "cors", cors()),
    ];
    filters(http_only).rule(
        "self.all(f, !has(f.requestRedirect)) || self.all(f, !has(f.urlRewrite))",
        "RequestRedirect and URLRewrite exclude each other",
    )
}

/// A list of the filters that both kinds have, and of those in `unique`. Only mirrors and extensions may repeat.
fn filters(mut unique: Vec<Member>) -> Schema {
    unique.push(Member::new("RequestHeaderModifier", "requestHeaderModifier", header_modifier()));
    unique.push(Member::new("ResponseHeaderModifier", "responseHeaderModifier", header_modifier()));

    let mut members = unique.clone();
    members.push(Member::new("RequestMirror", "requestMirror", mirror()));
    members.push(Member::new("ExtensionRef", "extensionRef", local_reference()));

    let mut filters = list(16, tagged_union(members));
    for Member { tag, field, .. } in unique {
        filters = filters.rule(
            &format!("size(self.filter(f, has(f.{field}))) < 2"),
            &format!("only one {tag} filter is allowed"),
        );
    }
    filters
}

fn header_modifier() -> Schema {
    let header = object().required("name", header_name()).required("value", non_empty(4096));
    let headers = keyed_list(16, "name", header);
    object().field("set", headers.clone()).field("add", headers).field("remove", set(16, string()))
}

fn mirror() -> Schema {
    let fraction = object()
        .required("numerator", int32().with("minimum", 0))
        .field("denominator", int32().with("minimum", 1).defaults_to(100))
        .rule("self.denominator >= self.numerator", "the fraction must not exceed 1");

    object()
        .required("backendRef", backend_reference())
        .field("percent", range(0, 100))
        .field("fraction", fraction)
        .rule("!has(self.percent) || !has(self.fraction)", "percent and fraction exclude each other")
}

fn cors() -> Schema {
    let host = "([*][.])?([-a-zA-Z0-9]+[.])*[-a-zA-Z0-9]+";
    let origin = non_empty(253).matching(&format!("([*]|https?://({host}|[*])(:[0-9]{{1,5}})?)"));

    let mut methods = METHODS.to_vec();
    methods.push("*");

    object()
        .field("allowOrigins", set_or_wildcard(64, origin))
        .field("allowMethods", set_or_wildcard(9, one_of(&methods)))
        .field("allowHeaders", set_or_wildcard(64, header_name()))
        .field("exposeHeaders", set(64, header_name()))
        .field("allowCredentials", typed("boolean"))
        .field("maxAge", int32().with("minimum", 1).defaults_to(5))
}

/// A set that may contain `*` only as its single item.
fn set_or_wildcard(max_items: usize, items: Schema) -> Schema {
    set(max_items, items).rule("size(self) < 2 || !('*' in self)", "* must be the only item")
}
