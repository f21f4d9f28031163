//! CEL functions on IP addresses, CIDRs and URLs.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::{BuiltinFunction, FunctionCallResult, to_cel_int};
use crate::error::Failure;
use crate::scalars::named_format::NamedFormat;
use crate::scalars::url::Url;
use crate::values::value::Value;

/// Calls a function that parses a string as an IP address, CIDR, URL or format name.
pub(super) fn call_on_string<'d>(function: BuiltinFunction, text: &str) -> FunctionCallResult<'d> {
    Ok(Some(match function {
        BuiltinFunction::Ip => Value::Ip(parse_ip(text)?),
        BuiltinFunction::IsIp => Value::Bool(parse_ip(text).is_ok()),
        BuiltinFunction::IsCanonical => Value::Bool(parse_ip(text)?.to_string() == text),
        BuiltinFunction::Cidr => Value::Cidr(convert_cidr(text)?),
        BuiltinFunction::IsCidr => Value::Bool(parse_cidr(text).is_ok()),
        BuiltinFunction::Url => match Url::parse(text) {
            Ok(url) => Value::Url(Arc::new(url)),
            Err(error) => {
                return Err(Failure::Error(format!(
                    "URL parse error during conversion from string: {error}"
                )));
            }
        },
        BuiltinFunction::IsUrl => Value::Bool(Url::validate_request_uri(text).is_ok()),
        BuiltinFunction::FormatNamed => {
            Value::Optional(NamedFormat::from_name(text).map(|format| Arc::new(Value::Format(format))))
        }
        _ => return Ok(None),
    }))
}

fn ipv4_mapped_error(text: &str) -> Failure {
    Failure::Error(format!("IPv4-mapped IPv6 address {text:?} is not allowed"))
}

fn is_ipv4_mapped(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.to_ipv4_mapped().is_some())
}

fn parse_ip(text: &str) -> Result<IpAddr, Failure> {
    if let Some((plain, zone)) = text.split_once('%')
        && !zone.is_empty()
        && matches!(plain.parse(), Ok(IpAddr::V6(_)))
    {
        return Err(Failure::Error(format!("IP address {text:?} with zone value is not allowed")));
    }
    match text.parse() {
        Ok(address) if is_ipv4_mapped(address) => Err(ipv4_mapped_error(text)),
        Ok(address) => Ok(address),
        Err(_) => Err(Failure::Error(format!(
            "IP Address {text:?} parse error during conversion from string: ParseAddr({text:?}): unable to parse IP"
        ))),
    }
}

fn cidr_error(reason: impl std::fmt::Display) -> Failure {
    Failure::Error(format!("network address parse error during conversion from string: {reason}"))
}

/// Converts a string to a CIDR. Upstream's error has its prefix twice: once from parsing and once from converting.
fn convert_cidr(text: &str) -> Result<IpNet, Failure> {
    parse_cidr(text).map_err(cidr_error)
}

/// Parses a CIDR. The address may have host bits set.
fn parse_cidr(text: &str) -> Result<IpNet, Failure> {
    let failed = |reason: &str| cidr_error(format_args!("netip.ParsePrefix({text:?}): {reason}"));
    let (address, bits) = text.rsplit_once('/').ok_or_else(|| failed("no '/'"))?;
    if address.contains('%') {
        return Err(failed("IPv6 zones cannot be present in a prefix"));
    }
    let address: IpAddr =
        address.parse().map_err(|_| failed(&format!("ParseAddr({address:?}): unable to parse IP")))?;

    // Go accepts neither a sign nor leading zeros.
    let is_canonical =
        bits.bytes().all(|byte| byte.is_ascii_digit()) && (bits == "0" || !bits.starts_with('0'));
    let length: u16 = match bits.parse() {
        Ok(length) if is_canonical => length,
        _ => return Err(failed(&format!("bad bits after slash: {bits:?}"))),
    };

    let range = u8::try_from(length).ok().and_then(|length| IpNet::new(address, length).ok());
    let range = range.ok_or_else(|| failed("prefix length out of range"))?;
    if is_ipv4_mapped(address) { Err(ipv4_mapped_error(text)) } else { Ok(range) }
}

fn is_link_local_multicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => matches!(address.octets(), [224, 0, 0, _]),
        // A multicast address with any flags, and the scope 2.
        IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
    }
}

pub(super) fn call_on_ip<'d>(function: BuiltinFunction, address: IpAddr) -> Option<Value<'d>> {
    let link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
    let special = address.is_unspecified() || address.is_loopback() || address.is_multicast();
    Some(match function {
        BuiltinFunction::Family => Value::Int(if address.is_ipv4() { 4 } else { 6 }),
        BuiltinFunction::IsUnspecified => Value::Bool(address.is_unspecified()),
        BuiltinFunction::IsLoopback => Value::Bool(address.is_loopback()),
        BuiltinFunction::IsLinkLocalMulticast => Value::Bool(is_link_local_multicast(address)),
        BuiltinFunction::IsLinkLocalUnicast => Value::Bool(link_local),
        BuiltinFunction::IsGlobalUnicast => Value::Bool(!special && !link_local && !broadcast),
        BuiltinFunction::Size | BuiltinFunction::SizeOf => Value::Int(if address.is_ipv4() { 4 } else { 16 }),
        _ => return None,
    })
}

pub(super) fn call_on_cidr<'d>(
    function: BuiltinFunction,
    cidr: IpNet,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    Ok(Some(match (function, rest) {
        (BuiltinFunction::ContainsIp, [Value::Ip(inner)]) => Value::Bool(cidr.contains(inner)),
        (BuiltinFunction::ContainsIp, [Value::Text(inner)]) => Value::Bool(cidr.contains(&parse_ip(inner)?)),
        (BuiltinFunction::ContainsCidr, [Value::Cidr(inner)]) => Value::Bool(cidr.contains(inner)),
        (BuiltinFunction::ContainsCidr, [Value::Text(inner)]) => {
            Value::Bool(cidr.contains(&convert_cidr(inner)?))
        }
        (BuiltinFunction::AddressOf, []) => Value::Ip(cidr.addr()),
        (BuiltinFunction::Masked, []) => Value::Cidr(cidr.trunc()),
        (BuiltinFunction::PrefixLength, []) => Value::Int(i64::from(cidr.prefix_len())),
        (BuiltinFunction::Size | BuiltinFunction::SizeOf, []) => {
            Value::Int(to_cel_int(usize::from(cidr.prefix_len()).div_ceil(8)))
        }
        _ => return Ok(None),
    }))
}

pub(super) fn call_on_url<'d>(function: BuiltinFunction, url: &Url) -> Option<Value<'d>> {
    Some(match function {
        BuiltinFunction::GetScheme => Value::text(url.scheme.as_str()),
        BuiltinFunction::GetHost => Value::text(url.host.as_str()),
        BuiltinFunction::GetHostname => Value::text(url.hostname()),
        BuiltinFunction::GetPort => Value::text(url.port()),
        BuiltinFunction::GetEscapedPath => Value::text(url.path.as_str()),
        BuiltinFunction::GetQuery => {
            let mut entries = Vec::new();
            for (key, values) in url.query() {
                entries.push((Value::text(key), Value::list(values.into_iter().map(Value::text).collect())));
            }
            Value::Map(Arc::new(entries))
        }
        _ => return None,
    })
}
