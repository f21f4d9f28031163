use super::*;

fn fill(memory: &TenantMemory) -> Vec<Reservation> {
    std::iter::from_fn(|| memory.try_reserve(10).ok()).collect()
}

#[test]
fn tenant_takes_half_of_pool_and_keeps_its_minimum_in_a_full_one() {
    let pool = MemoryPool::new("requests", 1600, Duration::ZERO);
    let held = ["a", "b", "c"].map(|name| fill(&pool.for_tenant(name.into())));
    assert_eq!(held.each_ref().map(Vec::len), [80, 80, 11]);

    drop(held);
    let usage = pool.usage.lock();
    assert_eq!((usage.total, usage.by_tenant.len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn tenant_waits_until_its_bytes_are_sent_or_gets_429() {
    let memory = MemoryPool::new("requests", 100, Duration::from_secs(1)).for_tenant("user a".into());
    let unsent = memory.try_reserve(1000).unwrap().attach_to(Bytes::from("data"));
    assert_eq!(memory.reserve(1).await.unwrap_err().code(), 429);

    let mut waiting = std::pin::pin!(memory.reserve(1));
    assert!(futures::poll!(&mut waiting).is_pending());
    drop(unsent);
    waiting.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_few_requests_of_a_tenant_wait_with_their_seats() {
    let memory = MemoryPool::new("requests", 100, Duration::from_secs(1)).for_tenant("user a".into());
    let _full = memory.try_reserve(1000).unwrap();
    let mut waiting = Vec::from_fn(MAX_WAITING_REQUESTS, |_| Box::pin(memory.reserve(1)));
    for request in &mut waiting {
        assert!(futures::poll!(request).is_pending());
    }

    assert!(futures::poll!(Box::pin(memory.reserve(1))).is_ready());
    assert!(futures::poll!(Box::pin(memory.wait_and_reserve(1))).is_pending());
    drop(waiting);
    assert!(memory.pool.usage.lock().waiting_requests.is_empty());
}
