//! Clusters with a browser or a load balancer.

mod console;
mod haproxy;
