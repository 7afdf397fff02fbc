//! Traces and metrics at collectors that decode OTLP, over both transports.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_server::{
    MetricsService, MetricsServiceServer,
};
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsServiceRequest, ExportMetricsServiceResponse,
};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use serde_json::json;
use tokio::runtime::Runtime;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};

use crate::harness::client::Ask;
use crate::harness::conf::{Conf, KEY, model, provider};
use crate::harness::upstream::{Upstream, chat_chunk, chat_end};
use crate::harness::wait::SOON;
use crate::harness::{Node, eventually};

const SENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const CHAT: &str = "/v1/chat/completions";

/// What a collector has received.
#[derive(Clone, Default)]
pub struct Received(Arc<Mutex<(Vec<Span>, BTreeSet<String>)>>);

impl Received {
    pub fn spans(&self) -> Vec<Span> {
        self.0.lock().expect("no panic holds it").0.clone()
    }

    fn metrics(&self) -> BTreeSet<String> {
        self.0.lock().expect("no panic holds it").1.clone()
    }

    fn add_traces(&self, request: ExportTraceServiceRequest) {
        let scopes = request.resource_spans.into_iter();
        let scopes = scopes.flat_map(|resource| resource.scope_spans);
        let mut received = self.0.lock().expect("no panic holds it");
        received.0.extend(scopes.flat_map(|scope| scope.spans));
    }

    fn add_metrics(&self, request: ExportMetricsServiceRequest) {
        let scopes = request.resource_metrics.into_iter();
        let scopes = scopes.flat_map(|resource| resource.scope_metrics);
        let names = scopes.flat_map(|scope| scope.metrics).map(|it| it.name);
        self.0.lock().expect("no panic holds it").1.extend(names);
    }
}

#[tonic::async_trait]
impl TraceService for Received {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        if request.metadata().get("x-token").is_none() {
            return Err(Status::unauthenticated("no token"));
        }
        self.add_traces(request.into_inner());
        Ok(Response::new(Default::default()))
    }
}

#[tonic::async_trait]
impl MetricsService for Received {
    async fn export(
        &self,
        request: Request<ExportMetricsServiceRequest>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        self.add_metrics(request.into_inner());
        Ok(Response::new(Default::default()))
    }
}

fn grpc(received: &Received) -> (Runtime, SocketAddr) {
    let runtime = Runtime::new().expect("a runtime");
    let _inside = runtime.enter();
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
    let address = incoming.local_addr().expect("an address");
    let server = tonic::transport::Server::builder()
        .add_service(TraceServiceServer::new(received.clone()))
        .add_service(MetricsServiceServer::new(received.clone()))
        .serve_with_incoming(incoming);
    runtime.spawn(server);
    drop(_inside);
    (runtime, address)
}

pub fn http(received: &Received) -> Upstream {
    let received = received.clone();
    Upstream::start(move |exchange| {
        let body = exchange.seen.body.as_slice();
        assert_eq!(exchange.seen.header("x-token"), Some("t"));
        match exchange.seen.path.as_str() {
            "/v1/traces" => received.add_traces(Message::decode(body).expect("a message")),
            "/v1/metrics" => received.add_metrics(Message::decode(body).expect("a message")),
            other => panic!("{other}"),
        }
        let protobuf = [("content-type", "application/x-protobuf")];
        exchange.reply(200, &protobuf, b"");
    })
}

fn conf(providers: &[SocketAddr], otlp: &str) -> Conf {
    let mut conf = Conf::empty();
    let names: Vec<String> = (0..providers.len())
        .map(|number| format!("p{number}"))
        .collect();
    for (name, address) in names.iter().zip(providers) {
        conf.providers += &provider(name, "openai", *address, "sk-1", "retries: {max: 0}");
        conf.models += &model("m", name, "{input: 1, output: 1}", 100);
    }
    let choices = names.iter().map(|name| format!("{name}/m"));
    let choices = choices.collect::<Vec<_>>().join(", ");
    conf.models += &format!("  - {{name: any, choices: [{choices}]}}\n");
    let grants = names.iter().map(|name| format!("{{name: {name}}}"));
    let grants = grants.collect::<Vec<_>>().join(", ");
    conf.keys = format!("  - {{name: demo, value: {KEY}, providers: [{grants}]}}\n");
    conf.more = format!("telemetry: {{otlp: {otlp}}}\n");
    conf
}

