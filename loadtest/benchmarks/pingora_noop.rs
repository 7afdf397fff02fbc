//! A Pingora proxy that does nothing but pass on: `pingora-noop LISTEN UPSTREAM [h1|h2]`.
//! The last argument turns TLS on, and names the version of HTTP.
//!
//! It is the floor of what the gateway can cost on the same edge: one thread, no policy, no
//! metering, Pingora's own upstream connections.

use std::net::SocketAddr;

use anyhow::Context;
use async_trait::async_trait;
use pingora_core::server::configuration::ServerConf;
use pingora_core::server::{RunArgs, Server};
use pingora_core::upstreams::peer::HttpPeer;
use pingora_proxy::{ProxyHttp, Session, http_proxy_service};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

struct Noop {
    peer: HttpPeer,
}

#[async_trait]
impl ProxyHttp for Noop {
    type CTX = ();

    fn new_ctx(&self) -> Self::CTX {}

    async fn upstream_peer(
        &self,
        _: &mut Session,
        (): &mut (),
    ) -> pingora_core::Result<Box<HttpPeer>> {
        Ok(Box::new(self.peer.clone()))
    }
}

fn main() -> anyhow::Result<()> {
    let mut args = std::env::args().skip(1);
    let (Some(listen), Some(upstream)) = (args.next(), args.next()) else {
        anyhow::bail!("usage: pingora-noop LISTEN UPSTREAM [h1|h2]");
    };
    let upstream: SocketAddr = upstream.parse().context("UPSTREAM is not an address")?;
    let version = args.next();
    let mut peer = HttpPeer::new(upstream, version.is_some(), "localhost".to_owned());
    if version.as_deref() == Some("h2") {
        peer.options.set_http_version(2, 2);
        peer.options.max_h2_streams = 64;
    }
    let conf = ServerConf {
        threads: 1,
        work_stealing: false,
        grace_period_seconds: Some(0),
        ..ServerConf::default()
    };
    let mut server = Server::new_with_opt_and_conf(None, conf);
    server.bootstrap();
    let mut service = http_proxy_service(&server.configuration, Noop { peer });
    service.add_tcp(&listen);
    server.add_service(service);
    server.run(RunArgs::default());
    Ok(())
}
