//! Queries for a database that other applications use too.

use tokio_postgres::{Client, Error};

// `IF NOT EXISTS` would need the permission to create schemas even if this one exists.
const SELECT_CREATE: &str = "
    SELECT format('CREATE SCHEMA %I', $1::text)
    WHERE NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1::text::name)";

// Each table is also a type, so an enum of its name is in the way too.
const SELECT_TAKEN: &str = "
    SELECT DISTINCT format('%I.%I', nspname, name)
    FROM (SELECT relname, relnamespace FROM pg_class
        UNION ALL SELECT typname, typnamespace FROM pg_type) AS object (name, namespace)
    JOIN pg_namespace ON pg_namespace.oid = namespace
    WHERE nspname = current_schema() AND name = ANY ($1::text[])
    ORDER BY 1";

// Hosting services give their administrators CREATEROLE in place of SUPERUSER. Such a role counts
// only with a grant of its own, because nobody can revoke the rest.
const SELECT_WRITERS: &str = "
    SELECT DISTINCT rolname::text
    FROM pg_class,
        (SELECT oid, rolname, rolcreaterole FROM pg_roles
            WHERE NOT rolsuper AND rolname NOT IN (current_user, session_user) AND rolname !~ '^pg_'
        UNION ALL SELECT 0, 'public', false) AS other
    WHERE pg_class.oid IN (SELECT to_regclass(name) FROM unnest($1::text[]) AS name)
        AND relkind = 'r' AND other.oid <> relowner
        AND (NOT rolcreaterole OR other.oid IN (SELECT grantee FROM aclexplode(relacl)))
        AND has_schema_privilege(rolname, relnamespace, 'USAGE')
        AND (has_table_privilege(rolname, pg_class.oid, 'DELETE, TRUNCATE, TRIGGER')
            OR has_any_column_privilege(rolname, pg_class.oid, 'INSERT, UPDATE'))
    ORDER BY 1 LIMIT 32";

/// Creates the schema unless it exists.
pub(super) async fn create_schema(client: &Client, schema: &str) -> Result<(), Error> {
    match client.query_opt(SELECT_CREATE, &[&schema]).await? {
        Some(row) => client.batch_execute(row.try_get(0)?).await,
        None => Ok(()),
    }
}

/// Returns those of the names that exist in the current schema.
pub(super) async fn taken(client: &Client, names: &[&str]) -> Result<Vec<String>, Error> {
    let rows = client.query(SELECT_TAKEN, &[&names]).await?;
    rows.iter().map(|row| row.try_get(0)).collect()
}

/// Returns the roles that can change one of the tables, apart from this user, their owner and
/// administrators.
pub(super) async fn other_writers(client: &Client, tables: &[&str]) -> Result<Vec<String>, Error> {
    let rows = client.query(SELECT_WRITERS, &[&tables]).await?;
    rows.iter().map(|row| row.try_get(0)).collect()
}
