//! Nodes that reach each other through real brokers.

use std::collections::BTreeSet;

use cluster_core::config::BrokerAccess;
use cluster_core::origin::Origin;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use super::*;
use crate::testing::origin;
use crate::transport::broker_network::{BrokerInputs, BrokerNetwork, BrokerPorts, broker_address};
use crate::transport::keys::ClusterKeys;
use crate::transport::network::{DatagramSocket, Found, Listener};

const PATIENCE: Duration = Duration::from_secs(30);
const TOKEN: &str = "a token with thirty-two characters";
const PORTS: BrokerPorts = BrokerPorts {
    gossip: 10101,
    links: 10102,
};

/// A broker that ends when this is aborted.
async fn broker() -> (String, JoinHandle<()>) {
    let config = BrokerConfig {
        listen: "127.0.0.1:0".parse().unwrap(),
        token: TOKEN.to_owned(),
        tls: None,
    };
    let (ready, address) = oneshot::channel();
    let serving = tokio::spawn(async move {
        let ready = |address| ready.send(address).unwrap();
        serve_broker(config, ready, std::future::pending())
            .await
            .unwrap();
    });
    (address.await.unwrap().to_string(), serving)
}

struct End {
    network: BrokerNetwork,
    datagrams: DatagramSocket,
    links: Listener,
    nodes: watch::Receiver<Found>,
    address: SocketAddr,
}

fn attach(brokers: &[String], me: Origin, token: &str) -> End {
    let access = BrokerAccess {
        addresses: brokers.to_vec(),
        tls: false,
        ca_pem: None,
        token: token.to_owned(),
    };
    let (datagrams, received) = mpsc::channel(8);
    let (exchanges, _) = mpsc::channel(8);
    let (links, opened) = mpsc::channel(8);
    let (nodes, known) = watch::channel(None);
    let inputs = BrokerInputs {
        datagrams,
        exchanges,
        links,
        nodes,
    };
    let network = BrokerNetwork::new(access, "tyr", me, PORTS, inputs).unwrap();
    for index in 0..brokers.len() {
        tokio::spawn(network.clone().keep_attached(index));
    }
    End {
        network: network.clone(),
        datagrams: DatagramSocket::Brokers { network, received },
        links: Listener::Brokers(opened),
        nodes: known,
        address: SocketAddr::new(broker_address(me.node).into(), PORTS.gossip),
    }
}

impl End {
    async fn knows(&mut self, all: &[SocketAddr]) {
        let all: BTreeSet<_> = all.iter().copied().collect();
        let known = self.nodes.wait_for(|found| {
            let found = found.iter().flatten().copied();
            found.collect::<BTreeSet<_>>() == all
        });
        let known = tokio::time::timeout(PATIENCE, known).await.is_ok();
        assert!(known, "{all:?}, not {:?}", self.nodes.borrow());
    }
}

/// Sends through a connection of `from`, which `to` sends back.
async fn echo(from: &End, to: &mut End, content: &[u8]) -> io::Result<Vec<u8>> {
    let port = SocketAddr::new(to.address.ip(), PORTS.links);
    let answering = async {
        let (stream, source) = to.links.accept().await.unwrap();
        let (mut read, mut write) = tokio::io::split(stream);
        tokio::io::copy(&mut read, &mut write).await.unwrap();
        write.shutdown().await.unwrap();
        source.ip()
    };
    let asking = async {
        let stream = from.network.connect(port).await?;
        let (mut read, mut write) = tokio::io::split(stream);
        let mut back = Vec::new();
        let sending = async {
            write.write_all(content).await.unwrap();
            write.shutdown().await.unwrap();
        };
        let (_, read) = tokio::join!(sending, read.read_to_end(&mut back));
        read.map(|_| back)
    };
    let both = async { tokio::join!(asking, answering) };
    let (back, source) = tokio::time::timeout(PATIENCE, both).await.expect("an echo");
    assert_eq!(source, from.address.ip());
    back
}

