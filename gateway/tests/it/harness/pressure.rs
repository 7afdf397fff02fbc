//! Clients that ask at a pace, whatever they are told, and remember each answer: what a limit let
//! through, and when.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::client::{Ask, Connection};
use super::wait::within;

/// One answer: when it was complete, and its status; 0 without any.
#[derive(Clone, Copy, Debug)]
pub struct Heard {
    pub at: Instant,
    pub status: u16,
    pub took: Duration,
}

/// Clients at work.
pub struct Pressure {
    /// The number of responses after which a client ends.
    goal: Arc<AtomicUsize>,
    threads: Vec<JoinHandle<Vec<Heard>>>,
}

impl Pressure {
    /// For each target one client that asks once in `pace`.
    pub fn start(targets: &[SocketAddr], ask: &Ask, pace: Duration) -> Self {
        let goal = Arc::new(AtomicUsize::new(usize::MAX));
        let clients = targets.iter().map(|to| {
            let (goal, to, ask) = (Arc::clone(&goal), *to, ask.clone());
            std::thread::spawn(move || client(&goal, to, &ask, pace))
        });
        let threads = clients.collect();
        Self { goal, threads }
    }

    /// So many requests a second in all, from clients that ask a hundred times a second each.
    pub fn at_rate(to: SocketAddr, ask: &Ask, rate: u32) -> Self {
        let clients = vec![to; rate.div_ceil(100) as usize];
        let pace = Duration::from_secs(clients.len() as u64) / rate;
        Self::start(&clients, ask, pace)
    }

    /// Ends the clients; what each heard.
    pub fn stop(self) -> Vec<Vec<Heard>> {
        self.after(0)
    }

    /// Ends each client once it has sent at least so many requests, however long that takes.
    pub fn after(self, requests: u64) -> Vec<Vec<Heard>> {
        self.goal.store(requests as usize, Ordering::SeqCst);
        let clients = self.threads.into_iter();
        clients
            .map(|client| client.join().expect("a client"))
            .collect()
    }
}

fn client(goal: &AtomicUsize, to: SocketAddr, ask: &Ask, pace: Duration) -> Vec<Heard> {
    let mut heard = Vec::new();
    let mut connection: Option<Connection> = None;
    let begun = Instant::now();
    let mut next = Duration::ZERO;
    let is_done = |sent: usize| sent >= goal.load(Ordering::SeqCst);
    while !is_done(heard.len()) {
        let wait = next.saturating_sub(begun.elapsed());
        within(wait, || is_done(heard.len()).then_some(()));
        next += pace;
        let asked = Instant::now();
        let open = connection.take().or_else(|| Connection::try_open(to).ok());
        let answer = open.and_then(|mut open| {
            let answer = open.try_exchange(ask)?;
            if answer.header("connection") != Some("close") {
                connection = Some(open);
            }
            Some(answer.status())
        });
        heard.push(Heard {
            at: Instant::now(),
            status: answer.unwrap_or(0),
            took: asked.elapsed(),
        });
    }
    heard
}

/// How many answers had this status.
pub fn count(heard: &[Vec<Heard>], status: u16) -> u64 {
    let all = heard.iter().flatten();
    all.filter(|one| one.status == status).count() as u64
}

/// How many answers had another status than 200, or did not come.
pub fn failures(heard: &[Vec<Heard>]) -> usize {
    let all = heard.iter().flatten();
    all.filter(|one| one.status != 200).count()
}

/// The 99th percentile of the time that answers took, of those that came in this period.
pub fn p99(heard: &[Vec<Heard>], period: Range<Instant>) -> Duration {
    let all = heard
        .iter()
        .flatten()
        .filter(|one| period.contains(&one.at));
    let mut times: Vec<Duration> = all.map(|one| one.took).collect();
    times.sort_unstable();
    let found = times.get(times.len() * 99 / 100);
    found.copied().unwrap_or_default()
}

/// The most requests that were both sent and served within an interval of this length. Responses
/// alone would bunch up after a pause of the machine.
pub fn most_within(heard: &[Vec<Heard>], length: Duration) -> u64 {
    let good = Vec::from_iter(
        heard
            .iter()
            .flatten()
            .filter(|one| one.status == 200)
            .map(|one| one.at - one.took..one.at),
    );
    let from = |start: Instant| {
        good.iter()
            .filter(|one| one.start >= start && one.end < start + length)
            .count()
    };
    good.iter().map(|one| from(one.start)).max().unwrap_or(0) as u64
}
