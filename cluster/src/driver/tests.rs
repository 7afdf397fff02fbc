use std::thread;

use super::mesh::tests::{config, parts};
use super::*;
use crate::driver::handle::STALL_TIMEOUT;
use crate::testing::FlakyStore;

/// Timeout of all waits, far longer than any of them takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// The reasons passed to `fatal`, which would end the process.
static ENDED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Blocks the event loop while a test holds it.
static TURN: Mutex<()> = Mutex::new(());

fn mesh(dir: &mut Vec<tempfile::TempDir>) -> (Mesh, crate::driver::ClusterHandle) {
    let mut config = config("node-a", &[1], &[]);
    config.fatal = |why| ENDED.lock().push(why.to_owned());
    let (parts, its_own) = parts(&FlakyStore::default(), 1, config);
    dir.push(its_own);
    Mesh::open(parts).unwrap()
}

/// Runs the mesh on its own thread until it ends or the returned sender is dropped.
fn run_on_a_thread(mesh: Mesh) -> (oneshot::Sender<()>, JoinHandle<bool>) {
    let (leave, left) = oneshot::channel();
    let thread = thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let store_worker = runtime.block_on(take_part(mesh, left));
        runtime.shutdown_background();
        store_worker.map(StoreWorker::stop).is_some()
    });
    (leave, thread)
}

#[test]
fn a_panic_of_the_loop_ends_the_process_and_leaving_does_not() {
    let mut dirs = Vec::new();
    let (mesh_that_leaves, handle) = mesh(&mut dirs);
    let (stop, thread) = run_on_a_thread(mesh_that_leaves);
    handle.leave();
    assert!(!handle.wait_view(PATIENCE, |_| false), "the views end");
    drop(stop);
    assert!(thread.join().unwrap());
    assert_eq!(*ENDED.lock(), Vec::<String>::new());

    let (mesh, handle) = mesh(&mut dirs);
    let (_leave, thread) = run_on_a_thread(mesh);
    assert!(handle.wait_view(PATIENCE, |view| view.node == "node-a"));
    handle.call(|| panic!("on purpose"));
    assert!(!thread.join().unwrap());
    let why = ["the cluster driver panicked".to_owned()];
    assert_eq!(*ENDED.lock(), why);
}

#[test]
fn a_loop_that_hangs_is_seen_from_outside_and_left_behind_at_the_end() {
    let mut dirs = Vec::new();
    let (mesh, handle) = mesh(&mut dirs);
    assert!(!handle.is_stalled(), "it has not begun");
    let (leave, thread) = run_on_a_thread(mesh);
    assert!(handle.wait_view(PATIENCE, |view| view.node == "node-a"));
    assert!(!handle.is_stalled());
    let turn = TURN.lock();
    handle.call(|| drop(TURN.lock()));
    // No view is published meanwhile.
    handle.wait_view(STALL_TIMEOUT + Duration::from_secs(1), |_| false);
    assert!(handle.is_stalled());

    let (ends, ended) = sync_channel(0);
    let (stop, stopped) = oneshot::channel();
    let driver = Driver {
        stop,
        ended: Mutex::new(ended),
        thread: thread::spawn(move || {
            let _ends = ends;
            assert!(thread.join().unwrap(), "it ends well");
        }),
    };
    driver.stop_within(Duration::from_millis(50));
    drop((turn, leave, stopped));
    assert!(handle.wait_view(PATIENCE, |_| !handle.is_stalled()));
}
