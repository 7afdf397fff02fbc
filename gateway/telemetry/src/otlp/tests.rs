use opentelemetry::trace::Status;

use super::*;

fn request(content: Option<Content>) -> FinishedRequest {
    FinishedRequest {
        session: None,
        agent: None,
        method: http::Method::POST,
        trace: TraceContext::of_request(&HeaderMap::new(), 1.0),
        started_at: Timestamp(1_000),
        duration: Duration::from_millis(50),
        endpoint: ApiOperation::Messages,
        request_id: "r".to_owned(),
        record_id: "r".to_owned(),
        status: 200,
        end: "success",
        reason: None,
        limit: None,
        client: None,
        key: None,
        team: None,
        user: None,
        tags: Tags::new(),
        rule: None,
        model: "m".to_owned(),
        stream: false,
        attempts: Vec::new(),
        usage: Usage::default(),
        cost: NanoUsd::ZERO,
        first_byte: None,
        first_token: None,
        phases: Vec::new(),
        finish_reason: None,
        response_model: None,
        content,
    }
}

const MAX_CONTENT: usize = 1 << 20;

fn exporter(queue: usize) -> (RequestExporter, mpsc::Receiver<FinishedRequest>) {
    let (queue, received) = mpsc::channel(queue);
    let exporter = RequestExporter {
        queue,
        content_bytes: Arc::default(),
        metrics: Arc::default(),
        max_content: MAX_CONTENT,
        sample: 1.0,
        has_content: true,
    };
    (exporter, received)
}

#[test]
fn a_full_queue_drops_requests_and_counts_them() {
    let (exporter, mut received) = exporter(1);
    exporter.export(request(None));
    exporter.export(request(None));
    assert!(received.try_recv().is_ok() && received.try_recv().is_err());
    let metrics = exporter.metrics.render();
    assert!(
        metrics.contains("tyr_traces_total{result=\"dropped\"} 1"),
        "{metrics}"
    );
}

#[test]
fn prompts_in_the_queue_have_a_maximum_size() {
    let (exporter, mut received) = exporter(10);
    let large = || {
        Some(Content {
            request: vec![0; MAX_CONTENT / 2].into(),
            request_index: None,
            response: Default::default(),
            mask: None,
            tool_redaction: Default::default(),
        })
    };
    for _ in 0..3 {
        exporter.export(request(large()));
    }
    let kept: Vec<bool> = std::iter::from_fn(|| received.try_recv().ok())
        .map(|request| request.content.is_some())
        .collect();
    assert_eq!(kept, [true, true, false]);
}

#[test]
fn errors_of_the_client_are_none_of_the_server() {
    for (status, end, is_error) in [
        (200, "success", false),
        (404, "refused", false),
        (502, "upstream_error", true),
        (200, "upstream_error", true),
    ] {
        let request = FinishedRequest {
            status,
            end,
            ..request(None)
        };
        let spans = span::of_request(&request, &Redaction::default());
        let found = matches!(spans[0].status, Status::Error { .. });
        assert_eq!(found, is_error, "{status} {end}");
        let duration = spans[0].end_time.duration_since(spans[0].start_time);
        assert_eq!(duration.ok(), Some(request.duration));
    }
}

#[test]
fn a_message_has_no_more_content_than_collectors_accept() {
    for (size, expected) in [(1_000, 30), (200_000, 10), (3_000_000, 1)] {
        let content = || Content {
            request: vec![0; size].into(),
            request_index: None,
            response: Default::default(),
            mask: None,
            tool_redaction: Arc::default(),
        };
        assert_eq!(
            message_len(&[(); 30].map(|()| request(Some(content())))),
            expected
        );
    }
}
