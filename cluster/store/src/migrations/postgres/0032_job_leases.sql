-- A process that shuts down leaves a lease for its pending jobs, such as batches, which lapses after 80 s. No
-- other lease of a node lapses after more than a minute. Such a lease now counts for as long as a job of its
-- node has had no watcher since then. The rest is as in migration 17.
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
                    CASE WHEN last_epoch < claim.from_epoch THEN 0
                        WHEN lapses_at IS NULL OR lapses_at > now() THEN leased
                        WHEN leased > 0 AND lapses_at > renewed_at + INTERVAL '1 minute' AND EXISTS (
                            SELECT FROM stored_object WHERE job IS NOT NULL AND job_node = known.node
                                AND job_until_ms <= (extract(epoch FROM lapses_at) * 1000)::bigint) THEN leased
                        ELSE 0 END AS leased
                FROM limit_lease AS known WHERE counter = claim.counter AND period = claim.period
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
