//! Limits of HTTP/2 connections.
//!
//! Those that the `h2` crate enforces bound the memory of a connection and end known floods with
//! GOAWAY: too many CONTINUATION frames for the head's size, streams that are reset before they are
//! served, errors that force resets, and small DATA frames. [`FloodDetector`] ends the others.

mod flood;
mod frames;

use std::time::Duration;

pub(super) use flood::FloodDetector;
use pingora_core::apps::HttpServerOptions;
use pingora_core::protocols::http::v2::server::H2Options;

use super::EdgeBounds;

/// Unread body bytes of one stream, and of all streams of a connection. The
/// second limit bounds the memory; the first gives each upload a fair share.
const STREAM_WINDOW: u32 = 256 * 1024;
const CONNECTION_WINDOW: u32 = 1024 * 1024;
/// Unsent response bytes of one stream.
const SEND_BUFFER: usize = 64 * 1024;
/// Reset streams that are tolerated for each concurrent one: before they are served, and afterwards
/// to ignore their late frames. A load balancer sends the cancellations of all its users on one
/// connection, and they pile up while this node is paused.
const RESETS_PER_STREAM: usize = 5;
/// Streams that this side had to reset because of the client's errors.
const ERROR_RESETS: usize = 100;
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

impl EdgeBounds {
    /// How an application behind the edge must serve HTTP/2.
    pub fn h2_options(&self) -> H2Options {
        let resets = RESETS_PER_STREAM * self.max_streams as usize;
        let mut options = H2Options::new();
        options
            .max_header_list_size(u32::try_from(self.head.max_head).unwrap_or(u32::MAX))
            .max_concurrent_streams(self.max_streams)
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_send_buffer_size(SEND_BUFFER)
            .max_pending_accept_reset_streams(resets)
            .max_local_error_reset_streams(Some(ERROR_RESETS))
            .max_concurrent_reset_streams(resets)
            .reset_stream_duration(REMEMBERED_FOR);
        options
    }

    /// The same for all versions of HTTP.
    pub fn server_options(&self) -> HttpServerOptions {
        let mut options = HttpServerOptions::default();
        options.h2c = true;
        options.h2_idle_timeout = Some(self.idle_timeout);
        options
    }
}

#[cfg(test)]
mod tests;
