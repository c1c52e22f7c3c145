-- Schema version 1. error.rs interprets the QU error codes.

CREATE TABLE @.installation (id text PRIMARY KEY);
INSERT INTO @.installation VALUES (gen_random_uuid());

CREATE TABLE @.shard (
    name text COLLATE "C" PRIMARY KEY,
    holder text,
    epoch bigint NOT NULL DEFAULT 0,
    renewals bigint NOT NULL DEFAULT 0,
    renewed_at timestamptz NOT NULL DEFAULT now(),
    taken_over_at timestamptz NOT NULL DEFAULT 'epoch',
    yielded_at timestamptz NOT NULL DEFAULT 'epoch',
    durability text,
    commits bigint NOT NULL DEFAULT 0,
    -- The highest value of commits that a holder knew to be durable. Later commits may be lost without harm.
    confirmed bigint NOT NULL DEFAULT 0,
    rolled_back boolean NOT NULL DEFAULT false,
    importing boolean NOT NULL DEFAULT false,
    seq bigint NOT NULL DEFAULT 0,
    written_by text
) WITH (fillfactor = 10);

CREATE TABLE @.journal (
    shard text COLLATE "C", stream text COLLATE "C", n bigint, seq bigint NOT NULL, fence bigint NOT NULL,
    kind text NOT NULL, ver int NOT NULL, at bigint NOT NULL, body bytea NOT NULL,
    PRIMARY KEY (shard, stream, n)
);
CREATE TABLE @.head (
    shard text COLLATE "C", stream text COLLATE "C", n bigint NOT NULL, fence bigint NOT NULL, compacted bigint NOT NULL,
    PRIMARY KEY (shard, stream)
);
CREATE TABLE @.snapshot (shard text COLLATE "C", stream text COLLATE "C", body bytea NOT NULL, PRIMARY KEY (shard, stream));
CREATE TABLE @.alerts (shard text COLLATE "C", id bigint, body bytea NOT NULL, PRIMARY KEY (shard, id));
CREATE TABLE @.observed (shard text COLLATE "C", cluster text COLLATE "C", body bytea NOT NULL, PRIMARY KEY (shard, cluster));
CREATE TABLE @.notifications (shard text COLLATE "C" PRIMARY KEY, epoch bigint NOT NULL, revision bigint NOT NULL, body bytea NOT NULL);

CREATE TABLE @.binding (cluster text COLLATE "C" PRIMARY KEY, shard text COLLATE "C" NOT NULL);
CREATE TABLE @.replica (id text COLLATE "C" PRIMARY KEY, details bytea NOT NULL, seen_at timestamptz NOT NULL);
CREATE TABLE @.audit (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, username bytea, body bytea NOT NULL);
CREATE TABLE @.expiring (kind text COLLATE "C", key bytea, expires_at timestamptz NOT NULL, PRIMARY KEY (kind, key));
CREATE TABLE @.secret (name text COLLATE "C" PRIMARY KEY, value bytea NOT NULL);

CREATE FUNCTION @.millis_since(timestamptz) RETURNS bigint LANGUAGE sql AS $$
    SELECT greatest(0, extract(epoch FROM clock_timestamp() - $1) * 1000)::bigint
$$;

CREATE FUNCTION @.durability_problem(mode text) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT CASE
        WHEN current_setting('transaction_isolation') <> 'read committed' THEN
            'default_transaction_isolation must be "read committed"'
        WHEN current_setting('synchronous_commit') = 'off' THEN 'synchronous_commit is off. Set it to on'
        WHEN mode = 'external' THEN NULL
        WHEN current_setting('fsync') = 'off' THEN 'fsync is off. Set it to on'
        WHEN mode = 'single' THEN NULL
        WHEN current_setting('synchronous_standby_names') = '' THEN
            'synchronous_standby_names is empty. Add a synchronous standby, or set `durability` to single or external'
        WHEN current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
            'synchronous_commit does not wait for the standby to flush. Set it to on'
        WHEN current_setting('client_min_messages') = 'error' THEN
            'client_min_messages hides warnings about unreplicated commits. Set it to warning'
    END
$$;

-- Locks the shard until the transaction ends, and fails unless the caller may write to it.
CREATE FUNCTION @.fence(_shard text, _epoch bigint, _confirmed bigint) RETURNS @.shard LANGUAGE plpgsql AS $$
DECLARE
    locked @.shard;
    problem text;
BEGIN
    SELECT * INTO locked FROM @.shard WHERE name = _shard FOR UPDATE;
    IF NOT FOUND OR locked.epoch < _epoch OR locked.commits < _confirmed THEN
        RAISE 'shard % has lost confirmed commits', _shard USING ERRCODE = 'QU002';
    ELSIF locked.epoch > _epoch OR locked.holder IS NULL THEN
        RAISE 'epoch % of shard % has ended', _epoch, _shard USING ERRCODE = 'QU001';
    END IF;
    problem := @.durability_problem(locked.durability);
    IF problem IS NOT NULL THEN
        RAISE '%', problem USING ERRCODE = 'QU003';
    END IF;
    RETURN locked;
