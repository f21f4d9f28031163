//! Parses the ingress-nginx annotations other than access control.

use std::num::{NonZeroU64, NonZeroUsize, ParseIntError};
use std::time::Duration;

use http::StatusCode;
use k8s_openapi::api::networking::v1::Ingress;

use super::{BackendProtocol, CookieAffinity, CorsPolicy, NginxOptions, ProxyRedirect, Redirect};
use crate::annotations::reader::{AnnotationReader, NGINX_PREFIX, ValueError};
use crate::backends::retry::RetryPolicy;
use crate::forwarding::upstream::BandwidthLimit;
use crate::resources::events::WarningEvent;

/// The names of the supported annotations, without the ingress-nginx prefix.
pub(crate) const ANNOTATIONS: &[&str] = &[
    "use-regex",
    "rewrite-target",
    "x-forwarded-prefix",
    "app-root",
    "permanent-redirect",
    "permanent-redirect-code",
    "temporal-redirect",
    "temporal-redirect-code",
    "upstream-vhost",
    "upstream-hash-by",
    "default-backend",
    "proxy-body-size",
    "proxy-connect-timeout",
    "proxy-read-timeout",
    "proxy-send-timeout",
    "proxy-next-upstream",
    "proxy-next-upstream-tries",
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
    "affinity-canary-behavior",
    "canary",
    "canary-by-header",
    "canary-by-header-value",
    "canary-by-header-pattern",
    "canary-by-cookie",
    "canary-weight",
    "canary-weight-total",
    "server-alias",
    "from-to-www-redirect",
    "proxy-redirect-from",
    "proxy-redirect-to",
    "limit-rps",
    "limit-rpm",
    "limit-connections",
    "limit-burst-multiplier",
    "limit-allowlist",
    "limit-whitelist",
    "limit-rate",
    "limit-rate-after",
];

impl NginxOptions {
    /// Parses an Ingress's options. Returns `None` if it has none of the supported annotations.
    pub(crate) fn from_annotations(ingress: &Ingress, problems: &mut Vec<WarningEvent>) -> Option<Self> {
        let annotations = ingress.metadata.annotations.as_ref()?;
        if !annotations.keys().any(|key| is_option(key)) {
            return None;
        }

        let mut reader = AnnotationReader::new(ingress, problems);
        let temporal = read_redirect(&mut reader, "temporal-redirect", StatusCode::FOUND);
        Some(Self {
            use_regex: reader.get_bool("use-regex").unwrap_or_default(),
            rewrite: reader.get_template("rewrite-target", |_| Ok(())),
            forwarded_prefix: reader.get_template("x-forwarded-prefix", |_| Ok(())),
            app_root: reader.get_template("app-root", check_app_root),
            redirect: temporal.or(read_redirect(
                &mut reader,
                "permanent-redirect",
                StatusCode::MOVED_PERMANENTLY,
            )),
            proxy_redirect: ProxyRedirect::from_annotations(&mut reader),
            upstream_host: reader.get_template("upstream-vhost", check_host),
            hash_key: reader.get_template("upstream-hash-by", |_| Ok(())),
            default_backend: reader.get("default-backend", parse_service_name),
            body_bytes: reader.get("proxy-body-size", parse_size).filter(|bytes| *bytes > 0),
            bandwidth: read_bandwidth(&mut reader),
            connect_timeout: reader.get("proxy-connect-timeout", parse_seconds),
            response_timeout: reader
                .get("proxy-read-timeout", parse_seconds)
                .max(reader.get("proxy-send-timeout", parse_seconds)),
            retries: read_retries(&mut reader),
            protocol: reader.get("backend-protocol", parse_protocol),
            cors: CorsPolicy::from_annotations(&mut reader),
            affinity: CookieAffinity::from_annotations(&mut reader),
        })
    }
}

fn is_option(key: &str) -> bool {
    key.to_ascii_lowercase().strip_prefix(NGINX_PREFIX).is_some_and(|name| ANNOTATIONS.contains(&name))
}

