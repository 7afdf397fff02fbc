-- True for the small share of a site that does not use the budget. Null for nodes.
ALTER TABLE limit_lease ADD COLUMN is_idle BOOLEAN;

-- The boot number 2 marks the leases of edge sites, which far outnumber those of nodes.
CREATE INDEX limit_lease_of_nodes ON limit_lease (counter) WHERE boot <> 2;
CREATE INDEX limit_lease_of_sites ON limit_lease (node) WHERE boot = 2;

-- What each site has spent of a budget lately. The amount decays from spent_at on.
CREATE TABLE site_use (
    counter  TEXT COLLATE "C" NOT NULL,
    site     TEXT             NOT NULL,
    amount   DOUBLE PRECISION NOT NULL, -- only a weight
    spent_at TIMESTAMPTZ      NOT NULL,
    PRIMARY KEY (counter, site)
) WITH (fillfactor = 60);

INSERT INTO site_use
SELECT counter, substr(name, length('site/') + 1), sum(settled[1]), now() FROM limit_lease
WHERE boot = 2 AND settled[1] > 0 GROUP BY counter, name;

-- The most that all sites together may have taken. Nodes keep a copy for outages of Postgres.
CREATE TABLE site_total (
    counter       TEXT COLLATE "C" NOT NULL,
    period        BIGINT NOT NULL,
    amount        BIGINT NOT NULL,
    version       BIGINT NOT NULL,
    -- Unlike a time, a transaction id lets a reader find every change, however late it was committed.
    changed_by    BIGINT NOT NULL,
    expires_at_ms BIGINT NOT NULL,
    PRIMARY KEY (counter, period)
);
CREATE INDEX site_total_by_change ON site_total (changed_by);

CREATE FUNCTION sum_site_leases(of_counter TEXT, of_period BIGINT) RETURNS VOID
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1953854066, hashtext(of_counter) & 63);
    INSERT INTO site_total AS known
    SELECT of_counter, of_period, least(sum(greatest(recorded, most)), 9223372036854775807), 1,
        txid_current(), max(expires_at_ms)
    FROM (
        SELECT boot AS holder, greatest(amount, live) AS recorded FROM counter_cells
        WHERE counter = of_counter AND epoch = of_period AND num_nonnulls(site_changed_at) = 1
    ) AS cell FULL JOIN (
        -- Both filters are written so that the plan uses the primary key, and no partial index.
        SELECT holder, expires_at_ms,
            settled[1]::numeric + CASE WHEN lapses_at IS NULL THEN leased ELSE 0 END AS most
        FROM limit_lease WHERE counter = of_counter AND period = of_period AND boot + 0 = 2
    ) AS lease USING (holder)
    HAVING count(most) > 0
    ON CONFLICT (counter, period) DO UPDATE SET
        amount = excluded.amount, version = known.version + 1, changed_by = excluded.changed_by
    WHERE known.amount <> excluded.amount;
END
$$;

-- Running nodes wait for this migration while they hold the locks of the function above.
INSERT INTO site_total
SELECT counter, period, least(sum(greatest(recorded, most)), 9223372036854775807), 1, txid_current(),
    max(expires_at_ms)
FROM (
    SELECT counter, epoch AS period, boot AS holder, greatest(amount, live) AS recorded FROM counter_cells
    WHERE site_changed_at IS NOT NULL
) AS cell FULL JOIN (
    SELECT counter, period, holder, expires_at_ms,
        settled[1]::numeric + CASE WHEN lapses_at IS NULL THEN leased ELSE 0 END AS most
    FROM limit_lease WHERE boot = 2
) AS lease USING (counter, period, holder)
GROUP BY counter, period HAVING count(most) > 0;

