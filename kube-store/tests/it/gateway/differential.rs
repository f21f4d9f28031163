//! Sends the same JSON gateway requests to Debian's etcd and to this crate's server, and requires
//! byte-identical responses.

use super::{enable_auth, log_in, post, post_lines, serve_empty};
use crate::real_etcd::RealEtcdProcess;

/// The requests to compare, in order, since later ones depend on earlier ones. Excludes responses that vary
/// by release or at random: alarm headers, generated lease IDs and hashes.
const REQUESTS: &[(&str, &str)] = &[
    ("kv/put", r#"{"key":"YQ==","value":"MQ=="}"#),
    ("kv/put", r#"{"key":"YQ==","value":"Mg==","prev_kv":true}"#),
    ("kv/put", r#"{"key":"YQ==","value":"Mw==","prevKv":true,"ignore_lease":false,"other":{}}"#),
    ("kv/put", r#"{"key":"YQ==","ignore_value":true,"value":"Mw=="}"#),
    ("kv/put", r#"{"key":"Yg==","value":null}"#),
    ("kv/put", r#"{"key":"Yy+/","value":"//79PA=="}"#),
    ("kv/range", r#"{"key":"YQ=="}"#),
    ("kv/range", r#"{"key":"YQ==","range_end":"ZA==","limit":"2"}"#),
    ("kv/range", r#"{"key":"YQ==","rangeEnd":"ZA==","sortOrder":"DESCEND","sort_target":"CREATE"}"#),
    ("kv/range", r#"{"key":"YQ==","range_end":"ZA==","sort_order":1,"sort_target":3,"keys_only":true}"#),
    ("kv/range", r#"{"key":"YQ==","range_end":"ZA==","count_only":true}"#),
    ("kv/range", r#"{"key":"YQ==","revision":2,"serializable":true}"#),
    ("kv/range", r#"{"key":"YQ==","revision":"99"}"#),
    ("kv/range", r#"{"key":"eg=="} and more"#),
    (
        "kv/txn",
        r#"{"compare":[{"key":"YQ==","result":"GREATER","target":"VERSION","version":"1"}],
            "success":[{"request_put":{"key":"ZQ==","value":"MQ==","prev_kv":true}},
                {"requestRange":{"key":"YQ=="}},{"request_delete_range":{"key":"Yg==","prev_kv":true}},
                {"request_txn":{"compare":[{"key":"bm8=","target":"CREATE","create_revision":0}],
                    "success":[{"request_range":{"key":"ZQ=="}}]}}]}"#,
    ),
    ("kv/txn", r#"{"compare":[{"key":"YQ==","target":"VALUE","value":"bm8="}],"failure":[]}"#),
    ("kv/txn", r#"{"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}"#),
    ("kv/txn", r#"{"success":[{"Request":{"RequestPut":{"key":"YQ=="}}}]}"#),
    ("kv/txn", "{}"),
    ("kv/deleterange", r#"{"key":"ZQ==","range_end":"Zg==","prev_kv":true}"#),
    ("kv/deleterange", r#"{"key":"ZQ=="}"#),
    ("kv/deleterange", ""),
    ("kv/compaction", r#"{"revision":"3","physical":true}"#),
    ("kv/compaction", r#"{"revision":"3"}"#),
    ("kv/range", r#"{"key":"YQ==","revision":"2"}"#),
    ("lease/grant", r#"{"ID":"77","TTL":1000}"#),
    ("lease/grant", r#"{"ID":77,"TTL":"1000"}"#),
    ("kv/put", r#"{"key":"bA==","lease":77}"#),
    ("kv/put", r#"{"key":"bA==","lease":"78"}"#),
    ("lease/timetolive", r#"{"ID":"77","keys":true}"#),
    ("kv/lease/timetolive", r#"{"ID":"78"}"#),
    ("lease/leases", "{}"),
    ("kv/lease/leases", ""),
    ("lease/keepalive", r#"{"ID":"77"}"#),
    ("lease/keepalive", r#"{"ID":"77"} {"ID":78}{"ID":"#),
    ("lock/lock", r#"{"name":"bG9jaw==","lease":"77"}"#),
    ("lock/unlock", r#"{"key":"bG9jay80ZA=="}"#),
    ("election/leader", r#"{"name":"ZWxlY3Q="}"#),
    ("election/campaign", r#"{"name":"ZWxlY3Q=","value":"MQ==","lease":"77"}"#),
    ("election/leader", r#"{"name":"ZWxlY3Q="}"#),
    ("election/proclaim", r#"{"value":"MQ=="}"#),
    ("election/proclaim", r#"{"leader":{"name":"ZWxlY3Q=","key":"ZWxlY3QvNGQ=","rev":"13"},"value":"Mg=="}"#),
    ("election/resign", "{}"),
    ("lease/revoke", r#"{"ID":"77"}"#),
    ("kv/lease/revoke", r#"{"ID":"77"}"#),
    ("maintenance/defragment", "{}"),
    ("cluster/member/remove", r#"{"ID":"7"}"#),
    ("cluster/member/promote", r#"{"ID":"7"}"#),
    ("cluster/member/update", r#"{"ID":"7","peerURLs":["http://127.0.0.1:1"]}"#),
    ("auth/authenticate", r#"{"name":"a","password":"b"}"#),
    ("auth/enable", "{}"),
    ("auth/disable", ""),
    ("auth/user/add", r#"{"name":"<&>\"\\\u2028\u0001é","password":"pw"}"#),
    ("auth/user/add", r#"{"name":"<&>\"\\\u2028\u0001é","password":"pw"}"#),
    ("auth/user/add", r#"{"name":"ann","options":{"no_password":true}}"#),
    ("auth/user/list", "{}"),
    ("auth/user/changepw", r#"{"name":"bob","password":"x"}"#),
    ("auth/role/add", r#"{"name":"reader"}"#),
    ("auth/role/grant", r#"{"name":"reader","perm":{"key":"YQ==","range_end":"Yg=="}}"#),
    ("auth/role/grant", r#"{"name":"reader","perm":{"permType":"READWRITE","key":"eA=="}}"#),
    ("auth/role/grant", r#"{"name":"reader","perm":{"permType":1,"key":"eQ=="}}"#),
    ("auth/role/get", r#"{"role":"reader"}"#),
    ("auth/role/revoke", r#"{"role":"reader","key":"eA=="}"#),
    ("auth/role/revoke", r#"{"role":"reader","key":"eA=="}"#),
    ("auth/role/list", "{}"),
    ("auth/user/grant", r#"{"user":"ann","role":"reader"}"#),
    ("auth/user/get", r#"{"name":"ann"}"#),
    ("auth/user/revoke", r#"{"name":"ann","role":"reader"}"#),
    ("auth/user/revoke", r#"{"name":"ann","role":"reader"}"#),
    ("auth/role/delete", r#"{"role":"reader"}"#),
    ("auth/user/delete", r#"{"name":"ann"}"#),
    ("auth/user/delete", r#"{"name":"ann"}"#),
];

/// Malformed requests that the gateway itself rejects. Only the status is compared, since the messages differ.
const MALFORMED_REQUESTS: &[(&str, &str)] = &[
    ("kv/range", "7"),
    ("kv/range", "[]"),
    ("kv/range", "x"),
    ("kv/range", r#"{"key":"Zm9"}"#),
    ("kv/range", r#"{"key":{}}"#),
    ("kv/range", r#"{"key":"Zm9v","limit":"x"}"#),
    ("kv/range", r#"{"key":"Zm9v","limit":1.0}"#),
    ("kv/range", r#"{"key":"Zm9v","limit":"9223372036854775808"}"#),
    ("kv/range", r#"{"key":"Zm9v","serializable":"true"}"#),
    ("kv/range", r#"{"key":"Zm9v","sort_order":"1"}"#),
    ("kv/range", r#"{"key":"Zm9v""#),
    ("kv/txn", r#"{"compare":{}}"#),
    ("watch", "x"),
    ("lease/keepalive", r#"{"ID":"x"}"#),
    ("other", "{}"),
];

/// Normalizes a response by blanking the cluster ID, member ID, Raft term and remaining lease TTL.
fn normalize((status, text): (u16, String)) -> (u16, String) {
    // etcd 3.5's gateway uses a different HTTP status for a failed precondition.
    let status = if status == 412 { 400 } else { status };
    if let Ok(object @ serde_json::Value::Object(_)) = serde_json::from_str(&text)
        && object.get("code").is_some()
    {
        // etcd 3.5's gateway also orders the fields of errors differently.
        return (status, object.to_string());
    }
    let names = ["cluster_id", "member_id", "raft_term", "TTL"];
    (status, names.iter().fold(text, |text, name| blank_field(&text, name)))
}

/// Removes the values of the numeric field `name` from JSON text.
fn blank_field(text: &str, name: &str) -> String {
    let begin = format!("\"{name}\":\"");
    let mut parts = text.split(&begin);
    let first = parts.next().unwrap_or_default().to_owned();
    let rest = parts.map(|part| part.trim_start_matches(|letter: char| letter.is_ascii_digit()));
    rest.fold(first, |text, part| text + &begin + part)
}

#[tokio::test(flavor = "multi_thread")]
async fn json_gateway_matches_etcd() {
    let Some(etcd) = RealEtcdProcess::start().await else { return };
    let theirs = etcd.endpoint.trim_start_matches("http://");
    let ours = &serve_empty().await;
    let mut differences = Vec::new();
    let mut compare = |label: &str, actual: (u16, String), expected: (u16, String)| {
        let actual = normalize(actual);
        let expected = normalize(expected);
        if actual != expected {
            differences.push(format!("{label}\nours: {actual:?}\netcd: {expected:?}"));
        }
    };
    for (path, body) in REQUESTS {
        let path = format!("/v3/{path}");
        let actual = post(ours, &path, "", body).await;
        let expected = post(theirs, &path, "", body).await;
        compare(&format!("{path} {body}"), actual, expected);
    }
    for (path, body, count) in [
        ("/v3/watch", r#"{"create_request":{"key":"YQ==","range_end":"Yg==","start_revision":"4"}}"#, 2),
        ("/v3/watch", r#"{"create_request":{"key":"YQ==","startRevision":1}}"#, 2),
        ("/v3/watch", r#"{"create_request":{"watch_id":4}}{"cancel_request":{"watch_id":4}}"#, 2),
    ] {
        let actual = post_lines(ours, path, "", body, count);
        let expected = post_lines(theirs, path, "", body, count);
        let (actual, ours) = actual.await;
        let (expected, theirs) = expected.await;
        // Our watch responses carry the last delivered revision, while etcd's carry the store's current revision.
        let [ours, theirs] = [ours, theirs].map(|lines| blank_field(&lines.concat(), "revision"));
        compare(&format!("{path} {body}"), (actual, ours), (expected, theirs));
    }
    for (path, body) in MALFORMED_REQUESTS {
        let path = format!("/v3/{path}");
        let (actual, _) = post(ours, &path, "", body).await;
        let (expected, _) = post(theirs, &path, "", body).await;
        compare(&format!("{path} {body}"), (actual, String::new()), (expected, String::new()));
    }
    for address in [ours, theirs] {
        enable_auth(address).await;
    }
    let token = log_in(ours).await;
    let their_token = log_in(theirs).await;
    for (path, body) in [
        ("/v3/auth/authenticate", r#"{"name":"root","password":"no"}"#),
        ("/v3/kv/range", r#"{"key":"YQ=="}"#),
        ("/v3/kv/put", r#"{"key":"YQ=="}"#),
        ("/v3/auth/user/list", "{}"),
        ("/v3/auth/user/get", r#"{"name":"root"}"#),
    ] {
        for (our_headers, etcd_headers) in [("", ""), (&*token, &*their_token)] {
            let actual = post(ours, path, our_headers, body).await;
            compare(
                &format!("{path} {body} {our_headers}"),
                actual,
                post(theirs, path, etcd_headers, body).await,
            );
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}
