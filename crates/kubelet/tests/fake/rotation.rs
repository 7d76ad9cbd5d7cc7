//! A container's log when its runtime opens a new one, and when it does not.

use kubelet::rotation;

use crate::runtime::{Events, Fake};

#[tokio::test]
async fn a_log_is_never_lost() {
    let runtime = Fake::new(Events::Unimplemented);
    let cri = runtime.connect().await;
    let dir = tempfile::tempdir().expect("a folder");
    let log = dir.path().join("0.log");
    let rotate = async || rotation::one(&cri, "a", &log, 5, 3).await;
    let files = || std::fs::read_dir(dir.path()).expect("the folder").count();
    std::fs::write(&log, "long enough").expect("a log");
    // The runtime goes on writing to the file that it has open: that must keep its name.
    assert!(rotate().await.expect_err("the runtime cannot").starts_with("failed to reopen container log"));
    assert_eq!((std::fs::read_to_string(&log).expect("the log"), files()), ("long enough".to_owned(), 1));
    runtime.held.lock().log = Some(log.clone());
    rotate().await.expect("a new log");
    assert_eq!((std::fs::read_to_string(&log).expect("the log"), files()), (String::new(), 2));
    // One that is missing is opened again, whatever its size was.
    std::fs::remove_file(&log).expect("the log goes");
    rotate().await.expect("a new log");
    assert!(log.exists());
}