END $$;

-- Returns no row if the lease has changed since the caller read it.
CREATE FUNCTION @.acquire(_shard text, _epoch bigint, _renewals bigint, _holder text, _durability text, _stale boolean)
RETURNS SETOF @.shard LANGUAGE plpgsql AS $$
BEGIN
    IF _stale THEN
        -- A client that was paused in the middle of a request can hold the row lock. The age limit spares other standbys.
        PERFORM pg_terminate_backend(a.pid) FROM @.shard s JOIN pg_stat_activity a ON a.backend_xid = s.xmax
        WHERE (s.name, s.epoch, s.renewals) = (_shard, _epoch, _renewals) AND a.xact_start < now() - interval '2 seconds';
    END IF;
    INSERT INTO @.shard (name) VALUES (_shard) ON CONFLICT DO NOTHING;
    UPDATE @.shard SET
        holder = _holder, durability = _durability, renewed_at = clock_timestamp(),
        -- A plain counter would repeat after the database is restored from a backup.
        epoch = greatest(epoch + 1, @.millis_since('epoch')),
        taken_over_at = CASE WHEN holder IS NULL THEN taken_over_at ELSE clock_timestamp() END
    WHERE (name, epoch, renewals) = (_shard, _epoch, _renewals) RETURNING epoch INTO _epoch;
    IF FOUND THEN
        RETURN NEXT @.fence(_shard, _epoch, 0);
    END IF;
END $$;

-- One group commit. Arrays with the same prefix are the columns of one table.
-- Disabling sorts keeps the cached plan for the last alert on the index.
CREATE FUNCTION @.write(
    _shard text, _epoch bigint, _confirmed bigint, _commits bigint, _seq bigint, _version text,
    entry_stream text[], entry_n bigint[], entry_seq bigint[], entry_fence bigint[],
    entry_kind text[], entry_ver bigint[], entry_at bigint[], entry_body bytea[],
    head_stream text[], head_n bigint[], head_fence bigint[], head_compacted bigint[],
    snapshot_stream text[], snapshot_body bytea[],
    alert_id bigint[], alert_body bytea[], deleted_alerts bigint[],
    observed_cluster text[], observed_body bytea[]
) RETURNS void LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    last_alert bigint;
BEGIN
    IF (@.fence(_shard, _epoch, _confirmed)).commits <> _commits THEN
        RAISE 'a later write to shard % has superseded this one', _shard;
    END IF;
    UPDATE @.shard SET commits = commits + 1, confirmed = _confirmed, seq = _seq, written_by = _version WHERE name = _shard;
    IF cardinality(entry_n) > 0 THEN
        INSERT INTO @.journal
        SELECT _shard, * FROM unnest(entry_stream, entry_n, entry_seq, entry_fence, entry_kind, entry_ver, entry_at, entry_body);
    END IF;
    IF cardinality(head_n) > 0 THEN
        INSERT INTO @.head SELECT _shard, * FROM unnest(head_stream, head_n, head_fence, head_compacted)
        ON CONFLICT (shard, stream) DO UPDATE SET n = excluded.n, fence = excluded.fence, compacted = excluded.compacted;
    END IF;
    IF cardinality(snapshot_stream) > 0 THEN
        INSERT INTO @.snapshot SELECT _shard, * FROM unnest(snapshot_stream, snapshot_body)
        ON CONFLICT (shard, stream) DO UPDATE SET body = excluded.body;
    END IF;
    IF cardinality(alert_id) > 0 THEN
        -- New alerts have the highest ids, and a plain insert is much cheaper than an upsert.
        SELECT id INTO last_alert FROM @.alerts WHERE shard = _shard ORDER BY id DESC LIMIT 1;
        IF last_alert >= ANY (alert_id) THEN
            INSERT INTO @.alerts SELECT _shard, * FROM unnest(alert_id, alert_body) a (id, body) WHERE id <= last_alert
            ON CONFLICT (shard, id) DO UPDATE SET body = excluded.body;
        END IF;
        INSERT INTO @.alerts SELECT _shard, * FROM unnest(alert_id, alert_body) a (id, body)
        WHERE last_alert IS NULL OR id > last_alert;
    END IF;
    IF cardinality(deleted_alerts) > 0 THEN
        -- EXECUTE plans each call. A plan that was cached while the table was small would scan all of it.
        EXECUTE 'DELETE FROM @.alerts WHERE shard = $1 AND id = ANY ($2)' USING _shard, deleted_alerts;
    END IF;
    IF cardinality(observed_cluster) > 0 THEN
        INSERT INTO @.observed SELECT _shard, * FROM unnest(observed_cluster, observed_body)
        ON CONFLICT (shard, cluster) DO UPDATE SET body = excluded.body;
    END IF;
