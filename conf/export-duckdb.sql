-- Loads Tyr's export into DuckDB, applies its erasures, and returns the days that differ from their manifests.
-- Set the export's URL first, and repeat the script as often as you like:
--   duckdb usage.duckdb -cmd "SET VARIABLE url = '/var/lib/tyr/export'" < conf/export-duckdb.sql
BEGIN;

CREATE TABLE IF NOT EXISTS usage (
    request_id VARCHAR, started_at_ms BIGINT, key VARCHAR, person VARCHAR, team VARCHAR, customer VARCHAR,
    "user" VARCHAR, provider VARCHAR, model_served VARCHAR, status INTEGER, basis VARCHAR, cost_nano_usd UBIGINT,
    usage MAP(VARCHAR, UBIGINT), tags MAP(VARCHAR, VARCHAR), session VARCHAR, agent VARCHAR, file VARCHAR, day DATE
);

-- Manifests and erasures are read before the records, so that none of their records can be missing.
CREATE OR REPLACE TABLE manifests AS
SELECT (content ->> 'day')::DATE AS day, split_part(parse_filename(filename), '.', 2)::INTEGER AS revision,
    (content ->> 'records')::UBIGINT AS records, (content ->> 'cost_nano_usd')::UBIGINT AS cost_nano_usd,
    content -> 'gaps' AS gaps
FROM read_text(getvariable('url') || '/days/*.json')
QUALIFY revision = max(revision) OVER (PARTITION BY day);

CREATE OR REPLACE TEMPORARY TABLE erasures AS
SELECT unnest(from_json(content, '{"at_ms": "BIGINT", "salt": "VARCHAR", "sha256": "VARCHAR", "team": "VARCHAR",
    "customer": "VARCHAR", "pseudonym": "VARCHAR"}'))
FROM read_text(getvariable('url') || '/erasures/*.json');

-- The last loaded file is loaded again, because DuckDB refuses an empty list of files.
SET VARIABLE last = (SELECT coalesce(max(file), '') FROM usage);
SET VARIABLE files = (
    SELECT list(file) FROM glob(getvariable('url') || '/usage/*.jsonl.gz')
    WHERE parse_filename(file) >= getvariable('last')
);
DELETE FROM usage WHERE file = getvariable('last');
INSERT INTO usage BY NAME
SELECT * EXCLUDE (filename), parse_filename(filename) AS file, epoch_ms(started_at_ms)::DATE AS day
FROM read_ndjson(getvariable('files'), filename = true, columns = {
    request_id: 'VARCHAR', started_at_ms: 'BIGINT', key: 'VARCHAR', person: 'VARCHAR', team: 'VARCHAR',
    customer: 'VARCHAR', "user": 'VARCHAR', provider: 'VARCHAR', model_served: 'VARCHAR', status: 'INTEGER',
    basis: 'VARCHAR', cost_nano_usd: 'UBIGINT', usage: 'MAP(VARCHAR, UBIGINT)', tags: 'MAP(VARCHAR, VARCHAR)',
    session: 'VARCHAR', agent: 'VARCHAR'
});

UPDATE usage SET
    "user" = erased.pseudonym, session = if(session IS NULL, NULL, erased.pseudonym), agent = NULL,
    tags = map(map_keys(tags), [if(tag = erased.name, erased.pseudonym, tag) FOR tag IN map_values(tags)])
FROM (
    SELECT * FROM (SELECT DISTINCT "user" AS name FROM usage) JOIN erasures ON sha256(salt || name) = sha256
) AS erased
WHERE "user" = erased.name AND started_at_ms <= erased.at_ms
    AND (erased.team IS NULL OR erased.team = usage.team)
    AND (erased.customer IS NULL OR erased.customer = usage.customer);

COMMIT;

SELECT day, records, cost_nano_usd, loaded_records, loaded_nano_usd
FROM manifests LEFT JOIN (
    SELECT day, count(*) AS loaded_records, sum(cost_nano_usd) AS loaded_nano_usd FROM usage GROUP BY day
) USING (day)
WHERE records <> coalesce(loaded_records, 0) OR cost_nano_usd <> coalesce(loaded_nano_usd, 0);
