//! From annotations to values. Pure.

use std::time::Duration;

use http::{HeaderValue, StatusCode};
use k8s_openapi::api::networking::v1::Ingress;

use super::{Affinity, Cors, Protocol, Template, Tuning};
use crate::access::{NGINX, invalid, value};
use crate::problems::Problem;

/// Their names, without the prefix.
pub(crate) const ANNOTATIONS: [&str; 29] = [
    "use-regex",
    "rewrite-target",
    "x-forwarded-prefix",
    "app-root",
    "permanent-redirect",
    "permanent-redirect-code",
    "temporal-redirect",
    "temporal-redirect-code",
    "upstream-vhost",
    "proxy-body-size",
    "proxy-connect-timeout",
    "proxy-read-timeout",
    "proxy-send-timeout",
    "backend-protocol",
    "enable-cors",
    "cors-allow-origin",
    "cors-allow-methods",
    "cors-allow-headers",
    "cors-allow-credentials",
    "cors-expose-headers",
    "cors-max-age",
    "affinity",
    "session-cookie-name",
    "session-cookie-path",
    "session-cookie-domain",
    "session-cookie-max-age",
    "session-cookie-expires",
    "session-cookie-samesite",
    "session-cookie-secure",
];

/// The annotations of an Ingress, and what is wrong with them.
pub(super) struct Reader<'r> {
    ingress: &'r Ingress,
    problems: &'r mut Vec<Problem>,
}

impl Reader<'_> {
    /// None if it is absent or invalid.
    pub(super) fn get<T, E: ToString>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        let parsed = parse(value(self.ingress, name).filter(|text| !text.is_empty())?);
        parsed.map_err(|why| self.problems.push(invalid(name, format!("ignored: {}", why.to_string())))).ok()
    }

    pub(super) fn switch(&mut self, name: &str) -> Option<bool> {
        self.get(name, |text| text.to_ascii_lowercase().parse::<bool>())
    }

    pub(super) fn header(&mut self, name: &str) -> Option<HeaderValue> {
        self.get(name, HeaderValue::from_str)
    }

    fn redirect(&mut self, name: &str, usual: StatusCode) -> Option<(StatusCode, Template)> {
        let code =
            |text: &str| text.parse().ok().filter(StatusCode::is_redirection).ok_or("expected a 3xx status");
        let url = self.get(name, Template::parse)?;
        Some((self.get(&format!("{name}-code"), code).unwrap_or(usual), url))
    }
}

impl Tuning {
    /// None for an Ingress without any such annotation.
    pub(crate) fn read(ingress: &Ingress, problems: &mut Vec<Problem>) -> Option<Self> {
        let mut names = ingress.metadata.annotations.as_ref()?.keys().map(|key| key.to_ascii_lowercase());
        names.find(|key| key.strip_prefix(NGINX).is_some_and(|name| ANNOTATIONS.contains(&name)))?;
        let mut reader = Reader { ingress, problems };
        let temporal = reader.redirect("temporal-redirect", StatusCode::FOUND);
        let host = |text: &str| text.parse::<http::uri::Authority>().map(|host| host.to_string());
        Some(Self {
            use_regex: reader.switch("use-regex").unwrap_or_default(),
            rewrite: reader.get("rewrite-target", Template::parse),
            forwarded_prefix: reader.header("x-forwarded-prefix"),
            app_root: reader.get("app-root", app_root),
            redirect: temporal.or(reader.redirect("permanent-redirect", StatusCode::MOVED_PERMANENTLY)),
            upstream_host: reader.get("upstream-vhost", host),
            body_bytes: reader.get("proxy-body-size", size).filter(|bytes| *bytes > 0),
            connect_timeout: reader.get("proxy-connect-timeout", seconds),
            response_timeout: reader
                .get("proxy-read-timeout", seconds)
                .max(reader.get("proxy-send-timeout", seconds)),
            protocol: reader.get("backend-protocol", protocol),
            cors: Cors::read(&mut reader),
            affinity: Affinity::read(&mut reader),
        })
    }
}

fn app_root(text: &str) -> Result<String, &'static str> {
    (text.starts_with('/') && text != "/").then(|| text.to_owned()).ok_or("expected a path below /")
}

fn size(text: &str) -> Result<u64, &'static str> {
    let text = text.to_ascii_lowercase();
    let mut units = [("k", 1 << 10), ("m", 1 << 20), ("g", 1 << 30), ("", 1)].into_iter();
    let bytes =
        units.find_map(|(suffix, unit)| text.strip_suffix(suffix)?.parse::<u64>().ok()?.checked_mul(unit));
    bytes.ok_or("expected a size such as 512k, 8m or 1g")
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let number = text.strip_suffix('s').unwrap_or(text).parse::<u32>().ok().filter(|number| *number > 0);
    number.map(|number| Duration::from_secs(number.into())).ok_or("expected a number of seconds")
}

fn protocol(text: &str) -> Result<Protocol, &'static str> {
    let (is_http2, is_tls) = match text.to_ascii_uppercase().as_str() {
        "HTTP" => (false, false),
        "HTTPS" => (false, true),
        "GRPC" => (true, false),
        "GRPCS" => (true, true),
        _ => return Err("expected HTTP, HTTPS, GRPC or GRPCS"),
    };
    Ok(Protocol { is_http2, is_tls })
}