END $$;

CREATE FUNCTION @.renew(_shard text, _epoch bigint, _confirmed bigint) RETURNS void LANGUAGE sql AS $$
    SELECT @.fence(_shard, _epoch, _confirmed);
    UPDATE @.shard SET renewals = renewals + 1, renewed_at = clock_timestamp(), confirmed = greatest(confirmed, _confirmed)
    WHERE name = _shard;
$$;

-- Invalidates every write that is still in flight. Once this commit is replicated, so is every earlier one.
CREATE FUNCTION @.settle(_shard text, _epoch bigint, _confirmed bigint) RETURNS @.shard LANGUAGE sql AS $$
    SELECT @.fence(_shard, _epoch, _confirmed);
    UPDATE @.shard SET commits = commits + 1 WHERE name = _shard RETURNING *;
$$;

-- Requires an empty shard, or one with an incomplete import, which is discarded.
CREATE FUNCTION @.begin_import(_shard text, _epoch bigint, _confirmed bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    locked @.shard := @.fence(_shard, _epoch, _confirmed);
BEGIN
    IF NOT locked.importing AND locked.written_by IS NOT NULL THEN
        RAISE 'shard % already contains data. Copy into a new shard or schema', _shard USING ERRCODE = 'QU004';
    END IF;
    DELETE FROM @.journal WHERE shard = _shard;
    DELETE FROM @.head WHERE shard = _shard;
    DELETE FROM @.snapshot WHERE shard = _shard;
    DELETE FROM @.alerts WHERE shard = _shard;
    DELETE FROM @.observed WHERE shard = _shard;
    DELETE FROM @.binding WHERE shard = _shard;
    UPDATE @.shard SET importing = true WHERE name = _shard;
END $$;

-- Moves clusters with their history, and releases both shards.
CREATE FUNCTION @.move_clusters(
    _from text, _from_epoch bigint, _confirmed bigint, _to text, _to_epoch bigint,
    _clusters text[], _streams text[], _alerts bigint[]
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    source @.shard := @.fence(_from, _from_epoch, _confirmed);
    target @.shard := @.fence(_to, _to_epoch, 0);
    missing text;
    entries bigint;
    last_alert bigint := (SELECT coalesce(max(id), 0) FROM @.alerts WHERE shard = _to);
BEGIN
    IF source.importing OR target.importing THEN
        RAISE 'a shard contains an incomplete copy. Run `quorate store copy` again' USING ERRCODE = 'QU004';
    END IF;
    SELECT c INTO missing FROM unnest(_clusters) c WHERE NOT EXISTS (SELECT FROM @.binding WHERE cluster = c AND shard = _from);
    IF FOUND THEN
        RAISE 'cluster % does not belong to shard %', missing, _from USING ERRCODE = 'QU004';
    END IF;
    WITH moved AS (DELETE FROM @.journal WHERE shard = _from AND stream = ANY (_streams) RETURNING *)
    INSERT INTO @.journal SELECT _to, stream, n, target.seq + row_number() OVER (ORDER BY seq), fence, kind, ver, at, body FROM moved;
    GET DIAGNOSTICS entries = ROW_COUNT;
    WITH moved AS (DELETE FROM @.alerts WHERE shard = _from AND id = ANY (_alerts) RETURNING *)
    INSERT INTO @.alerts SELECT _to, last_alert + row_number() OVER (ORDER BY id), body FROM moved;
    UPDATE @.head SET shard = _to WHERE shard = _from AND stream = ANY (_streams);
    UPDATE @.snapshot SET shard = _to WHERE shard = _from AND stream = ANY (_streams);
    UPDATE @.observed SET shard = _to WHERE shard = _from AND cluster = ANY (_clusters);
    UPDATE @.binding SET shard = _to WHERE cluster = ANY (_clusters);
    -- The moved clusters' agents have recorded the source's epoch and refuse a lower one.
    UPDATE @.shard SET
        seq = seq + entries, epoch = greatest(epoch, source.epoch) + 1, written_by = coalesce(written_by, source.written_by),
        taken_over_at = greatest(taken_over_at, source.taken_over_at), rolled_back = rolled_back OR source.rolled_back
    WHERE name = _to;
    UPDATE @.shard SET holder = NULL, commits = commits + 1 WHERE name IN (_from, _to);
END $$;

-- After an alert storm the statistics are stale, and the planner would sort the whole shard for every page.
CREATE FUNCTION @.alerts_from(_shard text, _from bigint, _limit bigint) RETURNS SETOF @.alerts
LANGUAGE sql STABLE SET enable_sort = off AS $$
    SELECT * FROM @.alerts WHERE shard = _shard AND id >= _from ORDER BY id LIMIT _limit
$$;
