//! A slow link that can be cut, with a TCP load balancer at its far end.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

#[derive(Clone, Copy, PartialEq)]
pub enum State {
    Up,
    /// Nothing arrives, and the connection stays open.
    Cut,
}

pub struct Cable {
    pub address: SocketAddr,
    state: watch::Sender<State>,
    directions: Arc<[Direction; 2]>,
    connections: Arc<AtomicUsize>,
}

const PACKET_BYTES: usize = 1_400;

/// All connections share its bandwidth and its queue.
struct Direction {
    delay: Duration,
    bits_per_second: AtomicU32,
    busy_until: Mutex<Instant>,
}

impl Direction {
    /// Queues a packet, and returns when it arrives.
    fn transmit(&self, bytes: usize) -> Instant {
        let duration =
            Duration::from_secs(bytes as u64 * 8) / self.bits_per_second.load(Ordering::Relaxed);
        let mut busy_until = self.busy_until.lock().unwrap();
        *busy_until = Instant::now().max(*busy_until) + duration;
        *busy_until + self.delay
    }
}

impl Cable {
    /// Connections go to the targets in turn. `delay` applies in each direction.
    pub fn start(targets: Vec<SocketAddr>, delay: Duration) -> Self {
        let (runtime, (state, seen)) = (crate::harness::tls::runtime(), watch::channel(State::Up));
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let (address, mut ended) = (listener.local_addr().unwrap(), seen.clone());
        let directions = Arc::new([(); 2].map(|()| Direction {
            delay,
            bits_per_second: AtomicU32::new(u32::MAX),
            busy_until: Mutex::new(Instant::now()),
        }));
        let connections = Arc::<AtomicUsize>::default();
        let cable = Self {
            address,
            state,
            directions: Arc::clone(&directions),
            connections: Arc::clone(&connections),
        };
        runtime.spawn(async move {
            for target in targets.into_iter().cycle() {
                let (near, _) = listener.accept().await.unwrap();
                connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(connect(near, target, Arc::clone(&directions), seen.clone()));
            }
        });
        std::thread::spawn(move || drop(runtime.block_on(ended.wait_for(|_| false))));
        cable
    }

    pub fn set_bits_per_second(&self, rate: u32) {
        for direction in self.directions.iter() {
            direction.bits_per_second.store(rate, Ordering::Relaxed);
        }
    }

    /// How many connections were opened so far.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Connections that have lost data end when the link is up again.
    pub fn set(&self, state: State) {
        self.state.send_replace(state);
    }
}

async fn connect(
    mut near: TcpStream,
    target: SocketAddr,
    directions: Arc<[Direction; 2]>,
    state: watch::Receiver<State>,
) {
    let Ok(mut far) = TcpStream::connect(target).await else {
        return;
    };
    near.set_nodelay(true).and(far.set_nodelay(true)).ok();
    let ((from_near, to_near), (from_far, to_far), mut watched) =
        (near.split(), far.split(), state.clone());
    let repaired = async {
        drop(watched.wait_for(|it| *it != State::Up).await);
        drop(watched.wait_for(|it| *it == State::Up).await);
    };
    tokio::select! {
        () = carry(from_near, to_far, &directions[0], || *state.borrow() == State::Up) => {}
        () = carry(from_far, to_near, &directions[1], || *state.borrow() == State::Up) => {}
        () = repaired => {}
    }
}

async fn carry(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    direction: &Direction,
    passes: impl Fn() -> bool,
) {
    let (queue, mut queued) = mpsc::channel(1_024);
    let read = async move {
        let mut buffer = vec![0; PACKET_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            queue
                .send((direction.transmit(length), buffer[..length].to_vec()))
                .await
                .ok();
        }
    };
    let write = async {
        while let Some((due, bytes)) = queued.recv().await {
            sleep_until(due).await;
            if passes() {
                to.write_all(&bytes).await.ok();
            }
        }
    };
    tokio::join!(read, write);
}
