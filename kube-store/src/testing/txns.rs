//! Conformance checks for transactions.

use std::assert_matches;
use std::sync::Arc;

use tokio::task::JoinSet;

use crate::{
    Compare, CompareOp, CompareTarget, DeleteRequest, Error, InvalidRequest, KeyRange, Op, OpResult,
    Precondition, PutRequest, RangeRequest, Store, StoreExt, Swap, TxnRequest, WatchRequest,
};

pub(super) async fn all_or_nothing_in_one_revision(store: &impl Store) {
    let before = store.put("old", "1").await.unwrap();
    let response = store
        .txn(TxnRequest::of([
            PutRequest::new("a", "1").into(),
            PutRequest::new("b", "2").into(),
            DeleteRequest::key("old").with_prev().into(),
            RangeRequest::default().into(),
        ]))
        .await
        .unwrap();
    assert!(response.succeeded, "a transaction without comparisons succeeds");
    assert_eq!(response.revision, before + 1, "all operations together take one revision");
    let [OpResult::Put(_), OpResult::Put(_), OpResult::Delete(delete), OpResult::Range(range)] =
        &response.results[..]
    else {
        panic!("results follow the operations: {response:?}");
    };
    assert_eq!(
        (delete.deleted, delete.prev.len()),
        (1, 1),
        "a delete with `prev_kv` counts and returns its keys"
    );
    assert_eq!(super::keys(&range.kvs), ["a", "b"], "a range sees what came before it");
    assert!(
        range.kvs.iter().all(|kv| kv.mod_revision == before + 1),
        "all keys of a transaction have its revision"
    );
    let failing =
        TxnRequest::of([PutRequest::new("c", "1").into(), PutRequest::new("d", "1").with_lease(77).into()]);
    let result = store.txn(failing).await;
    assert_matches!(
        result,
        Err(Error::Precondition(Precondition::LeaseNotFound(77))),
        "a put with an unknown lease is `LeaseNotFound`"
    );
    assert_eq!(store.get("c").await.unwrap(), None, "nothing of a failed transaction stays");
    assert_eq!(store.revision().await.unwrap(), before + 1, "a failed transaction takes no revision");
}

pub(super) async fn conditions_choose_the_list(store: &impl Store) {
    store.put("a", "m").await.unwrap();
    let revision = store.put("a", "m").await.unwrap();
    let create = revision - 1;
    let version = 2;
    for (target, stored_is) in [
        (CompareTarget::Value("m".into()), CompareOp::Equal),
        (CompareTarget::Value("l".into()), CompareOp::Greater),
        (CompareTarget::Value("n".into()), CompareOp::Less),
        (CompareTarget::Version(version), CompareOp::Equal),
        (CompareTarget::Version(version + 1), CompareOp::Less),
        (CompareTarget::CreateRevision(create), CompareOp::Equal),
        (CompareTarget::CreateRevision(create - 1), CompareOp::Greater),
        (CompareTarget::ModRevision(revision), CompareOp::Equal),
        (CompareTarget::ModRevision(revision + 1), CompareOp::Less),
        (CompareTarget::Lease(0), CompareOp::Equal),
        (CompareTarget::Lease(1), CompareOp::Less),
    ] {
        for op in [CompareOp::Equal, CompareOp::NotEqual, CompareOp::Greater, CompareOp::Less] {
            let holds = op == stored_is || (op == CompareOp::NotEqual && stored_is != CompareOp::Equal);
            let txn = TxnRequest::default().when(Compare::key("a", target.clone(), op));
            assert_eq!(
                store.txn(txn).await.unwrap().succeeded,
                holds,
                "whether a key with value \"m\" and version 2 is {op:?} to {target:?}"
            );
        }
    }
    for (compare, holds) in [
        (Compare::absent("none"), true),
        (Compare::absent("a"), false),
        (Compare::exists("a"), true),
        (Compare::exists("none"), false),
        (Compare::value_eq("none", ""), false),
        (Compare::mod_revision_eq("a", revision), true),
    ] {
        let txn = TxnRequest::default().when(compare.clone());
        assert_eq!(store.txn(txn).await.unwrap().succeeded, holds, "whether {compare:?} holds");
    }
    let conflict = store.put_if(PutRequest::new("a", "new"), revision - 1).await.unwrap();
    assert_matches!(
        conflict,
        Swap::Conflict(Some(kv)) if kv.mod_revision == revision,
        "a failed comparison runs the failure branch"
    );
    let swapped = store.put_if(PutRequest::new("a", "new"), revision).await.unwrap();
    assert_eq!(swapped, Swap::Done(revision + 1), "transactions that change nothing take no revision");

    let created = store.create_if_absent("b", "1").await.unwrap();
    assert_eq!(created, Swap::Done(revision + 2), "a missing key has the mod revision 0");
    let again = store.create_if_absent("b", "1").await.unwrap();
    assert_matches!(again, Swap::Conflict(Some(_)), "an existing key has a mod revision above 0");
    let missing = store.delete_if("gone", 5).await.unwrap();
    assert_eq!(missing, Swap::Conflict(None), "a missing key has no mod revision but 0");
    let deleted = store.delete_if("b", revision + 2).await.unwrap();
    assert_eq!(deleted, Swap::Done(revision + 3), "a comparison that holds runs the success branch");
}

