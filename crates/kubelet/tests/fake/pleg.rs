//! Changes of pods are seen and the node stays healthy, whatever the runtime's event stream does.

use std::time::Duration;

use container_api::cri::PodSandboxState::{SandboxNotready, SandboxReady};
use kubelet::runtime::pleg::Pleg;
use tokio::sync::mpsc;

use crate::runtime::{Events, Fake};

#[tokio::test(start_paused = true)]
async fn a_quiet_node_stays_healthy_and_a_change_is_seen_whatever_the_event_stream_does() {
    for events in [Events::Unimplemented, Events::WithTheFirst, Events::Never] {
        let runtime = Fake::new(events);
        let pleg = Pleg::new(runtime.connect().await);
        pleg.prime().await.expect("the first list");
        let (send, mut changed) = mpsc::channel(16);
        let running = tokio::spawn(pleg.clone().run(send));
        for minute in 1..=10 {
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert_eq!(pleg.healthy(), Ok(()), "{events:?}, after {minute} quiet minutes");
        }
        assert!(changed.is_empty(), "{events:?}: nothing has changed");
        // No event tells of it: containerd 1.7 gives an event to a listener that has gone.
        runtime.put_sandbox("a", SandboxReady);
        let within = tokio::time::timeout(Duration::from_secs(2), changed.recv()).await;
        assert_eq!(within.expect("seen in time"), Some("a".to_owned()), "{events:?}");
        running.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_tells_sooner_than_a_list() {
    let runtime = Fake::new(Events::WithTheFirst);
    let pleg = Pleg::new(runtime.connect().await);
    let (send, mut changed) = mpsc::channel(16);
    let running = tokio::spawn(pleg.run(send));
    tokio::time::sleep(Duration::from_millis(1500)).await;
    for _ in 0..3 {
        let told = tokio::time::Instant::now();
        assert!(runtime.tell("b"), "the kubelet listens");
        assert_eq!(changed.recv().await.as_deref(), Some("b"));
        assert!(told.elapsed() < Duration::from_millis(100), "{:?}", told.elapsed());
    }
    running.abort();
}

#[tokio::test(start_paused = true)]
async fn a_runtime_without_events_is_not_asked_all_the_time() {
    let runtime = Fake::new(Events::Unimplemented);
    let (send, _changed) = mpsc::channel(16);
    let running = tokio::spawn(Pleg::new(runtime.connect().await).run(send));
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert!((10..=13).contains(&runtime.held.lock().event_calls), "{}", runtime.held.lock().event_calls);
    running.abort();
}

#[tokio::test(start_paused = true)]
async fn a_runtime_that_no_longer_answers_makes_the_node_unhealthy() {
    let runtime = Fake::new(Events::Never);
    runtime.put_sandbox("a", SandboxNotready);
    let pleg = Pleg::new(runtime.connect().await);
    let (send, _changed) = mpsc::channel(16);
    let running = tokio::spawn(pleg.clone().run(send));
    tokio::time::sleep(Duration::from_secs(10)).await;
    runtime.held.lock().silent = true;
    tokio::time::sleep(Duration::from_secs(170)).await;
    assert_eq!(pleg.healthy(), Ok(()));
    tokio::time::sleep(Duration::from_secs(12)).await;
    let cause = pleg.healthy().expect_err("no list for three minutes");
    assert!(cause.starts_with("pleg was last seen active 3m") && cause.ends_with("threshold is 3m0s"), "{cause}");
    running.abort();
}
