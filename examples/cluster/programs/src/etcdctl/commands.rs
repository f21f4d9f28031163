//! What each command asks, and how it prints the answer.

use std::io::{ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_cluster_compose::Failure;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::call::Server;
use super::flags::{Command, Endpoint, Flags, Format, Get, Keys, Member, Snapshot};
use super::maintenance;
use super::table::{size, table};

pub(super) async fn run(flags: &Flags) -> Result<(), Failure> {
    match &flags.command {
        Command::Get(get) => print_range(flags, get, &ask(flags, "kv/range", range(get)).await?),
        Command::Put { key, value } => {
            let answer = ask(flags, "kv/put", json!({"key": encode(key), "value": encode(value)})).await?;
            println!("{}", if flags.write_out == Format::Json { answer.to_string() } else { "OK".into() });
            Ok(())
        }
        Command::Del(keys) => {
            if keys.key.is_empty() && !keys.prefix && keys.range_end.is_none() {
                return Err("key is not provided".into());
            }
            let answer = ask(flags, "kv/deleterange", key_range(keys)).await?;
            print(flags, &["DELETED"], &[vec![number(&answer["deleted"]).to_string()]], &answer)
        }
        Command::Compaction { revision, physical } => {
            ask(flags, "kv/compaction", json!({"revision": revision.to_string(), "physical": physical}))
                .await?;
            println!("compacted revision {revision}");
            Ok(())
        }
        Command::Defrag { cluster } => maintenance::defragment(flags, *cluster).await,
        Command::Alarm { command } => maintenance::alarm(flags, command).await,
        Command::Member { command: Member::List } => {
            let answer = ask(flags, "cluster/member/list", json!({})).await?;
            let headings = ["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"];
            let rows: Vec<_> = answer["members"].as_array().into_iter().flatten().map(member).collect();
            print(flags, &headings, &rows, &answer)
        }
        Command::Member { command: Member::Remove { id } } => {
            let answer = ask(flags, "cluster/member/remove", json!({"ID": id.to_string()})).await?;
            println!("Member {id:16x} removed from cluster {:16x}", number(&answer["header"]["cluster_id"]));
            Ok(())
        }
        Command::Endpoint { command: Endpoint::Health } => health(flags).await,
        Command::Endpoint { command: Endpoint::Status } => status(flags).await,
        Command::Snapshot { command: Snapshot::Save { file } } => save(flags, file).await,
        Command::Version => {
            println!("etcdctl version: {}\nAPI version: 3.5", kube_store::EtcdServer::RELEASE);
            Ok(())
        }
    }
}

fn patience(flags: &Flags) -> Duration {
    flags.command_timeout.unsigned_abs()
}

/// The answer of the first member that gives one.
pub(super) async fn ask(flags: &Flags, method: &str, request: Value) -> Result<Value, Failure> {
    let mut failure: Failure = "no endpoint".into();
    for server in flags.servers()? {
        match one(flags, &server, method, &request).await {
            Ok(answer) => return Ok(answer),
            Err(error) => failure = format!("{}: {error}", server.url).into(),
        }
    }
    Err(failure)
}

pub(super) async fn one(
    flags: &Flags,
    server: &Server,
    method: &str,
    request: &Value,
) -> Result<Value, Failure> {
    let answer = timeout(patience(flags), server.call(method, request)).await;
    answer.map_err(|_| "context deadline exceeded")?
}

fn encode(text: &str) -> String {
    STANDARD.encode(text)
}

/// The first key behind all that begin with this one; a zero byte stands for none.
fn behind(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

fn key_range(keys: &Keys) -> Value {
    let mut request = json!({"key": encode(if keys.key.is_empty() { "\0" } else { &keys.key })});
    let end = match (&keys.range_end, keys.prefix) {
        (Some(end), _) => Some(end.clone().into_bytes()),
        (None, true) => Some(behind(keys.key.as_bytes())),
        (None, false) => None,
    };
    if let Some(end) = end {
        request["range_end"] = STANDARD.encode(end).into();
    }
    request
}

fn range(get: &Get) -> Value {
    let mut request = key_range(&get.keys);
    (request["keys_only"], request["limit"]) = (get.keys_only.into(), get.limit.to_string().into());
    request
}

fn print_range(flags: &Flags, get: &Get, answer: &Value) -> Result<(), Failure> {
    if flags.write_out == Format::Json {
        println!("{answer}");
        return Ok(());
    }
    let mut out = std::io::stdout().lock();
    for kv in answer["kvs"].as_array().into_iter().flatten() {
        // What is stored need not be text.
        for field in ["key", "value"].into_iter().skip(usize::from(get.print_value_only)) {
            let bytes = STANDARD.decode(kv[field].as_str().unwrap_or_default())?;
            match out.write_all(&bytes).and_then(|()| out.write_all(b"\n")) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
                written => written?,
            }
        }
    }
    Ok(())
}

pub(super) fn print(
    flags: &Flags,
    headings: &[&str],
    rows: &[Vec<String>],
    answer: &Value,
) -> Result<(), Failure> {
    match flags.write_out {
        Format::Json => println!("{answer}"),
        Format::Table => print!("{}", table(headings, rows)),
        Format::Simple => rows.iter().for_each(|row| println!("{}", row.join(", "))),
    }
    Ok(())
}

/// Numbers of 64 bits come as text; those that are 0 do not come.
pub fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).or_else(|| value.as_u64()).unwrap_or_default()
}