/// An attribute as text.
pub fn text(span: &Span, name: &str) -> String {
    let found = span.attributes.iter().find(|it| it.key == name);
    let value = found.and_then(|it| it.value.as_ref()?.value.as_ref());
    match value {
        None => String::new(),
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::IntValue(number)) => number.to_string(),
        Some(Value::DoubleValue(number)) => number.to_string(),
        Some(other) => format!("{other:?}"),
    }
}

fn check(otlp: &str, received: &Received) {
    let bad = Upstream::start(|exchange| exchange.fail(500, &[]));
    let good = Upstream::start(|exchange| {
        exchange.stream();
        exchange.event(&chat_chunk("write to me@example.com"));
        for event in chat_end(10, 5) {
            exchange.event(&event);
        }
        exchange.event("[DONE]");
        exchange.end();
    });
    let mut node = Node::start(&conf(&[bad.address, good.address], otlp));
    let body = json!({"model": "any", "stream": true, "max_tokens": 9,
        "messages": [{"role": "user", "content": "ping"}]});
    let request = Ask::post(CHAT, &body).bearer(KEY);
    let request = request.header("traceparent", SENT);
    let request = request.header("session-id", "s").header("thread-id", "a");
    let answer = node.ask(&request.header("x-tyr-tags", "project=search"));
    assert_eq!(answer.status(), 200, "{}", answer.text());
    let spans = eventually("the spans arrive", || {
        Some(received.spans()).filter(|spans| spans.len() == 3)
    });
    let trace = hex::decode(&SENT[3..35]).expect("hex");
    assert!(spans.iter().all(|span| span.trace_id == trace), "{spans:?}");
    let [server, failed, answered] = &spans[..] else {
        panic!("{spans:?}");
    };
    assert_eq!(hex::encode(&server.parent_span_id), &SENT[36..52]);
    assert_eq!(server.name, "POST /v1/chat/completions");
    assert_eq!(text(server, "tyr.virtual_key"), "demo");
    assert_ne!(text(server, "tyr.time_to_first_token"), "");
    let is_phase = |key: &str| key.starts_with("tyr.") && key.ends_with("_ms");
    assert!(
        server.attributes.iter().any(|it| is_phase(&it.key)),
        "{server:?}"
    );
    assert_eq!(text(server, "tyr.tag.project"), "search");
    assert_eq!(text(server, "tyr.cost_nano_usd"), "15000");
    for attempt in [failed, answered] {
        assert_eq!(attempt.parent_span_id, server.span_id);
        assert_eq!(attempt.name, "chat m");
    }
    assert_eq!(text(failed, "tyr.provider"), "p0");
    assert!(!text(failed, "error.type").is_empty(), "{failed:?}");
    for (name, value) in [
        ("error.type", ""),
        ("gen_ai.conversation.id", "s"),
        ("gen_ai.agent.id", "a"),
        ("gen_ai.usage.input_tokens", "10"),
        ("gen_ai.usage.output_tokens", "5"),
        ("gen_ai.usage.cost", "0.000015"),
    ] {
        assert_eq!(text(answered, name), value, "{name}");
    }
    assert!(text(answered, "gen_ai.response.finish_reasons").contains("stop"));
    assert!(text(answered, "gen_ai.input.messages").contains("ping"));
    assert!(text(answered, "gen_ai.output.messages").contains("write to [redacted]"));
    let sent = good.seen();
    let sent = sent[0].header("traceparent").expect("a header");
    assert_eq!(&sent[36..52], hex::encode(&answered.span_id));
    node.process.signal("INT");
    assert!(node.process.wait(SOON).is_some());
    let metrics = received.metrics();
    assert!(metrics.contains("gen_ai.server.time_to_first_token"));
    for name in [
        "operation.duration",
        "token.usage",
        "operation.time_to_first_chunk",
    ] {
        let name = format!("gen_ai.client.{name}");
        assert!(metrics.contains(&name), "{name}: {metrics:?}");
    }
}