fn read_retries(reader: &mut AnnotationReader<'_>) -> RetryPolicy {
    let name = "proxy-next-upstream";
    let text = reader.get_text(name).unwrap_or_default();
    let (conditions, unsupported): (Vec<_>, Vec<_>) =
        text.split_whitespace().partition(|word| matches!(*word, "error" | "timeout" | "off"));
    if !unsupported.is_empty() {
        let message = format!("ignored {}: expected error, timeout or off", unsupported.join(" "));
        reader.report(name, message);
    }

    // nginx's default is `error timeout`, and `off` overrides the conditions beside it.
    let is_default = conditions.is_empty();
    let is_off = conditions.contains(&"off");
    RetryPolicy {
        on_error: is_default || (!is_off && conditions.contains(&"error")),
        on_timeout: is_default || (!is_off && conditions.contains(&"timeout")),
        tries: reader.get("proxy-next-upstream-tries", str::parse).and_then(NonZeroUsize::new),
    }
}

/// nginx limits only buffered responses, and ingress-nginx does not buffer by default.
fn read_bandwidth(reader: &mut AnnotationReader<'_>) -> Option<BandwidthLimit> {
    let bytes_per_second = reader.get("limit-rate", parse_kibibytes).and_then(NonZeroU64::new)?;
    if reader.get_text("proxy-buffering") != Some("on") {
        reader.report("limit-rate", "ignored: it needs proxy-buffering: on");
        return None;
    }

    let initial_bytes = reader.get("limit-rate-after", parse_kibibytes).unwrap_or_default();
    Some(BandwidthLimit { bytes_per_second, initial_bytes })
}

fn read_redirect(
    reader: &mut AnnotationReader<'_>,
    name: &str,
    default_status: StatusCode,
) -> Option<Redirect> {
    let url = reader.get_template(name, |_| Ok(()))?;
    let status = reader.get(&format!("{name}-code"), parse_redirect_status).unwrap_or(default_status);
    Some(Redirect { status, url })
}

fn parse_redirect_status(text: &str) -> Result<StatusCode, ValueError> {
    match text.parse::<StatusCode>() {
        Ok(status) if status.is_redirection() => Ok(status),
        _ => Err(ValueError::Expected("a 3xx status")),
    }
}

fn parse_kibibytes(text: &str) -> Result<u64, ParseIntError> {
    Ok(u64::from(text.parse::<u32>()?) * 1024)
}

fn check_app_root(text: &str) -> Result<(), ValueError> {
    // `/` would redirect to itself.
    if !text.starts_with('/') || text == "/" {
        return Err(ValueError::Expected("a path below /"));
    }
    Ok(())
}

pub(super) fn check_host(text: &str) -> Result<(), ValueError> {
    match text.parse::<http::uri::Authority>() {
        Ok(_) => Ok(()),
        Err(_) => Err(ValueError::Expected("a host name")),
    }
}

fn parse_service_name(text: &str) -> Result<String, ValueError> {
    if text.contains(['/', '.']) {
        return Err(ValueError::ForeignService);
    }
    Ok(text.to_owned())
}

fn parse_size(text: &str) -> Result<u64, ValueError> {
    let text = text.to_ascii_lowercase();
    for (suffix, unit) in [("k", 1 << 10), ("m", 1 << 20), ("g", 1 << 30), ("", 1)] {
        if let Some(number) = text.strip_suffix(suffix)
            && let Ok(number) = number.parse::<u64>()
            && let Some(bytes) = number.checked_mul(unit)
        {
            return Ok(bytes);
        }
    }
    Err(ValueError::Expected("a size such as 512k, 8m or 1g"))
}

fn parse_seconds(text: &str) -> Result<Duration, ValueError> {
    match text.trim_suffix('s').parse::<u32>() {
        Ok(seconds) if seconds > 0 => Ok(Duration::from_secs(seconds.into())),
        _ => Err(ValueError::Expected("a number of seconds")),
    }
}

fn parse_protocol(text: &str) -> Result<BackendProtocol, ValueError> {
    match text.to_ascii_uppercase().as_str() {
        "HTTP" => Ok(BackendProtocol { is_http2: false, is_tls: false }),
        "HTTPS" => Ok(BackendProtocol { is_http2: false, is_tls: true }),
        "GRPC" => Ok(BackendProtocol { is_http2: true, is_tls: false }),
        "GRPCS" => Ok(BackendProtocol { is_http2: true, is_tls: true }),
        _ => Err(ValueError::Expected("HTTP, HTTPS, GRPC or GRPCS")),
    }
}