pub(super) async fn conditions_on_ranges(store: &impl Store) {
    let first = store.put("/r/1", "same").await.unwrap();
    store.put("/r/2", "same").await.unwrap();
    for (prefix, target, op, holds) in [
        ("/r/", CompareTarget::Value("same".into()), CompareOp::Equal, true),
        ("/r/", CompareTarget::ModRevision(first), CompareOp::Equal, false),
        ("/r/", CompareTarget::ModRevision(first - 1), CompareOp::Greater, true),
        ("/none/", CompareTarget::Version(0), CompareOp::Equal, true),
        ("/none/", CompareTarget::Value("".into()), CompareOp::Equal, false),
    ] {
        let compare = Compare { range: KeyRange::Prefix(prefix.into()), target, op };
        let txn = TxnRequest::default().when(compare.clone());
        assert_eq!(store.txn(txn).await.unwrap().succeeded, holds, "whether {compare:?} holds");
    }
}

fn put(key: &'static str) -> Op {
    PutRequest::new(key, "x").into()
}

fn delete(prefix: &'static str) -> Op {
    DeleteRequest::prefix(prefix).into()
}

fn nested(ops: Vec<Op>) -> Op {
    TxnRequest::of(ops).into()
}

pub(super) async fn a_key_is_changed_once(store: &impl Store) {
    let conflicting = [
        vec![put("a"), put("a")],
        vec![put("a"), delete("a")],
        vec![delete("a"), put("ab")],
        vec![put("a"), nested(vec![put("a")])],
        vec![nested(vec![put("a")]), delete("a")],
        vec![put("a"), nested(vec![delete("a")])],
        vec![nested(vec![put("a")]), nested(vec![put("a")])],
    ];
    for ops in conflicting {
        let result = store.txn(TxnRequest::of(ops.clone())).await;
        assert_matches!(
            result,
            Err(Error::Invalid(InvalidRequest::DuplicateKey(_))),
            "{ops:?} is `DuplicateKey`"
        );
        let result = store.txn(TxnRequest { failure: ops.clone(), ..TxnRequest::default() }).await;
        assert_matches!(
            result,
            Err(Error::Invalid(InvalidRequest::DuplicateKey(_))),
            "{ops:?} is `DuplicateKey` in the failure branch too"
        );
    }

    let either = TxnRequest::default().and_then(PutRequest::new("a", "1")).or_else(PutRequest::new("a", "2"));
    let valid =
        vec![nested(vec![]), either.into(), put("b"), delete("c"), delete("c"), nested(vec![delete("c")])];
    let result = store.txn(TxnRequest::of(valid)).await;
    assert_matches!(
        result,
        Ok(response) if response.succeeded,
        "deletes may overlap, and so may the two branches"
    );
    assert_eq!(
        store.get("a").await.unwrap().unwrap().value,
        "1",
        "a nested transaction runs one of its branches"
    );
}

