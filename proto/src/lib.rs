//! Messages between nodes; generated code only.
//!
//! The `.proto` files beside `src` are the source; the test `bootstrap` holds the generated code to
//! them and, with `UPDATE_EXPECT=1`, writes it anew.

/// Messages and service of the link between two nodes.
#[allow(
    missing_debug_implementations,
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod v1 {
    include!("gen/tyr.cluster.v1.rs");
}

/// Messages and service of a broker.
#[allow(
    missing_debug_implementations,
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod broker {
    include!("gen/tyr.broker.v1.rs");
}

/// Messages and service between an edge site and its hub.
#[allow(
    missing_debug_implementations,
    unreachable_pub,
    clippy::all,
    clippy::too_many_lines,
    reason = "generated"
)]
pub mod site {
    include!("gen/tyr.site.v1.rs");
}

pub use prost::Message;
