//! The host's DNS configuration, as read from `resolv.conf`.

use std::net::SocketAddr;

const DNS_PORT: u16 = 53;

/// The host's nameservers and search domains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Upstreams {
    /// The nameservers, in order.
    pub servers: Vec<SocketAddr>,
    /// The search domains.
    pub search_domains: Vec<String>,
}

impl Upstreams {
    /// Parses a `resolv.conf`. Invalid lines are skipped, as in the C library.
    #[must_use]
    pub fn from_resolv_conf(text: &str) -> Self {
        let mut upstreams = Self::default();
        for mut words in text.trim_start_matches('\u{feff}').lines().map(str::split_whitespace) {
            match words.next() {
                Some("nameserver") => {
                    if let Some(word) = words.next()
                        && let Ok(address) = word.parse()
                    {
                        upstreams.servers.push(SocketAddr::new(address, DNS_PORT));
                    }
                }
                // The last of these lines wins.
                Some("search" | "domain") => {
                    upstreams.search_domains = words.filter(|name| *name != ".").map(Into::into).collect();
                }
                _ => {}
            }
        }
        upstreams
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolv_conf_parser_handles_comments_and_crlf() {
        let text = "# nameserver 192.0.2.9\r\nnameserver 192.0.2.1 # office\r\nnameserver x\nsearch a\nsearch b . c\r\n";
        let upstreams = Upstreams::from_resolv_conf(text);
        assert_eq!(
            format!("{:?} {:?}", upstreams.servers, upstreams.search_domains),
            r#"[192.0.2.1:53] ["b", "c"]"#
        );
    }

    #[test]
    fn resolv_conf_parser_skips_byte_order_mark() {
        let upstreams = Upstreams::from_resolv_conf("\u{feff}nameserver 192.0.2.1\n");
        assert_eq!(upstreams.servers, [SocketAddr::from(([192, 0, 2, 1], DNS_PORT))]);
    }
}
