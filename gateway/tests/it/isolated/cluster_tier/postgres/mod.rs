//! Nodes with Postgres as their store that form no cluster.

mod backup;
mod canary;
mod degraded;
mod hosts;
mod key_names;
mod mcp_oauth;
mod moving;
mod objects;
mod outage;
mod queries;
mod retention;
mod shared_database;

crate::stores::store_suite!(crate::isolated::harness::database::SharedPostgres);
