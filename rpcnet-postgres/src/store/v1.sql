-- One row.
CREATE TABLE rpcnet.record_store (
    id boolean PRIMARY KEY DEFAULT true CHECK (id),
    secret uuid NOT NULL,           -- the key of the hashes in rpcnet.records
    forgotten timestamptz NOT NULL  -- requests that ended before this time may have no record
);
INSERT INTO rpcnet.record_store (secret, forgotten) VALUES (
    encode(substr(sha256(uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())), 1, 16), 'hex')::uuid,
    clock_timestamp()
);

-- A commit changes no indexed column, and the pages have room for its new row. So it adds no index entry, which would conflict with
-- unrelated SERIALIZABLE transactions. For the same reason, the functions avoid sequential scans, also while the table is small.
CREATE TABLE rpcnet.records (
    id uuid PRIMARY KEY,
    fingerprint uuid NOT NULL,
    value_fingerprint uuid NOT NULL,
    fence bigint NOT NULL,
    token bigint NOT NULL,          -- random: identifies a claim whose result was lost
    ends_at timestamptz NOT NULL,   -- the end of the first lease while it runs, then the end of the request
    check_at timestamptz NOT NULL,  -- when rpcnet.expire looks at the row
    kept_for interval NOT NULL,     -- the window of the server that claimed it
    is_rerun boolean NOT NULL,
    state text NOT NULL,            -- running, responded or unknown
    response bytea                  -- NULL if it was too large
) WITH (fillfactor = 70);
CREATE INDEX ON rpcnet.records (check_at);

-- A renewal in rpcnet.records would fail the commit of a handler under REPEATABLE READ.
CREATE TABLE rpcnet.renewals (id uuid PRIMARY KEY, fence bigint NOT NULL, ends_at timestamptz NOT NULL);

CREATE FUNCTION rpcnet.end_of(r rpcnet.records) RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT greatest(r.ends_at, (SELECT n.ends_at FROM rpcnet.renewals n WHERE n.id = r.id AND n.fence = r.fence AND r.state = 'running'))
$$;

-- Looks up a request, and records it as running if it is new. A repeated call with the same token has the same result.
CREATE FUNCTION rpcnet.claim(
    p_secret uuid, p_id uuid, p_fingerprint uuid, p_value_fingerprint uuid, p_token bigint, p_may_rerun boolean,
    p_lease interval, p_window interval,
    OUT result text, OUT new_fence bigint, OUT stored_response bytea, OUT complete_for_micros bigint
) LANGUAGE plpgsql SET enable_seqscan = off SET lock_timeout = '500ms' AS $$
DECLARE
    r rpcnet.records;
    v_now timestamptz := clock_timestamp();
    v_store rpcnet.record_store;
BEGIN
    -- Not from a sequence, which returns the same numbers again after a failover that has lost writes.
    new_fence := (extract(epoch FROM v_now) * 1000000)::bigint * 1024 + (p_token & 1023);

    SELECT * INTO r FROM rpcnet.records WHERE id = p_id;
    IF NOT FOUND THEN
        INSERT INTO rpcnet.records VALUES (
            p_id, p_fingerprint, p_value_fingerprint, new_fence, p_token, v_now + p_lease, v_now + p_window, p_window,
            false, 'running', NULL
        ) ON CONFLICT DO NOTHING;
        result := CASE WHEN FOUND THEN 'run' ELSE 'in_flight' END;
    ELSIF r.fingerprint <> p_fingerprint AND r.value_fingerprint <> p_value_fingerprint THEN
        result := 'arguments_mismatch';
    ELSIF r.state = 'responded' THEN
        result := 'responded';
        stored_response := r.response;
    ELSIF r.state = 'running' AND r.token = p_token THEN
        result := CASE WHEN r.is_rerun THEN 'rerun' ELSE 'run' END;
        new_fence := r.fence;
    ELSIF r.state = 'running' AND rpcnet.end_of(r) > v_now THEN
        result := 'in_flight';
    ELSE
        -- A handler that is committing holds the lock. The server asks again.
        PERFORM FROM rpcnet.records WHERE id = p_id AND fence = r.fence AND state = r.state FOR UPDATE SKIP LOCKED;
        result := CASE WHEN NOT FOUND THEN 'in_flight' WHEN p_may_rerun THEN 'rerun' ELSE 'outcome_unknown' END;

        IF result = 'rerun' THEN
            new_fence := greatest(new_fence, r.fence + 1);
            UPDATE rpcnet.records SET fence = new_fence, token = p_token, ends_at = v_now + p_lease,
                kept_for = greatest(kept_for, p_window), is_rerun = true, state = 'running' WHERE id = p_id;
        END IF;
    END IF;

    -- After the look-up, so that it covers a record that was removed just before.
    SELECT * INTO v_store FROM rpcnet.record_store WHERE id AND secret = p_secret;
    IF NOT FOUND THEN
        RAISE 'the store was created anew' USING ERRCODE = 'RN001';
    END IF;
    complete_for_micros := extract(epoch FROM v_now - v_store.forgotten) * 1000000;
