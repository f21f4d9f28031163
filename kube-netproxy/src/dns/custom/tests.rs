use hickory_proto::op::Query;
use hickory_proto::rr::RecordType;

use super::*;

fn name(text: &str) -> Name {
    parse_name(text).unwrap()
}

fn parse(data: &[(&str, &str)]) -> (CustomRules, Vec<String>) {
    let data = data.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect();
    CustomRules::parse(&data, &name("cluster.local"))
}

#[track_caller]
fn valid(data: &[(&str, &str)]) -> CustomRules {
    let (rules, problems) = parse(data);
    assert_eq!(problems, [""; 0]);
    rules
}

#[test]
fn coredns_custom_rewrites_names() {
    for (text, queried, expected) in [
        ("rewrite name a.test b.test", "A.test", "b.test."),
        ("rewrite name a.test b.test", "x.a.test", ""),
        ("rewrite name exact a.test. b.test answer auto # note", "a.test", "b.test."),
        ("rewrite name suffix .a.test .b.test", "x.a.test", "x.b.test."),
        ("rewrite name prefix old new", "old.test", "new.test."),
        ("rewrite name substring a.test b.test", "x.a.test.org", "x.b.test.org."),
        (r"rewrite name regex (.*)-(.*)\.test {2}.{1}.svc", "shop-web.test", "web.shop.svc."),
        (
            "rewrite stop {\r\n name regex (.*)\\.a\\.test {1}.b\r\n answer name (.*)\\.b {1}.a.test\r\n}",
            "x.a.test",
            "x.b.",
        ),
        ("rewrite name a b\nrewrite name b c", "a", "b."),
        ("rewrite continue name a b\nrewrite name b c", "a", "c."),
    ] {
        let rules = valid(&[("a.override", text)]);
        let rewritten = rules.block(&name(queried)).rewrite(&name(queried));
        assert_eq!(rewritten.map(|name| name.to_ascii()).unwrap_or_default(), expected, "{text}");
    }
}

#[test]
fn coredns_custom_hosts_answer_or_fall_through() {
    let block = "hosts /etc/coredns/custom/lan lan.test {\n 192.0.2.1 a.lan.test outside.test\n fallthrough open.lan.test\n}";
    let rules = valid(&[("a.override", block), ("lan", "# comment\nfd00::2 b.lan.test\n")]);
    for (queried, kind, expected) in [
        ("A.lan.test", RecordType::A, "192.0.2.1"),
        ("a.lan.test", RecordType::AAAA, ""),
        ("b.lan.test", RecordType::AAAA, "fd00::2"),
        ("1.2.0.192.in-addr.arpa", RecordType::PTR, "a.lan.test."),
        ("c.lan.test", RecordType::A, "unlisted"),
        ("c.open.lan.test", RecordType::A, "falls through"),
        ("outside.test", RecordType::A, "falls through"),
    ] {
        let found = match rules.default.lookup_hosts(&Query::query(name(queried), kind)) {
            Some(HostsAnswer::Records(records)) => {
                records.iter().map(|record| record.data.to_string()).collect()
            }
            Some(HostsAnswer::Unlisted) => "unlisted".to_owned(),
            None => "falls through".to_owned(),
        };
        assert_eq!(found, expected, "{queried}");
    }
}

#[test]
fn coredns_custom_most_specific_server_block_forwards() {
    let servers = "corp.test:53, dns://other.test {\n errors\n cache 30\n forward . 192.0.2.1 192.0.2.2:54 {\n except no.corp.test\n }\n}\n\
        lab.corp.test\n{ forward . fd00::3 }";
    let rules = valid(&[("a.server", servers)]);
    for (queried, expected) in [
        ("x.other.test", "[192.0.2.1:53, 192.0.2.2:54]"),
        ("x.lab.corp.test", "[[fd00::3]:53]"),
        ("x.no.corp.test", ""),
        ("corp.testing", ""),
    ] {
        let rule = rules.block(&name(queried)).forward_rule(&name(queried));
        assert_eq!(rule.map(|rule| format!("{:?}", rule.servers)).unwrap_or_default(), expected, "{queried}");
    }
}

#[test]
fn coredns_custom_reports_everything_without_effect() {
    for (key, text, expected) in [
        ("a.override", "\nlog", "a.override:2: log is ignored"),
        (
            "a.override",
            "template IN A a.test {\n answer \"{{ .Name }} 60 IN A 192.0.2.1\"\n}",
            "template is ignored",
        ),
        ("a.override", "cache 300", "up to 30 s"),
        ("a.override", "rewrite type ANY HINFO", "expected [continue|stop] name"),
        ("a.override", "rewrite name regex ( b", "unclosed group"),
        ("a.override", "forward . /etc/shadow", "must be IP or IP:port"),
        ("a.override", "hosts /etc/shadow { fallthrough }", "/etc/shadow is not read"),
        ("a.override", "hosts { a.test 192.0.2.1 }", "neither an IP address"),
        ("a.override", "hosts {", "not closed"),
        ("a.server", "}", "unexpected }"),
        ("a.server", "forward . 192.0.2.1", "expected ZONE {"),
        ("a.server", "a.test:5353 { forward . 192.0.2.1 }", "port 53"),
        ("a.server", "cluster.local { forward . 192.0.2.1 }", "the default block serves"),
        ("Corefile", ".:53 { log }", "Corefile is ignored"),
    ] {
        let (rules, problems) = parse(&[(key, text)]);
        assert!(matches!(&problems[..], [only] if only.contains(expected)), "{text}: {problems:?}");
        let query = Query::query(name("a.test"), RecordType::A);
        assert!(!rules.block(&query.name).affects(&query), "{text}");
    }
}

#[test]
fn coredns_custom_closes_zones_whose_restriction_cannot_be_enforced() {
    for (key, text, closed, open) in [
        ("a.override", "forward . tls://192.0.2.1", "a.test", None),
        ("a.override", "forward a.test 192.0.2.1 tls://192.0.2.2", "x.a.test", Some("b.test")),
        ("a.override", "acl a.test {\n block\n}", "a.test", Some("b.test")),
        ("a.override", "acl * {\n block\n}", "b.test", None),
        ("a.server", "a.test {\n acl { block }\n forward . 192.0.2.1\n}", "x.a.test", Some("b.test")),
        ("a.server", "a.test {\n view lan {\n expr true\n }\n}", "a.test", Some("b.test")),
    ] {
        let (rules, problems) = parse(&[(key, text)]);
        let is_closed = |queried| rules.block(&name(queried)).is_closed(&name(queried));

        assert!(
            matches!(&problems[..], [only] if only.contains("cannot be enforced")),
            "{text}: {problems:?}"
        );
        assert!(is_closed(closed), "{text}");
        assert!(!open.is_some_and(is_closed), "{text}");
    }
}