#[test]
fn a_request_is_a_trace_over_grpc() {
    let received = Received::default();
    let (runtime, address) = grpc(&received);
    let otlp = format!("{{endpoint: 'http://{address}', headers: {{x-token: t}}, content: true}}");
    check(&otlp, &received);
    runtime.shutdown_background();
}

#[test]
fn a_request_is_a_trace_over_http() {
    let received = Received::default();
    let collector = http(&received);
    let otlp = format!(
        "{{endpoint: 'http://{}', protocol: http, headers: {{x-token: t}}, content: true}}",
        collector.address
    );
    check(&otlp, &received);
}

#[test]
fn a_refused_request_is_a_trace_and_content_is_off_by_default() {
    let received = Received::default();
    let collector = http(&received);
    let good = Upstream::chat();
    let otlp = format!(
        "{{endpoint: 'http://{}', protocol: http, headers: {{x-token: t}}}}",
        collector.address
    );
    let node = Node::start(&conf(&[good.address], &otlp));
    let body = json!({"model": "any", "messages": [{"role": "user", "content": "secret"}]});
    assert_eq!(
        node.ask(&Ask::post(CHAT, &body).bearer("sk-unknown-0123456789"))
            .status(),
        401
    );
    assert_eq!(node.ask(&Ask::post(CHAT, &body).bearer(KEY)).status(), 200);
    let spans = eventually("the spans arrive", || {
        Some(received.spans()).filter(|spans| spans.len() == 3)
    });
    assert_eq!(text(&spans[0], "http.response.status_code"), "401");
    assert_eq!(text(&spans[0], "error.type"), "unauthenticated");
    assert!(!format!("{spans:?}").contains("secret"));
}

#[test]
fn a_silent_collector_delays_neither_requests_nor_the_end() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("an address");
    let good = Upstream::chat();
    let otlp = format!("{{endpoint: 'http://{address}'}}");
    let mut node = Node::start(&conf(&[good.address], &otlp));
    let body = json!({"model": "any", "messages": [{"role": "user", "content": "hi"}]});
    for _ in 0..50 {
        assert_eq!(node.ask(&Ask::post(CHAT, &body).bearer(KEY)).status(), 200);
    }
    node.process.signal("INT");
    assert!(node.process.wait(SOON).is_some());
}

#[test]
fn a_collector_that_refuses_is_logged_and_counted() {
    let refusing = Upstream::start(|exchange| exchange.fail(400, &[]));
    let good = Upstream::chat();
    let otlp = format!(
        "{{endpoint: 'http://{}', protocol: http}}",
        refusing.address
    );
    let node = Node::start(&conf(&[good.address], &otlp));
    let body = json!({"model": "any", "messages": [{"role": "user", "content": "hi"}]});
    assert_eq!(node.ask(&Ask::post(CHAT, &body).bearer(KEY)).status(), 200);
    node.await_log(&["cannot send traces to the OpenTelemetry collector"]);
    assert_eq!(node.metric("tyr_traces_total", "failed"), 1.0);
}

/// Gives these responses in turn: a number of rejected spans, or a status of gRPC.
struct Scripted(Mutex<std::vec::IntoIter<Result<i64, Code>>>);

