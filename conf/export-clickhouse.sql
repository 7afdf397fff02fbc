-- Loads Tyr's export into ClickHouse, applies its erasures, and returns the days that differ from their manifests.
-- Pass the export's address and a key that may read it, and repeat the script as often as you like:
--   clickhouse-client --queries-file conf/export-clickhouse.sql --param_key=KEY --param_secret=SECRET \
--     --param_url=https://BUCKET.s3.REGION.amazonaws.com/PREFIX

-- A load that fails midway is repeated. Its duplicates are merged below.
CREATE TABLE IF NOT EXISTS usage (
    request_id String, started_at_ms UInt64, key String, person String, team String, customer String, user String,
    provider String, model_served String, status UInt16, basis String, cost_nano_usd UInt64,
    usage Map(String, UInt64), tags Map(String, String), session String, agent String, file String,
    day Date MATERIALIZED toDate(intDiv(started_at_ms, 1000), 'UTC')
) ENGINE = ReplacingMergeTree PARTITION BY toMonday(day) ORDER BY (day, request_id);

CREATE TABLE IF NOT EXISTS loaded (file String) ENGINE = MergeTree ORDER BY file;

-- Manifests and erasures are read before the records, so that none of their records can be missing.
CREATE OR REPLACE TABLE manifests ENGINE = MergeTree ORDER BY day AS
SELECT day, toUInt32(splitByChar('.', _file)[2]) AS revision, records, cost_nano_usd, gaps
FROM s3({url:String} || '/days/*.json', {key:String}, {secret:String}, 'JSONEachRow',
    'day Date, records UInt64, cost_nano_usd UInt64, gaps Array(Map(String, String))')
ORDER BY revision DESC LIMIT 1 BY day;

CREATE OR REPLACE TABLE erasures ENGINE = MergeTree ORDER BY at_ms AS
SELECT * FROM s3({url:String} || '/erasures/*.json', {key:String}, {secret:String}, 'JSONEachRow',
    'at_ms UInt64, salt String, sha256 String, team String, customer String, pseudonym String');

INSERT INTO usage
SELECT *, _file FROM s3({url:String} || '/usage/*.jsonl.gz', {key:String}, {secret:String}, 'JSONEachRow',
    'request_id String, started_at_ms UInt64, key String, person String, team String, customer String, user String,
    provider String, model_served String, status UInt16, basis String, cost_nano_usd UInt64,
    usage Map(String, UInt64), tags Map(String, String), session String, agent String')
WHERE _file > (SELECT max(file) FROM loaded);

INSERT INTO loaded SELECT max(file) FROM usage;

-- An erased record is inserted again with the pseudonym. The merge then removes the row with the name.
INSERT INTO usage
SELECT old.* REPLACE (
    named.pseudonym AS user, if(old.session = '', '', named.pseudonym) AS session, '' AS agent,
    mapApply((tag, value) -> (tag, if(value = named.name, named.pseudonym, value)), old.tags) AS tags
)
FROM usage AS old JOIN (
    SELECT * FROM (SELECT DISTINCT user AS name FROM usage) AS users CROSS JOIN erasures
    WHERE lower(hex(SHA256(salt || name))) = sha256
) AS named ON old.user = named.name
WHERE old.started_at_ms <= named.at_ms
    AND (named.team = '' OR named.team = old.team) AND (named.customer = '' OR named.customer = old.customer);

OPTIMIZE TABLE usage FINAL SETTINGS optimize_skip_merged_partitions = 1;

SELECT day, records, cost_nano_usd, loaded_records, loaded_nano_usd
FROM manifests LEFT JOIN (
    SELECT day, count() AS loaded_records, sum(cost_nano_usd) AS loaded_nano_usd FROM usage GROUP BY day
) AS found USING (day)
WHERE records != loaded_records OR cost_nano_usd != loaded_nano_usd;
