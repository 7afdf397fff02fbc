//! Nodes with Postgres as their store and no list of peers.

mod backup;
mod canary;
mod copies;
mod degraded;
mod hosts;
mod key_names;
mod mcp_oauth;
mod moving;
mod objects;
mod outage;
mod pgbouncer;
mod queries;
mod reports;
mod retention;
mod shared_database;
mod sole_user;

crate::stores::store_suite!(crate::isolated::harness::database::SharedPostgres);
