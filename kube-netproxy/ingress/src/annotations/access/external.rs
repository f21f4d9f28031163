//! External authentication (`auth-url`): every request is checked with a subrequest to an authentication server.

use std::time::Duration;

use http::header::{CONTENT_LENGTH, EXPECT, HOST, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, Method, Request, StatusCode, Uri};
use hyper::body::Incoming;
use k8s_openapi::api::networking::v1::Ingress;

use super::auth_server::ExternalAuthServer;
use crate::annotations::reader::{invalid_annotation, nginx_annotation};
use crate::annotations::template::{NginxTemplate, TemplateVariables};
use crate::backends::backend::Backend;
use crate::backends::lookups::ServiceLookups;
use crate::forwarding::client_info::ClientConnectionState;
use crate::forwarding::forwarded_headers::set_forwarding_headers;
use crate::forwarding::response::{ProxyResponse, redirect_response, text_response};
use crate::forwarding::upstream::{UpstreamBody, UpstreamResponse};
use crate::protocol::headers::{
    convert_http_version, remove_spellings, reset_connection_header, strip_hop_by_hop,
};
use crate::protocol::request_target::RequestTarget;
use crate::resources::events::WarningEvent;

/// The timeout for resolving the server's name, and for each attempt.
const AUTH_TIMEOUT: Duration = Duration::from_secs(60);
/// The headers from which authentication servers learn about the original request. The last two are set by other
/// proxies, but a server that supports those may prefer them.
const ORIGINAL_REQUEST_HEADERS: [&str; 6] = [
    "x-original-url",
    "x-original-method",
    "x-original-uri",
    "x-auth-request-redirect",
    "x-forwarded-uri",
    "x-forwarded-method",
];

/// The external authentication settings from `auth-url` and related annotations.
#[derive(Debug)]
pub(crate) struct ExternalAuth {
    url: NginxTemplate,
    server: ExternalAuthServer,
    method: Method,
    sign_in: Option<NginxTemplate>,
    /// The value of `X-Auth-Request-Redirect`.
    request_redirect: NginxTemplate,
    /// The headers that are copied from a successful auth response to the backend request
    /// (`auth-response-headers`).
    headers: Vec<HeaderName>,
}

impl ExternalAuth {
    pub(super) fn from_annotations(
        ingress: &Ingress,
        lookups: &ServiceLookups<'_>,
        problems: &mut Vec<WarningEvent>,
    ) -> Result<Option<Self>, WarningEvent> {
        let Some(url) = nginx_annotation(ingress, "auth-url") else {
            let orphaned = ["auth-signin", "auth-response-headers", "auth-request-redirect"]
                .into_iter()
                .find(|name| nginx_annotation(ingress, name).is_some());
            return orphaned.map_or(Ok(None), |name| Err(invalid_annotation(name, "needs auth-url")));
        };
        let (url, example) =
            parse_auth_url(url, ingress).map_err(|why| invalid_annotation("auth-url", why))?;
        let method = nginx_annotation(ingress, "auth-method").unwrap_or("GET").parse();
        let headers =
            nginx_annotation(ingress, "auth-response-headers").unwrap_or_default().split(',').map(str::trim);
        let headers: Result<_, _> = headers.filter(|name| !name.is_empty()).map(str::parse).collect();
        let request_redirect = nginx_annotation(ingress, "auth-request-redirect").unwrap_or("$request_uri");
        Ok(Some(Self {
            url,
            request_redirect: NginxTemplate::parse(request_redirect, ingress)
                .map_err(|why| invalid_annotation("auth-request-redirect", why))?,
            server: ExternalAuthServer::new(&example, ingress, lookups, problems),
            method: method.map_err(|error| invalid_annotation("auth-method", error))?,
            sign_in: parse_sign_in_url(ingress)
                .transpose()
                .map_err(|why| invalid_annotation("auth-signin", why))?,
            headers: headers.map_err(|error| invalid_annotation("auth-response-headers", error))?,
        }))
    }

    /// Removes client-supplied copies of the `auth-response-headers`. Also resets `Connection`, so that
    /// the client cannot have those headers dropped as hop-by-hop.
    pub(crate) fn strip_reserved_headers(&self, headers: &mut HeaderMap) {
        self.headers.iter().for_each(|name| remove_spellings(headers, name.as_str()));
        reset_connection_header(headers);
    }

