-- The requests of durable methods, from the write before their first step until a sweep finds their response. Their journals are in
-- rpcnet.records, and earlier releases need not touch this table: a request is open as long as its record has no response.
CREATE TABLE rpcnet.requests (
    id uuid PRIMARY KEY,            -- that of its record
    cluster text NOT NULL,
    method text NOT NULL,
    request_id uuid NOT NULL,
    caller text,
    arguments text NOT NULL,        -- JSON
    trace text,                     -- as in the header traceparent
    opened_at timestamptz NOT NULL,
    run_at timestamptz,             -- when a worker looks at it next; NULL while it waits for an operator
    failures bigint NOT NULL DEFAULT 0,
    crashes bigint NOT NULL DEFAULT 0,  -- the runs in a row whose worker has stopped
    step text,                      -- where the last run has stopped
    error text,
    lane smallint NOT NULL DEFAULT 0,   -- 0 without a failure, 1 with a recent one, 2 with a lasting one
    crashed_fence bigint,           -- the last run that is counted in crashes
    method_id bigint NOT NULL,
    owner bytea,                    -- these two names are in UTF-8, and can contain NUL
    identity bytea,
    is_refused boolean NOT NULL DEFAULT false,  -- whether the step needs the permission of an operator
    cancelled_by text,
    last_journal bytea[]            -- the entries that the journal of a cancelled request had
);
CREATE INDEX ON rpcnet.requests (cluster, method_id, lane, run_at);

CREATE VIEW rpcnet.open_requests AS
    SELECT q.* FROM rpcnet.requests q WHERE NOT EXISTS (SELECT FROM rpcnet.records r WHERE r.id = q.id AND r.state = 'responded');

-- The arguments of an ended request are a further row of rpcnet.records with this id, so that they expire together with its response.
CREATE FUNCTION rpcnet.arguments_id(p_id uuid) RETURNS uuid LANGUAGE sql IMMUTABLE AS $$
    SELECT encode(substr(sha256(uuid_send(p_id)), 1, 16), 'hex')::uuid
$$;

-- Returns whether a pinned record has a response, or has passed its window without a step. A cancelled request keeps its pin and its row
-- for as long as its response is kept. As a function, it looks up one request: in a query, PostgreSQL could read them all.
CREATE FUNCTION rpcnet.may_unpin(r rpcnet.records, p_kept_min interval) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN r.state = 'responded'
        THEN r.ends_at + greatest(r.kept_for, p_kept_min) <= clock_timestamp()
            OR NOT EXISTS (SELECT FROM rpcnet.requests q WHERE q.id = r.id AND q.cancelled_by IS NOT NULL)
        ELSE NOT EXISTS (SELECT FROM rpcnet.requests q WHERE q.id = r.id) AND rpcnet.end_of(r) + r.kept_for <= clock_timestamp() END
$$;

-- The claim of a durable request pins its record: it sets check_at to 1000 years ahead, so that rpcnet.expire of no release looks at
-- it. This function unpins those records of p_ids that may lose their pin. It also deletes their requests, and returns their number.
CREATE FUNCTION rpcnet.unpin(p_ids uuid[], p_kept_min interval) RETURNS integer
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET lock_timeout = '500ms' AS $$
DECLARE
    v_ended uuid[];
BEGIN
    v_ended := ARRAY(SELECT id FROM rpcnet.records r WHERE id = ANY (p_ids) AND rpcnet.may_unpin(r, p_kept_min) FOR UPDATE SKIP LOCKED);

    -- A copy of many large arguments would exceed the timeout of its transaction each time. The others wait for the next call.
    v_ended := ARRAY(
        SELECT id FROM (
            SELECT id, sum(coalesce((SELECT octet_length(arguments) FROM rpcnet.requests q WHERE q.id = e.id), 0)) OVER (ORDER BY n) AS bytes
            FROM unnest(v_ended) WITH ORDINALITY e (id, n)
        ) sized WHERE bytes <= 4 << 20
    );

    -- A first step or a cancel can have changed a request just before the lock, and only a new statement sees that.
    WITH unpinned AS (
        UPDATE rpcnet.records r SET check_at = clock_timestamp(),
            kept_for = CASE WHEN state = 'responded' THEN greatest(kept_for, p_kept_min) ELSE kept_for END
        WHERE id = ANY (v_ended) AND rpcnet.may_unpin(r, p_kept_min)
        RETURNING id
    ) SELECT array_agg(id) INTO v_ended FROM unpinned;

    WITH ended AS (DELETE FROM rpcnet.requests WHERE id = ANY (v_ended) RETURNING id, arguments)
    INSERT INTO rpcnet.records
        SELECT rpcnet.arguments_id(id), r.fingerprint, r.value_fingerprint, r.fence, 0, r.ends_at, r.ends_at + r.kept_for, r.kept_for,
            false, 'arguments', convert_to(ended.arguments, 'UTF8')
        FROM ended JOIN rpcnet.records r USING (id)
        ON CONFLICT (id) DO UPDATE SET fence = excluded.fence, ends_at = excluded.ends_at, response = excluded.response;
    RETURN coalesce(cardinality(v_ended), 0);