END $$;

-- Undoes claims whose result the server has not received.
CREATE FUNCTION rpcnet.release(p_ids uuid[], p_tokens bigint[]) RETURNS void
LANGUAGE sql SET enable_seqscan = off SET lock_timeout = '500ms' AS $$
    DELETE FROM rpcnet.records WHERE id = ANY (p_ids) AND token = ANY (p_tokens) AND state = 'running' AND NOT is_rerun;
    UPDATE rpcnet.records SET state = 'unknown', ends_at = clock_timestamp()
        WHERE id = ANY (p_ids) AND token = ANY (p_tokens) AND state = 'running';
$$;

CREATE FUNCTION rpcnet.renew(p_id uuid, p_fence bigint, p_lease interval) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET lock_timeout = '500ms' AS $$
BEGIN
    -- A lease would hardly outlast the restart of the database.
    PERFORM set_config('synchronous_commit', 'off', true);
    INSERT INTO rpcnet.renewals SELECT id, fence, clock_timestamp() + p_lease FROM rpcnet.records WHERE id = p_id AND fence = p_fence
        ON CONFLICT (id) DO UPDATE SET fence = excluded.fence, ends_at = excluded.ends_at;
    RETURN FOUND;
END $$;

-- Records the response in the transaction of a handler. Returns false if another execution has taken over: roll back then.
-- The row stays locked, so PostgreSQL ends the transaction if the handler pauses for longer than p_idle_millis.
CREATE FUNCTION rpcnet.complete(p_id uuid, p_fence bigint, p_response bytea, p_idle_millis integer DEFAULT 3000) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    v_setting text := set_config('idle_in_transaction_session_timeout', p_idle_millis::text, true);
BEGIN
    UPDATE rpcnet.records SET state = 'responded', response = p_response, ends_at = clock_timestamp()
        WHERE id = p_id AND fence = p_fence AND state <> 'responded';
    RETURN FOUND;
END $$;

-- Waits for a transaction that has called rpcnet.complete. Returns whether it committed, or NULL if another execution has taken over.
CREATE FUNCTION rpcnet.is_committed(p_id uuid, p_fence bigint) RETURNS boolean
LANGUAGE sql SET enable_seqscan = off SET lock_timeout = '500ms' AS $$
    SELECT state = 'responded' FROM rpcnet.records WHERE id = p_id AND fence = p_fence FOR SHARE
$$;

-- Records how a request ended, unless it has a response. Returns false if another execution has taken over.
CREATE FUNCTION rpcnet.finish(p_id uuid, p_fence bigint, p_state text, p_response bytea) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET lock_timeout = '500ms' AS $$
BEGIN
    IF p_state = 'not_executed' THEN
        DELETE FROM rpcnet.records WHERE id = p_id AND fence = p_fence AND state <> 'responded';
        RETURN true;
    END IF;

    UPDATE rpcnet.records SET state = p_state, response = p_response, ends_at = clock_timestamp()
        WHERE id = p_id AND fence = p_fence AND state <> 'responded';
    RETURN FOUND OR EXISTS (SELECT FROM rpcnet.records WHERE id = p_id AND fence = p_fence);
END $$;

-- Looks at up to p_rows_max records, and removes those whose window has passed. Returns the number of rows that it looked at.
CREATE FUNCTION rpcnet.expire(p_rows_max integer) RETURNS integer
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET lock_timeout = '500ms' AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
    v_due uuid[];
    v_forgotten timestamptz;
BEGIN
    v_due := ARRAY(SELECT id FROM rpcnet.records WHERE check_at <= v_now ORDER BY check_at LIMIT p_rows_max FOR UPDATE SKIP LOCKED);

    WITH removed AS (
        DELETE FROM rpcnet.records r WHERE id = ANY (v_due) AND rpcnet.end_of(r) + kept_for <= v_now RETURNING rpcnet.end_of(r) AS ended_at
    ) SELECT max(ended_at) INTO v_forgotten FROM removed;
    UPDATE rpcnet.record_store SET forgotten = v_forgotten WHERE id AND forgotten < v_forgotten;
    UPDATE rpcnet.records r SET check_at = rpcnet.end_of(r) + kept_for WHERE id = ANY (v_due);

    DELETE FROM rpcnet.renewals WHERE id = ANY (ARRAY(
        SELECT id FROM rpcnet.renewals n
        WHERE NOT EXISTS (SELECT FROM rpcnet.records r WHERE r.id = n.id AND r.state = 'running')
        LIMIT p_rows_max FOR UPDATE SKIP LOCKED
    ));
    RETURN cardinality(v_due);
END $$;

-- Call it after restoring a backup: earlier requests may have run, even if they have no record.
CREATE FUNCTION rpcnet.mark_restored() RETURNS void LANGUAGE sql AS $$
    UPDATE rpcnet.record_store SET forgotten = greatest(forgotten, clock_timestamp())
$$;
