//! Sites behind load balancers, on links that take minutes, and with the previous release.

mod balancers;
mod footprint;
mod link;
pub mod previous_release;