impl Scripted {
    fn next(&self) -> Result<ExportTraceServiceResponse, Code> {
        let next = self.0.lock().expect("no panic holds it").next();
        Ok(ExportTraceServiceResponse {
            partial_success: Some(ExportTracePartialSuccess {
                rejected_spans: next.unwrap_or(Ok(0))?,
                error_message: "an attribute is too long".to_owned(),
            }),
        })
    }
}

#[tonic::async_trait]
impl TraceService for Scripted {
    async fn export(
        &self,
        _: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let next = self.next().map_err(|code| Status::new(code, ""));
        next.map(Response::new)
    }
}

#[test]
fn rejected_spans_count_as_lost_over_both_transports() {
    let script = || {
        let (passing, lasting) = (Err(Code::Unavailable), Err(Code::Unauthenticated));
        let responses = vec![Ok(2), Ok(0), passing, Ok(0), lasting, Ok(1)];
        Scripted(Mutex::new(responses.into_iter()))
    };
    let runtime = Runtime::new().expect("a runtime");
    let grpc = runtime.block_on(async {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let address = incoming.local_addr().expect("an address");
        let server = tonic::transport::Server::builder();
        tokio::spawn(server.serve_with_incoming(TraceServiceServer::new(script()), incoming));
        address
    });
    let responses = script();
    let http = Upstream::start(move |exchange| {
        if exchange.seen.path != "/v1/traces" {
            return exchange.reply(200, &[], b"");
        }
        match responses.next() {
            Ok(response) => exchange.reply(200, &[], &response.encode_to_vec()),
            Err(Code::Unavailable) => exchange.fail(503, &[]),
            Err(_) => exchange.fail(401, &[]),
        }
    });
    let good = Upstream::chat();
    let body = json!({"model": "any", "messages": [{"role": "user", "content": "hi"}]});
    for (protocol, address, refusal) in [
        ("grpc", grpc, "Unauthenticated"),
        ("http", http.address, "401"),
    ] {
        let otlp = format!("{{endpoint: 'http://{address}', protocol: {protocol}}}");
        let node = Node::start(&conf(&[good.address], &otlp));
        for expected in [[0, 1], [1, 1], [2, 1], [2, 2], [2, 3]] {
            assert_eq!(node.ask(&Ask::post(CHAT, &body).bearer(KEY)).status(), 200);
            eventually("the trace is counted", || {
                let counts = ["sent", "failed"].map(|it| node.metric("tyr_traces_total", it));
                (counts == expected.map(f64::from)).then_some(())
            });
        }
        node.await_log(&[
            "cannot send traces",
            "rejected 2 spans: an attribute is too long",
        ]);
        node.await_log(&["cannot send traces", refusal]);
    }
}

#[test]
fn a_response_without_trailers_does_not_stop_the_export_of_metrics() {
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"));
    let listener = listener.expect("a port");
    let address = listener.local_addr().expect("an address");
    let (exported, exports) = std::sync::mpsc::sync_channel(2);
    runtime.spawn(async move {
        let (socket, _) = listener.accept().await.expect("a connection");
        let mut connection = h2::server::handshake(socket).await.expect("HTTP/2");
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            let head = http::Response::builder().header("content-type", "application/grpc");
            let body = respond.send_response(head.body(()).expect("a head"), false);
            exported.try_send((request, body)).ok();
        }
    });
    let good = Upstream::chat();
    let otlp = format!("{{endpoint: 'http://{address}', sample: 0}}");
    let often = vec![("OTEL_METRIC_EXPORT_INTERVAL", "100".to_owned())];
    let node = Node::start_with(&conf(&[good.address], &otlp), often);
    let body = json!({"model": "any", "messages": [{"role": "user", "content": "hi"}]});
    assert_eq!(node.ask(&Ask::post(CHAT, &body).bearer(KEY)).status(), 200);
    // The first response stays open while the second export is awaited.
    for export in [(); 2].map(|()| exports.recv_timeout(SOON)) {
        let (request, _) = export.expect("an export");
        assert!(request.uri().path().contains("MetricsService"));
    }
}
