//! Dispatches etcdctl's commands, and implements those for keys, members and snapshots.

use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_cluster_compose::Failure;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::client::EndpointClient;
use super::flags::{
    EndpointCommand, EtcdctlCommand, EtcdctlFlags, GetArgs, KeyRangeArgs, MemberCommand, OutputFormat,
    SnapshotCommand,
};
use super::responses::{DeleteRangeResponse, Member, MembersResponse, RangeResponse};
use super::table::table;
use super::{endpoint, maintenance};
use crate::output::stdio;

pub(super) async fn run(flags: &EtcdctlFlags) -> Result<(), Failure> {
    match &flags.command {
        EtcdctlCommand::Get(args) => get(flags, args).await,
        EtcdctlCommand::Put { key, value } => put(flags, key, value).await,
        EtcdctlCommand::Del(keys) => delete(flags, keys).await,
        EtcdctlCommand::Compaction { revision, physical } => {
            let request = json!({"revision": revision.to_string(), "physical": physical});
            call_any(flags, "kv/compaction", request).await?;
            stdio::print_line(format!("compacted revision {revision}"));
            Ok(())
        }
        EtcdctlCommand::Defrag { cluster } => maintenance::defragment(flags, *cluster).await,
        EtcdctlCommand::Alarm { command } => maintenance::alarm(flags, command).await,
        EtcdctlCommand::Member { command: MemberCommand::List } => list_members(flags).await,
        EtcdctlCommand::Member { command: MemberCommand::Remove { id } } => remove_member(flags, *id).await,
        EtcdctlCommand::Endpoint { command: EndpointCommand::Health } => endpoint::health(flags).await,
        EtcdctlCommand::Endpoint { command: EndpointCommand::Status } => endpoint::status(flags).await,
        EtcdctlCommand::Snapshot { command: SnapshotCommand::Save { file } } => save(flags, file).await,
        EtcdctlCommand::Version => {
            let release = kube_store::EtcdServer::RELEASE;
            stdio::print_line(format!("etcdctl version: {release}\nAPI version: 3.5"));
            Ok(())
        }
    }
}

async fn get(flags: &EtcdctlFlags, args: &GetArgs) -> Result<(), Failure> {
    let mut request = key_range(&args.keys);
    request["keys_only"] = args.keys_only.into();
    request["limit"] = args.limit.to_string().into();
    let response = call_any(flags, "kv/range", request).await?;

    if flags.write_out == OutputFormat::Json {
        stdio::print_line(response);
        return Ok(());
    }
    for pair in RangeResponse::deserialize(response)?.kvs {
        if !args.print_value_only {
            print_bytes(&pair.key)?;
        }
        print_bytes(&pair.value)?;
    }
    Ok(())
}

/// Prints a base64 field as a line. Keys and values may be binary, so they are written as raw bytes.
fn print_bytes(field: &str) -> Result<(), Failure> {
    let mut line = STANDARD.decode(field)?;
    line.push(b'\n');
    stdio::print(line);
    Ok(())
}

async fn put(flags: &EtcdctlFlags, key: &str, value: &str) -> Result<(), Failure> {
    let request = json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)});
    let response = call_any(flags, "kv/put", request).await?;

    match flags.write_out {
        OutputFormat::Json => stdio::print_line(response),
        OutputFormat::Simple | OutputFormat::Table => stdio::print_line("OK"),
    }
    Ok(())
}

async fn delete(flags: &EtcdctlFlags, keys: &KeyRangeArgs) -> Result<(), Failure> {
    if keys.key.is_empty() && !keys.prefix && keys.range_end.is_none() {
        return Err("key is not provided".into());
    }

    let response = call_any(flags, "kv/deleterange", key_range(keys)).await?;
    let deleted = DeleteRangeResponse::deserialize(&response)?.deleted;
    print(flags, &["DELETED"], &[vec![deleted.to_string()]], &response);
    Ok(())
}

/// Returns the `key` and `range_end` fields of a request.
fn key_range(keys: &KeyRangeArgs) -> Value {
    // etcd rejects an empty key, so a range that starts there starts at the smallest valid one.
    let key = if keys.key.is_empty() { "\0" } else { &keys.key };

    let mut request = json!({"key": STANDARD.encode(key)});
    if let Some(end) = &keys.range_end {
        request["range_end"] = STANDARD.encode(end).into();
    } else if keys.prefix {
        request["range_end"] = STANDARD.encode(prefix_range_end(keys.key.as_bytes())).into();
    }
    request
}