    /// Sends the auth subrequest. Returns the auth server's `Set-Cookie` headers on success, or the response
    /// for a rejected client. `rule_host` and `backend` are those of the matching rule.
    pub(crate) async fn authenticate(
        &self,
        visitor: &ClientConnectionState,
        requested: &RequestTarget,
        rule_host: &str,
        backend: &Backend,
        request: &mut Request<Incoming>,
    ) -> Result<HeaderMap, Box<ProxyResponse>> {
        // The server might judge another path than the backend serves: `/public/../admin` by its prefix, and
        // `http:///admin/public` as `/public` on the host `admin`.
        if requested.path.has_dot_segment() || requested.authority.host().is_empty() {
            let message = "authentication needs a host, and a path without dot segments";
            return Err(text_response(StatusCode::BAD_REQUEST, message).into());
        }

        self.strip_reserved_headers(request.headers_mut());
        let variables = TemplateVariables::new(&visitor.origin, &requested.authority, request, backend);
        // An alias must not choose the server: with a wildcard, the client could name its own.
        let url = self.url.expand(&TemplateVariables { host: rule_host, ..variables });
        let auth_response = self.send_subrequest(visitor, &url, &variables).await;
        let failed = || text_response(StatusCode::INTERNAL_SERVER_ERROR, "external authentication failed");
        let (auth_response, _) = auth_response.ok_or_else(failed)?.into_parts();
        let select_headers = |names: &[HeaderName]| -> HeaderMap {
            let named = auth_response.headers.iter().filter(|(name, _)| names.contains(name));
            named.map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        let mut refusal = match (auth_response.status, &self.sign_in) {
            (status, _) if status.is_success() => {
                request.headers_mut().extend(select_headers(&self.headers));
                return Ok(select_headers(&[SET_COOKIE]));
            }
            (StatusCode::UNAUTHORIZED, Some(sign_in)) => {
                redirect_response(StatusCode::FOUND, &sign_in.expand(&variables))
            }
            (StatusCode::UNAUTHORIZED, None) => {
                text_response(auth_response.status, "authentication required")
            }
            (StatusCode::FORBIDDEN, _) => text_response(auth_response.status, "access denied"),
            _ => return Err(failed().into()),
        };
        refusal.headers_mut().extend(select_headers(&[SET_COOKIE, WWW_AUTHENTICATE]));
        Err(refusal.into())
    }

    async fn send_subrequest(
        &self,
        visitor: &ClientConnectionState,
        url: &str,
        variables: &TemplateVariables<'_>,
    ) -> Option<UpstreamResponse> {
        let url: Uri = url.parse().ok()?;
        let (mut head, ()) = Request::new(()).into_parts();
        head.method = self.method.clone();
        head.uri = url.clone();
        head.headers = variables.headers.clone();
        set_forwarding_headers(&mut head.headers, visitor, variables.authority);
        [CONTENT_LENGTH, EXPECT].iter().for_each(|name| _ = head.headers.remove(name));
        ORIGINAL_REQUEST_HEADERS.iter().for_each(|name| remove_spellings(&mut head.headers, name));
        head.headers.insert(HOST, url.authority()?.as_str().parse().ok()?);
        head.headers.insert("x-original-url", variables.url().parse().ok()?);
        head.headers.insert("x-original-method", variables.method.as_str().parse().ok()?);
        head.headers.insert("x-original-uri", variables.request_uri().parse().ok()?);
        head.headers.insert("x-auth-request-redirect", self.request_redirect.expand(variables).parse().ok()?);
        let backend = tokio::time::timeout(AUTH_TIMEOUT, self.server.backend(&url)).await.ok()??;
        convert_http_version(&mut head, backend.http2)?;
        let request = Request::from_parts(head, UpstreamBody::default());
        let (mut auth_response, _) = visitor.pool.send(&backend, None, request, AUTH_TIMEOUT).await.ok()?;
        strip_hop_by_hop(auth_response.headers_mut());
        Some(auth_response)
    }
}

/// Parses `auth-url`, and returns the template with a sample expansion. Rejects a URL whose host a client
/// could choose, since the client could then authenticate against its own server.
fn parse_auth_url(text: &str, ingress: &Ingress) -> Result<(NginxTemplate, Uri), String> {
    let url = NginxTemplate::parse(text, ingress)?;
    let example = |host: &str, other: &str| {
        url.sample(host, other)
            .parse::<Uri>()
            .ok()
            .filter(|url| matches!(url.scheme_str(), Some("http" | "https")))
    };
    let sample = example("a", "1").ok_or("expected an http or https URL")?;
    let varies = |host, other| example(host, other).is_none_or(|url| url.authority() != sample.authority());
    let rules = ingress.spec.as_ref().and_then(|spec| spec.rules.as_deref()).unwrap_or_default();
    let is_exact = |host: &str| !host.is_empty() && !host.starts_with('*');
    let has_fixed_hosts =
        !rules.is_empty() && rules.iter().all(|rule| rule.host.as_deref().is_some_and(is_exact));
    match varies("a", "2") || (varies("b", "1") && !has_fixed_hosts) {
        true => {
            Err("the server's name may vary only by $host, and only if every rule has an exact host"
                .to_owned())
        }
        false => Ok((url, sample)),
    }
}

/// Parses `auth-signin`, appending the redirect parameter with the original URL unless the query already has it.
fn parse_sign_in_url(ingress: &Ingress) -> Option<Result<NginxTemplate, String>> {
    let url = nginx_annotation(ingress, "auth-signin")?;
    let parameter = nginx_annotation(ingress, "auth-signin-redirect-param").unwrap_or("rd");
    Some(match url.split_once('?') {
        Some((_, query)) if query.split('&').any(|pair| pair.split('=').next() == Some(parameter)) => {
            NginxTemplate::parse(url, ingress)
        }
        query => {
            let separator = if query.is_some() { '&' } else { '?' };
            NginxTemplate::parse(
                &format!("{url}{separator}{parameter}=$scheme://$http_host$escaped_request_uri"),
                ingress,
            )
        }
    })
}