fn member(member: &Value) -> Vec<String> {
    let list = |field: &str| {
        let items = member[field].as_array().into_iter().flatten().filter_map(Value::as_str);
        items.collect::<Vec<_>>().join(",")
    };
    let name = member["name"].as_str().unwrap_or_default();
    let state = if name.is_empty() { "unstarted" } else { "started" };
    let learner = member["isLearner"].as_bool().unwrap_or_default().to_string();
    let id = format!("{:x}", number(&member["ID"]));
    vec![id, state.to_owned(), name.to_owned(), list("peerURLs"), list("clientURLs"), learner]
}

async fn health(flags: &Flags) -> Result<(), Failure> {
    let (mut rows, mut all) = (Vec::new(), Vec::new());
    for server in flags.servers()? {
        let began = Instant::now();
        // As etcdctl: a read that needs the consent of the members.
        let answer = one(flags, &server, "kv/range", &json!({"key": encode("health")})).await;
        let (took, url) = (format!("{:?}", began.elapsed()), server.url);
        let error = answer.err().map(|error| error.to_string()).unwrap_or_default();
        all.push(json!({"endpoint": url, "health": error.is_empty(), "took": took, "error": error}));
        rows.push(vec![url, error.is_empty().to_string(), took, error]);
    }
    match flags.write_out {
        Format::Simple => rows.iter().for_each(|row| match row.as_slice() {
            [url, _, took, error] if error.is_empty() => {
                println!("{url} is healthy: successfully committed proposal: took = {took}");
            }
            [url, .., error] => eprintln!("{url} is unhealthy: failed to commit proposal: {error}"),
            _ => {}
        }),
        _ => print(flags, &["ENDPOINT", "HEALTH", "TOOK", "ERROR"], &rows, &all.into())?,
    }
    let is_well = rows.iter().all(|row| row.last().is_some_and(String::is_empty));
    if is_well { Ok(()) } else { Err("unhealthy cluster".into()) }
}

const STATUS: [&str; 10] = [
    "ENDPOINT",
    "ID",
    "VERSION",
    "DB SIZE",
    "IS LEADER",
    "IS LEARNER",
    "RAFT TERM",
    "RAFT INDEX",
    "RAFT APPLIED INDEX",
    "ERRORS",
];

async fn status(flags: &Flags) -> Result<(), Failure> {
    let (mut rows, mut all, mut failed) = (Vec::new(), Vec::new(), false);
    for server in flags.servers()? {
        match one(flags, &server, "maintenance/status", &json!({})).await {
            Ok(answer) => {
                rows.push(status_row(&server.url, &answer));
                all.push(json!({"Endpoint": server.url, "Status": answer}));
            }
            Err(error) => {
                failed = true;
                eprintln!("Failed to get the status of endpoint {} ({error})", server.url);
            }
        }
    }
    print(flags, &STATUS, &rows, &all.into())?;
    if failed { Err("some endpoints are unreachable".into()) } else { Ok(()) }
}

fn status_row(url: &str, answer: &Value) -> Vec<String> {
    let id = number(&answer["header"]["member_id"]);
    let errors = answer["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
    vec![
        url.to_owned(),
        format!("{id:x}"),
        answer["version"].as_str().unwrap_or_default().to_owned(),
        size(number(&answer["dbSize"])),
        (number(&answer["leader"]) == id).to_string(),
        answer["isLearner"].as_bool().unwrap_or_default().to_string(),
        number(&answer["raftTerm"]).to_string(),
        number(&answer["raftIndex"]).to_string(),
        number(&answer["raftAppliedIndex"]).to_string(),
        errors.collect::<Vec<_>>().join(", "),
    ]
}

/// Writes a snapshot, which takes its name when it is whole.
async fn save(flags: &Flags, file: &Path) -> Result<(), Failure> {
    let servers = flags.servers()?;
    let [server] = servers.as_slice() else {
        return Err("snapshot must be requested to one selected node".into());
    };
    let mut part = file.as_os_str().to_owned();
    part.push(".part");
    server.snapshot(tokio::fs::File::create(&part).await?, patience(flags)).await?;
    tokio::fs::rename(&part, file).await?;
    println!("Snapshot saved at {}", file.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_next_one() {
        for (prefix, end) in [(&b"/a"[..], &b"/b"[..]), (b"a\xff", b"b"), (b"\xff", b"\0"), (b"", b"\0")] {
            assert_eq!(behind(prefix), end);
        }
    }

    #[test]
    fn members_and_statuses_are_rows() {
        let told =
            json!({"ID": "255", "name": "n", "peerURLs": [], "clientURLs": ["https://a:1", "https://b:1"]});
        assert_eq!(member(&told).join(", "), "ff, started, n, , https://a:1,https://b:1, false");
        let told = json!({"header": {"member_id": "1"}, "version": "3.5.21", "dbSize": "20480", "leader": "1",
            "raftIndex": "7", "raftTerm": "2", "raftAppliedIndex": "7"});
        assert_eq!(status_row("x", &told).join(", "), "x, 1, 3.5.21, 20 kB, true, false, 2, 7, 7, ");
    }
}
