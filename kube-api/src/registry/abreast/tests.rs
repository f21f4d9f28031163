use std::sync::Arc;

use parking_lot::Mutex;

use super::*;

/// The order in which two writes of two stages go on beside so many others.
async fn order(abreast: &Arc<Abreast>, others: usize) -> String {
    let _others: Vec<_> = (0..others).map(|_| abreast.join()).collect();
    let order = Arc::new(Mutex::new(String::new()));
    let write = |name: char| {
        let (abreast, order) = (Arc::clone(abreast), Arc::clone(&order));
        tokio::spawn(async move {
            let _place = abreast.join();
            order.lock().push(name);
            abreast.wait().await;
            order.lock().push(name);
        })
    };
    futures::future::try_join_all(['a', 'b'].map(write)).await.unwrap();
    order.lock().clone()
}

#[tokio::test]
async fn in_a_crowd_those_of_one_sort_begin_together() {
    let (abreast, order) = (Arc::new(Abreast::new()), Arc::new(Mutex::new(String::new())));
    let _others: Vec<_> = (0..CROWD).map(|_| abreast.join()).collect();
    let write = |sort: char| {
        let (abreast, order) = (Arc::clone(&abreast), Arc::clone(&order));
        tokio::spawn(async move {
            abreast.gather(sort).await;
            order.lock().push(sort);
        })
    };
    futures::future::try_join_all("ababab".chars().map(write)).await.unwrap();
    assert_eq!(*order.lock(), "aaabbb");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_left_lying_holds_up_no_other() {
    let abreast = Abreast::new();
    let _others: Vec<_> = (0..CROWD).map(|_| abreast.join()).collect();
    let mut lying = Box::pin(abreast.gather("pods"));
    assert!(futures::poll!(&mut lying).is_pending());
    tokio::time::timeout(std::time::Duration::from_secs(1), abreast.gather("pods")).await.unwrap();
}

#[tokio::test]
async fn writes_give_way_in_a_crowd_and_not_after_it() {
    let abreast = Arc::new(Abreast::new());
    assert_eq!(order(&abreast, CROWD).await, "abab");
    assert_eq!(order(&abreast, CROWD - 2).await, "aabb");
}

#[test]
fn no_gate_stays_shut_when_the_runtime_has_ended() {
    let abreast =
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async { Abreast::new() });
    let _others: Vec<_> = (0..CROWD).map(|_| abreast.join()).collect();
    assert_eq!([(); 2].map(|()| futures::FutureExt::now_or_never(abreast.gather("pods"))), [Some(()); 2]);
}