pub(super) async fn empty_keys_are_invalid(store: &impl Store) {
    for (request, error) in [
        ("range", store.get("").await.err()),
        ("put", store.put("", "x").await.err()),
        ("delete", store.delete("").await.err()),
        ("watch", store.watch(WatchRequest::key("")).await.err()),
    ] {
        assert_matches!(
            error,
            Some(Error::Invalid(InvalidRequest::EmptyKey)),
            "a {request} of it is `EmptyKey`"
        );
    }
}

pub(super) async fn keeps_value_or_lease(store: &impl Store) {
    let keep_value = PutRequest { ignore_value: true, ..PutRequest::new("k", "") };
    let result = store.put_with(keep_value.clone()).await;
    assert_matches!(
        result,
        Err(Error::Precondition(Precondition::KeyNotFound)),
        "`ignore_value` on a missing key is `KeyNotFound`"
    );

    store.put("k", "v").await.unwrap();
    store.put_with(keep_value.clone()).await.unwrap();
    let kv = store.get("k").await.unwrap().unwrap();
    assert_eq!(
        (kv.value.as_ref(), kv.version),
        (&b"v"[..], 2),
        "`ignore_value` keeps the value, and raises the version"
    );

    let result = store.put_with(PutRequest { value: "x".into(), ..keep_value }).await;
    assert_matches!(
        result,
        Err(Error::Invalid(InvalidRequest::ValueProvided)),
        "`ignore_value` with a value is `ValueProvided`: call `TxnRequest::validate`"
    );

    let lease = PutRequest { ignore_lease: true, ..PutRequest::new("k", "").with_lease(1) };
    let result = store.put_with(lease).await;
    assert_matches!(
        result,
        Err(Error::Invalid(InvalidRequest::LeaseProvided)),
        "`ignore_lease` with a lease is `LeaseProvided`: call `TxnRequest::validate`"
    );
}

pub(super) async fn compare_and_swap_loses_no_update(store: &Arc<dyn Store>) {
    increment_concurrently(std::slice::from_ref(store)).await;
}

/// Has several tasks increment one counter by compare-and-swap, spread over `handles` on the same data.
pub(super) async fn increment_concurrently(handles: &[Arc<dyn Store>]) {
    const TASKS: usize = 8;
    const ROUNDS: usize = 20;
    let mut tasks = JoinSet::new();
    for store in handles.iter().cycle().take(TASKS) {
        let store = store.clone();
        tasks.spawn(async move {
            for _ in 0..ROUNDS {
                increment(&store).await;
            }
        });
    }
    tasks.join_all().await;

    let kv = handles[0].get("n").await.unwrap().expect("the counter exists");
    assert_eq!(kv.value, (TASKS * ROUNDS).to_string(), "each successful compare-and-swap has added 1");
    assert_eq!(kv.version, (TASKS * ROUNDS) as i64, "each put has raised the version by 1");
}

async fn increment(store: &impl Store) {
    loop {
        let (count, revision) = match store.get("n").await.unwrap() {
            Some(kv) => (String::from_utf8_lossy(&kv.value).parse::<usize>().unwrap(), kv.mod_revision),
            None => (0, 0),
        };
        // Other tasks get a turn even if the store never waits, and so does the suite's deadline.
        tokio::task::yield_now().await;

        let put = PutRequest::new("n", (count + 1).to_string());
        let swap =
            store.put_if(put, revision).await.expect("a concurrent transaction is no cause for an error");
        if let Swap::Done(_) = swap {
            return;
        }
    }
}
