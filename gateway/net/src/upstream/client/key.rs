//! The settings of a client.

use std::time::Duration;

use http::uri::{Authority, Scheme};
use http::{HeaderValue, Uri};
use outbound::OutboundProxy;

use super::ClientTls;
use crate::upstream::{EgressRule, Http2, Timeouts, UpstreamError};

/// Everything that makes two connections interchangeable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::upstream) struct ClientKey {
    pub scheme: Scheme,
    pub authority: Authority,
    pub rule: EgressRule,
    pub connect_timeout: Duration,
    pub dead_connection_timeout: Duration,
    pub tls: ClientTls,
    pub proxy: ProxyChoice,
    pub http2: Http2,
}

/// Which outbound proxy a client uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum ProxyChoice {
    /// The one that the rules of the process select, if any.
    #[default]
    Default,
    /// None.
    Direct,
    /// This one, at the addresses that the rule allows.
    Own(OutboundProxy, EgressRule),
}

impl ClientKey {
    /// The default settings for the origin of a URL.
    pub(in crate::upstream) fn new(
        url: &Uri,
        rule: EgressRule,
        connect_timeout: Duration,
    ) -> Result<Self, UpstreamError> {
        let refuse = |reason| UpstreamError::BaseUrl {
            // The rest may have a password.
            url: url.host().unwrap_or_default().to_owned(),
            reason,
        };
        let scheme = url
            .scheme()
            .filter(|it| [Scheme::HTTP, Scheme::HTTPS].contains(it));
        let scheme = scheme.ok_or_else(|| refuse("must begin with http:// or https://"))?;
        let authority = url.authority().filter(|it| !it.host().is_empty());
        let authority = authority.ok_or_else(|| refuse("has no host"))?;
        if authority.as_str().contains('@') {
            return Err(refuse("must not contain a user or password"));
        }
        Ok(ClientKey {
            scheme: scheme.clone(),
            authority: authority.clone(),
            rule,
            connect_timeout,
            dead_connection_timeout: Timeouts::DEFAULT_DEAD_CONNECTION,
            tls: ClientTls::default(),
            proxy: ProxyChoice::Default,
            http2: Http2::Auto,
        })
    }

    /// The server, as `host:port`.
    pub(super) fn address(&self) -> String {
        let port = self.authority.port_u16().unwrap_or(self.default_port());
        format!("{}:{port}", self.authority.host())
    }

    pub(super) fn host_header(&self) -> HeaderValue {
        let host = if self.authority.port_u16() == Some(self.default_port()) {
            self.authority.host()
        } else {
            self.authority.as_str()
        };
        // An authority has only characters that a header allows.
        HeaderValue::from_str(host).unwrap_or(HeaderValue::from_static(""))
    }

    /// The proxy, and the addresses that it may have.
    pub(super) fn selected_proxy(&self) -> Option<(OutboundProxy, EgressRule)> {
        match &self.proxy {
            ProxyChoice::Direct => None,
            ProxyChoice::Own(proxy, rule) => Some((proxy.clone(), rule.clone())),
            ProxyChoice::Default => {
                let origin = format!("{}://{}", self.scheme, self.authority)
                    .parse()
                    .ok()?;
                Some((
                    OutboundProxy::default_for(&origin)?,
                    EgressRule::AllowPrivate,
                ))
            }
        }
    }

    pub(super) fn may_use_http2(&self) -> bool {
        match self.http2 {
            Http2::Auto => self.scheme == Scheme::HTTPS,
            Http2::PriorKnowledge => true,
            Http2::Never => false,
        }
    }

    fn default_port(&self) -> u16 {
        if self.scheme == Scheme::HTTPS {
            443
        } else {
            80
        }
    }
}
