//! Thousands of connections that do nearly nothing: streams that wait, and heads that never end.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::harness::client::{chat, find};
use crate::harness::conf::{OPENAI_SECRET, model, provider};
use crate::harness::pressure::{Pressure, count, failures, p99};
use crate::harness::scale::{Check, scale};
use crate::harness::timing::{also_timed, assert_timing};
use crate::harness::tls::runtime;
use crate::harness::wait::{SOON, within};
use crate::harness::{Ask, Conf, Connection, Mock, Node, eventually};

/// Opens connections one after the other, and runs `client` for each in a task of its own.
fn with_clients<T, F>(to: SocketAddr, clients: usize, client: impl Fn(TcpStream) -> F) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    runtime().block_on(async {
        let mut tasks = Vec::new();
        for _ in 0..clients {
            let stream = TcpStream::connect(to).await.expect("tyr accepts");
            tasks.push(tokio::spawn(client(stream)));
        }
        let mut results = Vec::new();
        for task in tasks {
            results.push(task.await.expect("the client ends well"));
        }
        results
    })
}

/// Requests a stream that stalls. Returns the open connection, and the times between its first three
/// keep-alive comments.
async fn wait_for_comments(mut stream: TcpStream) -> (TcpStream, [Duration; 2]) {
    let message = json!({"role": "user", "content": "[[mock stall_after=2]]"});
    let body = json!({"model": "gpt-4o-mini", "stream": true, "messages": [message]});
    let request = Ask::post("/v1/chat/completions", &body).wire();
    stream.write_all(&request).await.expect("sent");
    let (mut comments, mut buffer) = (Vec::new(), [0; 1024]);
    while comments.len() < 3 {
        let read = timeout(SOON, stream.read(&mut buffer)).await;
        let read = read.expect("no long silence").expect("no error");
        assert_ne!(read, 0, "the stream stays open");
        if find(&buffer[..read], b"\n:").is_some() {
            comments.push(Instant::now());
        }
    }
    (stream, [1, 2].map(|at| comments[at] - comments[at - 1]))
}

#[test]
fn idle_streams_get_their_comments_in_time_and_need_little_memory() {
    const MEMORY_MIB: u64 = 600;
    let check = Check::begin("idle streams");
    let (streams, keep_alive) = (scale().idle_streams, scale().keep_alive);
    let mock = Mock::with(&["--no-record"]);
    let mut conf = Conf::for_upstream(mock.address)
        .server(&format!("keep_alive: {}s", keep_alive.as_secs()))
        .server(&format!("max_connections: {}", streams + 10));
    // As with hosted providers. HTTP/1.1 would double the file descriptors of the node.
    let http2 = "http2: prior_knowledge";
    conf.providers = provider("openai", "openai", mock.address, OPENAI_SECRET, http2);
    conf.models = model("gpt-4o-mini", "openai", "free", 100);
    conf.keys = conf.keys.replace(", {name: anthropic}", "");
    let node = Node::start(&conf);
    let open = with_clients(node.data, streams, wait_for_comments);
    let memory = node.process.resident() >> 20;
    let gaps = open.iter().flat_map(|(_, gaps)| gaps);
    let error = gaps.map(|gap| gap.abs_diff(keep_alive)).max();
    let error = error.expect("there are streams");
    check.measured(
        format!(
            "{streams} idle streams over HTTP/2: {memory} MiB; comments off by {error:.0?} at most"
        ),
        format!("{MEMORY_MIB} MiB; 1 s"),
    );
    assert!(memory <= MEMORY_MIB, "{memory} MiB");
    assert_timing!(
        error <= Duration::from_secs(1) * scale().patience,
        "{error:?}"
    );
}

/// Sends a head at one byte in ten seconds. Returns how long the node took to refuse it.
async fn drip(mut stream: TcpStream) -> Duration {
    let opened = Instant::now();
    for byte in b"POST /".chunks(1) {
        let answer = async {
            stream
                .write_all(byte)
                .await
                .and(stream.read(&mut [0]).await)
        };
        if timeout(Duration::from_secs(10), answer).await.is_ok() {
            break;
        }
    }
    opened.elapsed()
}

#[test]
fn slow_heads_that_fill_the_node_end_in_time_and_fail_no_other_connection() {
    let check = Check::begin("slow clients");
    let (clients, deadline) = (scale().slow_clients, scale().header_timeout);
    let mock = Mock::with(&["--no-record"]);
    let conf = Conf::for_upstream(mock.address)
        .server(&format!("header_timeout: {}s", deadline.as_secs()))
        .server(&format!("max_connections: {}", clients / 2));
    let node = Node::start(&conf);
    let begun = Instant::now();
    let others = Pressure::at_rate(node.data, &chat(5), scale().rate / 5);
    eventually("the others are served", || {
        (mock.requests() > 10).then_some(())
    });
    within(deadline, || None::<()>);
    let filled = Instant::now();
    let longest = with_clients(node.data, clients, drip).into_iter().max();
    let longest = longest.expect("there are clients");
    let heard = others.stop();
    let (before, during) = (
        p99(&heard, begun..filled),
        p99(&heard, filled..Instant::now()),
    );
    let (served, failed) = (count(&heard, 200), failures(&heard));
    check.measured(
        format!(
            "{clients} slow heads ended within {longest:.1?}; others: {failed} failed, {served} \
             served, p99 {before:.1?} before and {during:.1?} meanwhile"
        ),
        format!("{deadline:?}; 0 failed"),
    );
    let late = Duration::from_secs(2) * scale().patience;
    assert_timing!(longest < deadline + late, "{longest:?}");
    assert!(longest < SOON, "a slow head was never ended");
    assert_eq!(failed, 0);
    eventually("new connections are served again", || {
        let answer = Connection::open(node.data).try_exchange(&chat(5))?;
        (answer.status() == 200).then_some(())
    });
}

also_timed!(
    idle_streams_get_their_comments_in_time_and_need_little_memory,
    slow_heads_that_fill_the_node_end_in_time_and_fail_no_other_connection
);
