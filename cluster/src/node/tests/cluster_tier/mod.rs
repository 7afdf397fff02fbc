//! Nodes with Postgres.

mod degraded;
mod member;

use super::*;

/// Makes Postgres refuse usage records, and nothing else.
const FILL_DISK: &str = "
    CREATE FUNCTION disk_full() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
    CREATE TRIGGER disk_full BEFORE INSERT ON usage_record EXECUTE FUNCTION disk_full()";
const FREE_DISK: &str = "DROP FUNCTION disk_full CASCADE";