/// Returns the exclusive range end for a key prefix. A single zero byte means no upper bound.
fn prefix_range_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

async fn list_members(flags: &EtcdctlFlags) -> Result<(), Failure> {
    let response = call_any(flags, "cluster/member/list", json!({})).await?;

    let headings = ["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"];
    let rows: Vec<_> = MembersResponse::deserialize(&response)?.members.iter().map(member_row).collect();
    print(flags, &headings, &rows, &response);
    Ok(())
}

fn member_row(member: &Member) -> Vec<String> {
    let status = if member.name.is_empty() { "unstarted" } else { "started" };

    vec![
        format!("{:x}", member.id),
        status.to_owned(),
        member.name.clone(),
        member.peer_urls.join(","),
        member.client_urls.join(","),
        member.is_learner.to_string(),
    ]
}

async fn remove_member(flags: &EtcdctlFlags, id: u64) -> Result<(), Failure> {
    let response = call_any(flags, "cluster/member/remove", json!({"ID": id.to_string()})).await?;
    let cluster_id = MembersResponse::deserialize(response)?.header.cluster_id;
    stdio::print_line(format!("Member {id:16x} removed from cluster {cluster_id:16x}"));
    Ok(())
}

/// Saves a snapshot to a `.part` file and renames it when complete.
async fn save(flags: &EtcdctlFlags, file: &Path) -> Result<(), Failure> {
    let servers = flags.servers()?;
    let [server] = servers.as_slice() else {
        return Err("snapshot must be requested to one selected node".into());
    };

    let mut part = file.as_os_str().to_owned();
    part.push(".part");
    server.snapshot(tokio::fs::File::create(&part).await?, command_timeout(flags)).await?;
    tokio::fs::rename(&part, file).await?;

    stdio::print_line(format!("Snapshot saved at {}", file.display()));
    Ok(())
}

fn command_timeout(flags: &EtcdctlFlags) -> Duration {
    flags.command_timeout.unsigned_abs()
}

/// Tries the endpoints in order and returns the first successful response, or else the last error.
pub(super) async fn call_any(flags: &EtcdctlFlags, method: &str, request: Value) -> Result<Value, Failure> {
    let mut failure: Failure = "no endpoint".into();
    for server in flags.servers()? {
        match call_endpoint(flags, &server, method, &request).await {
            Ok(response) => return Ok(response),
            Err(error) => failure = format!("{}: {error}", server.url).into(),
        }
    }
    Err(failure)
}

/// Calls one endpoint, within `--command-timeout`.
pub(super) async fn call_endpoint(
    flags: &EtcdctlFlags,
    server: &EndpointClient,
    method: &str,
    request: &Value,
) -> Result<Value, Failure> {
    let response = timeout(command_timeout(flags), server.call(method, request)).await;
    response.map_err(|_| "context deadline exceeded")?
}

/// Prints the rows, or the whole response if the output format is JSON.
pub(super) fn print(flags: &EtcdctlFlags, headings: &[&str], rows: &[Vec<String>], response: &Value) {
    match flags.write_out {
        OutputFormat::Json => stdio::print_line(response),
        OutputFormat::Table => stdio::print(table(headings, rows)),
        OutputFormat::Simple => {
            for row in rows {
                stdio::print_line(row.join(", "));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_range_end_increments_last_byte() {
        for (prefix, end) in [(&b"/a"[..], &b"/b"[..]), (b"a\xff", b"b"), (b"\xff", b"\0"), (b"", b"\0")] {
            assert_eq!(prefix_range_end(prefix), end);
        }
    }

    #[test]
    fn member_formats_as_row() {
        let response =
            json!({"ID": "255", "name": "n", "peerURLs": [], "clientURLs": ["https://a:1", "https://b:1"]});
        let member = Member::deserialize(response).unwrap();
        assert_eq!(member_row(&member).join(", "), "ff, started, n, , https://a:1,https://b:1, false");
    }
}
