//! Repeats a list to the other nodes, and receives their lists.
//!
//! Notices are small and may be lost. So a list is split into pages that each stand alone, and is sent
//! again every few seconds. An empty list sends nothing. Earlier versions ignore these notices.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{ClusterHandle, NOTICE_BYTES, Notice};
use gateway_entities::cluster_events::NoticeSubscriber;
use gateway_net::clock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

const REPEAT_INTERVAL: Duration = Duration::from_secs(3);
const MAX_QUEUED_NOTICES: usize = 4_096;

/// Room for the page number in the subject of a notice.
const PAGE_NUMBER_BYTES: usize = 8;

/// Both directions of one topic. Without a cluster, it does nothing.
pub(crate) struct PeerExchange {
    topic: &'static str,
    node: Arc<str>,
    cluster: Option<ClusterHandle>,
    notices: mpsc::Receiver<Notice>,
    last_sent: Option<Instant>,
}

impl PeerExchange {
    /// Also returns the subscriber that feeds it.
    pub(crate) fn new(
        topic: &'static str,
        node: Arc<str>,
        cluster: Option<ClusterHandle>,
    ) -> (Self, NoticeSubscriber) {
        let (sender, notices) = mpsc::channel(MAX_QUEUED_NOTICES);
        let exchange = PeerExchange {
            topic,
            node,
            cluster,
            notices,
            last_sent: None,
        };
        (
            exchange,
            NoticeSubscriber {
                prefix: topic,
                notices: sender,
            },
        )
    }

    /// Sends the list if that is due.
    pub(crate) fn repeat(&mut self, items: impl IntoIterator<Item: Serialize>) {
        if self
            .last_sent
            .is_none_or(|sent| sent.elapsed() >= REPEAT_INTERVAL)
        {
            self.send(items);
        }
    }

    /// Sends the list now.
    pub(crate) fn send(&mut self, items: impl IntoIterator<Item: Serialize>) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let subject = format!("{}{}/", self.topic, self.node);
        let page_bytes = NOTICE_BYTES.saturating_sub(subject.len() + PAGE_NUMBER_BYTES);
        for (number, page) in paginate(items, page_bytes).into_iter().enumerate() {
            cluster.broadcast(Notice {
                about: format!("{subject}{number}"),
                body: page.into(),
            });
            self.last_sent = Some(clock::monotonic());
        }
    }

    /// Returns the next page that has arrived, and its sender. Items of a later version that this one
    /// cannot read are skipped.
    pub(crate) fn receive<T: DeserializeOwned>(&mut self) -> Option<(String, Vec<T>)> {
        let notice = self.notices.try_recv().ok()?;
        let (node, _) = notice.about.strip_prefix(self.topic)?.rsplit_once('/')?;
        let lines = notice.body.split(|byte| *byte == b'\n');
        let items = lines.filter_map(|line| serde_json::from_slice(line).ok());
        Some((node.to_owned(), items.collect()))
    }
}

/// Writes one line of JSON per item.
pub(super) fn paginate(
    items: impl IntoIterator<Item: Serialize>,
    page_bytes: usize,
) -> Vec<Vec<u8>> {
    let mut pages: Vec<Vec<u8>> = Vec::new();
    for mut line in items
        .into_iter()
        .filter_map(|item| serde_json::to_vec(&item).ok())
    {
        line.push(b'\n');
        match pages.last_mut() {
            Some(page) if page.len() + line.len() <= page_bytes => page.append(&mut line),
            _ => pages.push(line),
        }
    }
    pages
}