END $$;

-- Looks at the next p_rows_max pins after p_after, in Unix microseconds, and unpins the ended ones. Returns where to continue, which is
-- 0 after the last pin. So each call has the same cost, however many requests are open. A bitmap scan would sort all pins.
CREATE FUNCTION rpcnet.sweep_pins(p_after bigint, p_rows_max integer, p_kept_min interval, OUT next_after bigint, OUT unpinned integer)
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    v_after timestamptz := greatest(to_timestamp(p_after / 1000000.0), now() + interval '900 years');
    v_ids uuid[];
    v_last timestamptz;
BEGIN
    SELECT array_agg(id), max(check_at) INTO v_ids, v_last FROM (
        SELECT id, check_at FROM rpcnet.records WHERE check_at > v_after AND check_at < 'infinity' ORDER BY check_at LIMIT p_rows_max
    ) pins;

    next_after := CASE WHEN cardinality(v_ids) = p_rows_max THEN extract(epoch FROM v_last) * 1000000 ELSE 0 END;
    unpinned := CASE WHEN v_ids IS NULL THEN 0 ELSE rpcnet.unpin(v_ids, p_kept_min) END;
END $$;

-- Returns up to p_room open requests that are due and have no valid claim. Each request that it looks at is due again after p_lease.
-- If it stops at p_rows_max, a last row of NULLs shows that more can be due.
CREATE FUNCTION rpcnet.take_requests(
    p_cluster text, p_method_id bigint, p_lane integer, p_room integer, p_rows_max integer, p_lease interval, p_kept_min interval
) RETURNS TABLE (request rpcnet.requests, fingerprint uuid, value_fingerprint uuid, has_new_crash boolean)
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET lock_timeout = '500ms' AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
    v_ended uuid[] := '{}';
    q rpcnet.requests;
    r rpcnet.records;
BEGIN
    FOR q IN SELECT * FROM rpcnet.requests
        WHERE cluster = p_cluster AND method_id = p_method_id AND lane = p_lane AND run_at <= v_now
        ORDER BY run_at LIMIT p_rows_max FOR UPDATE SKIP LOCKED
    LOOP
        EXIT WHEN p_room = 0;
        p_rows_max := p_rows_max - 1;
        SELECT * INTO r FROM rpcnet.records WHERE id = q.id;

        IF NOT FOUND THEN
            -- Without its journal, the request would run all steps again.
            UPDATE rpcnet.requests SET run_at = NULL, error = 'its record was deleted' WHERE id = q.id;
        ELSIF r.state = 'responded' THEN
            v_ended := v_ended || q.id;
        ELSIF r.state = 'running' AND rpcnet.end_of(r) > v_now THEN
            UPDATE rpcnet.requests SET run_at = v_now + p_lease WHERE id = q.id;
        ELSE
            has_new_crash := r.state = 'running' AND r.fence IS DISTINCT FROM q.crashed_fence;
            UPDATE rpcnet.requests SET run_at = v_now + p_lease, crashes = crashes + has_new_crash::integer, crashed_fence = r.fence
                WHERE id = q.id RETURNING * INTO request;

            fingerprint := r.fingerprint;
            value_fingerprint := r.value_fingerprint;
            p_room := p_room - 1;
            RETURN NEXT;
        END IF;
    END LOOP;

    IF v_ended <> '{}' THEN
        PERFORM rpcnet.unpin(v_ended, p_kept_min);

        -- Those that it has left must not hide the due requests behind them.
        UPDATE rpcnet.requests SET run_at = v_now + p_lease WHERE id = ANY (v_ended);
    END IF;
    IF p_rows_max = 0 AND p_room > 0 THEN
        RETURN QUERY SELECT NULL::rpcnet.requests, NULL::uuid, NULL::uuid, NULL::boolean;
    END IF;
END $$;