-- As in migration 11, and it also keeps is_idle and site_total, for callers of any version.
CREATE OR REPLACE FUNCTION lease_limits(claims JSON, stranded_after INTERVAL)
RETURNS TABLE (granted BIGINT, taken BIGINT, others JSON)
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    claim RECORD;
    free NUMERIC;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'strict limits need the isolation level READ COMMITTED';
    END IF;
    -- Limits share 64 locks, because a lock for each could fill the server's lock table.
    PERFORM pg_advisory_xact_lock(1953854066, bucket) FROM (
        SELECT DISTINCT hashtext(counter) & 63 AS bucket
        FROM json_to_recordset(claims) AS (counter TEXT) ORDER BY 1) AS buckets;
    FOR claim IN SELECT * FROM json_to_recordset(claims) AS (
        counter TEXT COLLATE "C", period BIGINT, holder BIGINT, node UUID, boot BIGINT, name TEXT,
        version BIGINT, epochs BIGINT[], settled BIGINT[], leased BIGINT, held BIGINT,
        last_epoch BIGINT, expires_at_ms BIGINT, ttl_seconds BIGINT, kept BIGINT, needed BIGINT,
        smallest BIGINT, room BIGINT, nodes BIGINT, from_epoch BIGINT, to_epoch BIGINT, is_idle BOOLEAN)
    LOOP
        IF claim.room IS NOT NULL THEN
            WITH cell AS (
                SELECT boot AS holder, sum(greatest(amount, live)) AS total FROM counter_cells
                WHERE counter = claim.counter AND epoch BETWEEN claim.from_epoch AND claim.to_epoch
                GROUP BY boot
            ), lease AS MATERIALIZED (
                SELECT holder, node, boot, held, renewed_at,
                    (SELECT coalesce(sum(amount), 0) FROM unnest(epochs, settled) AS part (epoch, amount)
                        WHERE epoch BETWEEN claim.from_epoch AND claim.to_epoch) AS settled,
                    CASE WHEN last_epoch < claim.from_epoch OR lapses_at <= now() THEN 0
                        ELSE leased END AS leased
                FROM limit_lease WHERE counter = claim.counter AND period = claim.period
            ), other AS (
                -- Usage that was stored after a claim came out of its lease.
                SELECT *, greatest(total, settled) AS used, settled + leased AS most
                FROM cell FULL JOIN lease USING (holder) WHERE holder <> claim.holder
            )
            SELECT least(coalesce(sum(greatest(used, most)), 0), 9223372036854775807),
                coalesce(json_agg(json_build_array(node, boot, most - used,
                    greatest(most - greatest(used, settled + held), 0),
                    renewed_at <= now() - stranded_after))
                    -- A site needs this list only if a request waits.
                    FILTER (WHERE most > used AND (claim.is_idle IS NULL OR claim.smallest > 0)), '[]')
            INTO taken, others FROM other;
            free := greatest(claim.room - taken, 0);
            granted := least(free, claim.leased, greatest(claim.kept, CASE WHEN free >= claim.smallest
                THEN claim.needed + div(greatest(free - claim.needed, 0), 2.0 * greatest(claim.nodes, 1))
                END));
            claim.leased := greatest(granted, claim.kept);
        END IF;
        INSERT INTO limit_lease AS known VALUES (
            claim.counter, claim.period, claim.holder, claim.node, claim.boot, claim.name,
            claim.version, claim.epochs, claim.settled, claim.leased, claim.held, claim.last_epoch,
            claim.expires_at_ms, now(), now() + claim.ttl_seconds * INTERVAL '1 second', NULL, claim.is_idle)
        ON CONFLICT (counter, period, holder) DO UPDATE SET
            version = excluded.version, epochs = excluded.epochs, settled = excluded.settled,
            leased = excluded.leased, held = excluded.held, last_epoch = excluded.last_epoch,
            expires_at_ms = excluded.expires_at_ms, renewed_at = excluded.renewed_at,
            lapses_at = excluded.lapses_at, is_idle = excluded.is_idle
        -- A peer may have reported a request before it arrives.
        WHERE known.version < excluded.version
            OR known.version = excluded.version AND claim.room IS NOT NULL;
        IF claim.room IS NOT NULL THEN
            IF NOT FOUND THEN
                granted := 0;
            END IF;
            RETURN NEXT;
        END IF;
        -- Only the allowance of a site lapses by time, and no node competes for that.
        IF claim.boot = 2 AND claim.ttl_seconds IS NULL THEN
            PERFORM sum_site_leases(claim.counter, claim.period);
        END IF;
    END LOOP;
END
$$;
