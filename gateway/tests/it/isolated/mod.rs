//! The tests that need more than the build tools. They run in the namespaces of `scripts/isolated`.
//!
//! Their harness is private, so a test of `make test` that uses Postgres or a fleet does not compile.

mod clients_tier;
mod cluster_tier;
mod harness;
