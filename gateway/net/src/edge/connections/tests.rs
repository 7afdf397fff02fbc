use super::*;

fn ip(text: &str) -> Option<IpAddr> {
    Some(text.parse().unwrap())
}

#[test]
fn one_client_gets_its_share_and_others_theirs() {
    let connections = ConnectionLimiter::new(10, 2);
    let first = connections.acquire(ip("10.0.0.1")).unwrap();
    let _second = connections.acquire(ip("::ffff:10.0.0.1")).unwrap();
    assert_eq!(
        connections.acquire(ip("10.0.0.1")).unwrap_err(),
        TooManyConnections::ForClient
    );
    let _other = connections.acquire(ip("10.0.0.2")).unwrap();
    assert_eq!(connections.open(), 3);
    drop(first);
    let _again = connections.acquire(ip("10.0.0.1")).unwrap();
    assert_eq!(connections.open(), 3);
}

#[test]
fn ipv6_clients_are_counted_by_network() {
    let connections = ConnectionLimiter::new(10, 1);
    let _place = connections.acquire(ip("2001:db8:1:2::1")).unwrap();
    assert_eq!(
        connections.acquire(ip("2001:db8:1:2:ffff::9")).unwrap_err(),
        TooManyConnections::ForClient
    );
    let _next = connections.acquire(ip("2001:db8:1:3::1")).unwrap();
}

#[test]
fn all_places_taken_refuses_everyone() {
    let connections = ConnectionLimiter::new(2, 2);
    let first = connections.acquire(None).unwrap();
    let _second = connections.acquire(ip("10.0.0.1")).unwrap();
    assert_eq!(
        connections.acquire(ip("10.0.0.2")).unwrap_err(),
        TooManyConnections::Everywhere
    );
    drop(first);
    let _third = connections.acquire(ip("10.0.0.2")).unwrap();
}

#[test]
fn nothing_is_kept_for_clients_that_left_or_never_got_in() {
    let connections = ConnectionLimiter::new(100, 1);
    for n in 0..50u8 {
        let _place = connections.acquire(ip(&format!("10.0.0.{n}"))).unwrap();
        assert!(connections.acquire(ip(&format!("10.0.0.{n}"))).is_err());
    }
    let none = ConnectionLimiter::new(100, 0);
    assert_eq!(
        none.acquire(ip("10.0.0.1")).unwrap_err(),
        TooManyConnections::ForClient
    );
    for connections in [connections, none] {
        assert_eq!(connections.open(), 0);
        assert!(
            connections
                .shards
                .iter()
                .all(|shard| shard.lock().is_empty())
        );
    }
}

#[test]
fn a_panic_gives_the_place_back() {
    let connections = ConnectionLimiter::new(1, 1);
    let inside = Arc::clone(&connections);
    let outcome = std::thread::spawn(move || {
        let _place = inside.acquire(ip("10.0.0.1")).unwrap();
        panic!("a connection's task fails");
    })
    .join();
    assert!(outcome.is_err());
    assert_eq!(connections.open(), 0);
    let _place = connections.acquire(ip("10.0.0.1")).unwrap();
}

#[test]
fn threads_never_exceed_the_limits_and_end_at_zero() {
    let connections = ConnectionLimiter::new(12, 5);
    let inside: Arc<[AtomicUsize; 4]> = Arc::default();
    let threads: Vec<_> = (0..4usize)
        .map(|thread| {
            let (connections, inside) = (Arc::clone(&connections), Arc::clone(&inside));
            std::thread::spawn(move || {
                for round in 0..3_000usize {
                    let who = (thread + round) % 4;
                    let address = ip(&format!("10.0.0.{who}"));
                    let places: Vec<_> = (0..7)
                        .filter_map(|_| connections.acquire(address).ok())
                        .collect();
                    let now = inside[who].fetch_add(places.len(), Ordering::SeqCst);
                    assert!(now + places.len() <= 5, "one client over its share");
                    assert!(connections.open() <= 12);
                    inside[who].fetch_sub(places.len(), Ordering::SeqCst);
                    drop(places);
                }
            })
        })
        .collect();
    for thread in threads {
        thread.join().unwrap();
    }
    assert_eq!(connections.open(), 0);
}
