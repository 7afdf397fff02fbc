//! A slow link that can be cut, with a TCP load balancer at its far end.

use std::net::SocketAddr;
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
}

impl Cable {
    /// Connections go to the targets in turn. `delay` applies in each direction.
    pub fn start(targets: Vec<SocketAddr>, delay: Duration) -> Self {
        let (runtime, (state, seen)) = (super::tls::runtime(), watch::channel(State::Up));
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let (address, mut ended) = (listener.local_addr().unwrap(), seen.clone());
        runtime.spawn(async move {
            for target in targets.into_iter().cycle() {
                tokio::spawn(connect(
                    listener.accept().await.unwrap().0,
                    target,
                    delay,
                    seen.clone(),
                ));
            }
        });
        std::thread::spawn(move || drop(runtime.block_on(ended.wait_for(|_| false))));
        Self { address, state }
    }

    /// Connections that have lost data end when the link is up again.
    pub fn set(&self, state: State) {
        self.state.send_replace(state);
    }
}

async fn connect(
    mut near: TcpStream,
    target: SocketAddr,
    delay: Duration,
    state: watch::Receiver<State>,
) {
    let Ok(mut far) = TcpStream::connect(target).await else {
        return;
    };
    let ((from_near, to_near), (from_far, to_far), mut watched) =
        (near.split(), far.split(), state.clone());
    let repaired = async {
        drop(watched.wait_for(|it| *it != State::Up).await);
        drop(watched.wait_for(|it| *it == State::Up).await);
    };
    tokio::select! {
        () = carry(from_near, to_far, delay, || *state.borrow() == State::Up) => {}
        () = carry(from_far, to_near, delay, || *state.borrow() == State::Up) => {}
        () = repaired => {}
    }
}

async fn carry(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    delay: Duration,
    passes: impl Fn() -> bool,
) {
    let (queue, mut queued) = mpsc::channel(1_024);
    let read = async move {
        let mut buffer = vec![0; 65_536];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            queue
                .send((Instant::now() + delay, buffer[..length].to_vec()))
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