#[tokio::test]
async fn nodes_reach_each_other_and_the_loss_of_one_broker_changes_nothing() {
    let (brokers, mut serving): (Vec<_>, Vec<_>) =
        [broker().await, broker().await].into_iter().unzip();
    let mut one = attach(&brokers, origin(1, 1), TOKEN);
    let mut two = attach(&brokers, origin(2, 1), TOKEN);
    let all = [one.address, two.address];
    one.knows(&all).await;
    two.knows(&all).await;
    // More than all buffers hold.
    let large: Vec<u8> = (0..4_000_000_u32).map(|index| index as u8).collect();
    assert_eq!(echo(&one, &mut two, &large).await.unwrap(), large);
    for lost in [false, true] {
        if lost {
            serving.pop().unwrap().abort();
        }
        let mut buffer = [0; 16];
        let received = async {
            loop {
                // A datagram may be lost while a broker ends.
                let _ = one.datagrams.try_send(two.address, b"hello");
                let soon = Duration::from_millis(50);
                if let Ok(received) =
                    tokio::time::timeout(soon, two.datagrams.receive(&mut buffer)).await
                {
                    return received.unwrap();
                }
            }
        };
        let received = tokio::time::timeout(PATIENCE, received).await.unwrap();
        assert_eq!(received, (5, one.address));
    }
    let back = echo(&two, &mut one, b"through the other broker").await;
    assert_eq!(back.unwrap(), b"through the other broker");
}

#[tokio::test]
async fn only_a_node_with_the_token_is_attached_and_only_one_process_of_it() {
    let (address, _serving) = broker().await;
    let brokers = [address];
    let mut first = attach(&brokers, origin(1, 1), TOKEN);
    first.knows(&[first.address]).await;
    let stranger = attach(
        &brokers,
        origin(2, 1),
        "another token with thirty-two letters",
    );
    let twin = attach(&brokers, origin(1, 2), TOKEN);
    let mut other = attach(&brokers, origin(3, 1), TOKEN);
    other.knows(&[first.address, other.address]).await;
    assert_eq!(*stranger.nodes.borrow(), None);
    assert_eq!(*twin.nodes.borrow(), None);
}

/// Nodes with and without brokers never reach each other, so neither counts the other's heartbeat.
#[tokio::test]
async fn a_node_opens_a_new_connection_after_a_goaway() {
    // Empty settings, and a GOAWAY that lets open streams continue, as after a reload of nginx.
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const GOAWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
    // The status 200 on the first stream.
    const HEADERS: [u8; 10] = [0, 0, 1, 1, 4, 0, 0, 0, 1, 0x88];
    const PING: [u8; 17] = [0, 0, 8, 6, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let _node = attach(
        &[proxy.local_addr().unwrap().to_string()],
        origin(1, 1),
        TOKEN,
    );
    let (mut first, _) = proxy.accept().await.unwrap();
    first.write_all(&SETTINGS).await.unwrap();
    // The headers of a request end with the flag 4.
    let mut received = Vec::new();
    while !received.windows(6).any(|it| it == [1, 4, 0, 0, 0, 1]) {
        assert_ne!(first.read_buf(&mut received).await.unwrap(), 0);
    }
    first
        .write_all(&[&HEADERS[..], &GOAWAY].concat())
        .await
        .unwrap();
    let keep_alive = async {
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        loop {
            ticks.tick().await;
            // Fails once the node has left.
            let _ = first.write_all(&PING).await;
        }
    };
    tokio::select! {
        () = keep_alive => {}
        second = tokio::time::timeout(PATIENCE, proxy.accept()) => drop(second.unwrap().unwrap()),
    }
}

#[test]
fn heartbeats_of_another_cluster_type_are_foreign() {
    let mesh = ClusterKeys::new("tyr", &[vec![1; 32]], &[]).unwrap();
    let brokers = mesh.clone().through_brokers();
    let me = origin(1, 1);
    for (own, other) in [(&mesh, &brokers), (&brokers, &mesh)] {
        let tag = own.heartbeat_tag(me, "n1");
        assert!(own.is_heartbeat_tag(&tag, me, "n1"));
        assert!(!other.is_heartbeat_tag(&tag, me, "n1"));
    }
}

/// Platforms ask the standard health service before they send connections.
#[tokio::test]
async fn the_health_service_responds() {
    let (address, serving) = broker().await;
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}"))
        .unwrap()
        .connect()
        .await
        .unwrap();
    let mut client = tonic_health::pb::health_client::HealthClient::new(channel);
    for service in ["", "tyr.broker.v1.Broker"] {
        let request = tonic_health::pb::HealthCheckRequest {
            service: service.to_owned(),
        };
        let response = client.check(request).await.unwrap().into_inner();
        let serving = tonic_health::pb::health_check_response::ServingStatus::Serving;
        assert_eq!(response.status(), serving, "{service}");
    }
    serving.abort();
}
