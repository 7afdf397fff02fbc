//! A site on a small file system.

use super::super::full_disk::{SmallDisk, await_degraded};
use super::operations::await_installation;
use super::*;
use crate::harness::command::assert_contains;

fn start(hub: &Hub) -> (Node, SmallDisk) {
    let mut site = Node::start(&Conf::empty());
    let disk = SmallDisk::under(&mut site);
    stop(&mut site);
    site.write_conf(&hub.site_conf(&hub.create("--offline-allowance 10")));
    site.start_again();
    hub.await_allowance(10);
    (site, disk)
}

fn await_records_at_hub(hub: &Hub, count: usize) {
    eventually("the hub has the records", || {
        (hub.rows("SELECT count(*) FROM usage_record") == count.to_string()).then_some(())
    });
}

#[test]
fn with_a_full_disk_it_restarts_serves_free_models_and_tells_its_hub() {
    let hub = Hub::start(1);
    let (mut site, disk) = start(&hub);
    assert_eq!(ask(&site, KEY, "cent").status(), 200);
    disk.fill(0);
    for count in [2, 3] {
        await_degraded(&site, "usage_file", true);
        let refused = ask(&site, KEY, "cent");
        assert_eq!(refused.status(), 503);
        assert_contains(&refused.text(), &["the disk of this node is full"]);
        assert_eq!(ask(&site, KEY, "best").status(), 200);
        await_installation(&hub, "the hub knows", |shown| {
            shown["problems"].to_string().contains("usage_file")
        });
        await_records_at_hub(&hub, count);
        stop(&mut site);
        disk.fill(0);
        site.start_again();
    }
    disk.free();
    eventually("it recovers", || {
        (ask(&site, KEY, "cent").status() == 200).then_some(())
    });
    await_installation(&hub, "it is healthy", |shown| shown["health"] == "healthy");
    await_records_at_hub(&hub, 4);
}

#[test]
fn short_of_room_it_removes_only_the_records_that_the_hub_has() {
    let hub = Hub::start(1);
    let (site, disk) = start(&hub);
    let serve = |count| (0..count).for_each(|_| assert_eq!(ask(&site, KEY, "small").status(), 200));
    serve(5);
    site.records_exactly(5);
    await_records_at_hub(&hub, 5);
    eventually("the outbox is empty", || {
        let store = rusqlite::Connection::open(site.folder().join("tyr.db")).unwrap();
        let is_empty = !store
            .prepare("SELECT 1 FROM site_outbox")
            .unwrap()
            .exists([])
            .unwrap();
        is_empty.then_some(())
    });
    hub.cable.set(crate::isolated::harness::cable::State::Cut);
    serve(3);
    let undelivered = site.records_exactly(8).split_off(5);
    disk.fill(10 << 20);
    let left = eventually("it makes room", || {
        Some(site.records()).filter(|left| left.len() < 8)
    });
    let ids = |records: Vec<crate::harness::records::Record>| {
        Vec::from_iter(records.into_iter().map(|it| it.request_id))
    };
    assert_eq!(ids(left), ids(undelivered));
}
