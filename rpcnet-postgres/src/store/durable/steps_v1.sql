-- The steps of durable requests, and the functions of their runs. Concurrent requests call a function in one transaction, so none waits for
-- the lock of another request.

-- While this waits for the lock of the table, the running workers wait too.
SET LOCAL lock_timeout = '500ms';

ALTER TABLE rpcnet.requests
    ADD steps_in text NOT NULL DEFAULT 'journal',   -- 'journal' (release 0.2.5), 'adopted' (a journal without `durable`), or 'steps'
    ADD kept_until timestamptz,                     -- NULL until the request is known to have ended
    ADD obstacle text,                              -- why further runs alone do not help
    ADD value_count integer NOT NULL DEFAULT 0,     -- the values of its steps at its last claim
    ADD gap_since timestamptz,                      -- since when an earlier release may have run steps without storing them
    ADD accepts_dropped_fields boolean NOT NULL DEFAULT false,
    ADD http_key uuid,                              -- the id of its Idempotency-Key, if that differs from request_id
    ADD has_undo boolean NOT NULL DEFAULT false;    -- whether a cancel undoes it. It is then open with cancelled_by until its undo has ended

DROP INDEX IF EXISTS rpcnet.requests_cluster_method_id_lane_run_at_idx;
CREATE INDEX requests_due ON rpcnet.requests (cluster, method_id, lane, run_at) WHERE run_at IS NOT NULL;
CREATE INDEX requests_listed ON rpcnet.requests (cluster, opened_at, id) WHERE kept_until IS NULL OR cancelled_by IS NOT NULL;
CREATE INDEX requests_ended ON rpcnet.requests (kept_until) WHERE kept_until IS NOT NULL;
CREATE INDEX requests_by_id ON rpcnet.requests (request_id);
CREATE INDEX requests_by_http_key ON rpcnet.requests (http_key) WHERE http_key IS NOT NULL;
CREATE INDEX requests_with_undo ON rpcnet.requests (cluster, method_id) WHERE has_undo;

CREATE OR REPLACE VIEW rpcnet.open_requests AS SELECT q.* FROM rpcnet.requests q
    WHERE kept_until IS NULL AND NOT EXISTS (SELECT FROM rpcnet.records r WHERE r.id = q.id AND r.state = 'responded');

-- Texts are in UTF-8, whatever the encoding of the database is.
CREATE TABLE rpcnet.steps (
    request uuid NOT NULL,          -- the id of its request
    id uuid NOT NULL,               -- the id that its function gets
    in_doubt_since timestamptz,     -- from when its keyed call may have reached a server
    called_method bigint,
    number integer NOT NULL,
    waits_for integer,              -- how many steps a rerun reaches before it runs this one, or returns its value
    end_number integer,             -- the position of its value among those of its request
    is_error boolean NOT NULL,      -- whether the value is the error of the called method
    is_optional boolean NOT NULL,   -- whether a run need not reach it
    accepts_dropped_fields boolean NOT NULL,
    has_no_effect boolean NOT NULL, -- whether it is one keyed call, which was never executed
    is_undo boolean NOT NULL,
    call_state text,                -- sent, interrupted, failed or answered
    name bytea NOT NULL,
    value bytea,                    -- JSON
    earlier_calls bytea,            -- JSON: the calls that an earlier release has recorded
    PRIMARY KEY (request, number)
) WITH (fillfactor = 80);

-- A step in a write. With the type of the table, a new column would break the running workers.
CREATE TYPE rpcnet.step_change AS (
    number integer, name bytea, id uuid, value bytea, is_error boolean, doubt_age interval, called_method bigint, call_state text,
    is_optional boolean, waits_for integer, end_number integer, accepts_dropped_fields boolean, earlier_calls bytea, has_no_effect boolean,
    is_undo boolean
);

-- A claimed request, one of its steps, or the times up to which a search has looked.
CREATE TYPE rpcnet.claimed_row AS (
    request rpcnet.requests, fence bigint, has_crashed boolean, has_steps boolean, step rpcnet.steps, looked_until timestamptz[]
);

-- The value of records.check_at that keeps a record as long as its request. It is too late for rpcnet.expire, and too early for
-- rpcnet.sweep_pins.
CREATE FUNCTION rpcnet.pin() RETURNS timestamptz LANGUAGE sql IMMUTABLE AS $$ SELECT timestamptz '2500-01-01 00:00+00' $$;

-- See rpcnet.claim.
CREATE FUNCTION rpcnet.new_fence(p_token bigint) RETURNS bigint LANGUAGE sql AS $$
    SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint * 1024 + (p_token & 1023)
$$;

-- Stores a request with its first claim. Returns the fence, 'exists', or 'forgotten' for a retry that may have had a record. A repeated
-- call with the same token has the same result.
--
-- p_adopts is the fence of an unfinished record to take over. p_first_sent_at is the time of the first attempt of a retry, in Unix
-- microseconds.
CREATE FUNCTION rpcnet.open_request(
    p_secret uuid, p_id uuid, p_fingerprint uuid, p_value_fingerprint uuid, p_token bigint, p_adopts bigint, p_first_sent_at bigint,
    p_lease interval, p_window interval,
    p_cluster text, p_method text, p_method_id bigint, p_request_id uuid, p_caller text, p_owner bytea, p_identity bytea, p_trace text,
    p_arguments text, p_http_key uuid, p_has_undo boolean
) RETURNS text LANGUAGE plpgsql SET enable_seqscan = off SET lock_timeout = '500ms' AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
    v_fence bigint := rpcnet.new_fence(p_token);
    v_opened_at timestamptz := v_now;
    v_steps_in text := 'steps';
    v_is_claimed boolean;
    v_store rpcnet.record_store;
    r rpcnet.records;
BEGIN
    IF p_adopts IS NULL THEN
        INSERT INTO rpcnet.records SELECT
            p_id, p_fingerprint, p_value_fingerprint, v_fence, p_token, v_now + p_lease, rpcnet.pin(), p_window, false, 'running', NULL
            WHERE NOT EXISTS (SELECT FROM rpcnet.requests WHERE id = p_id) ON CONFLICT DO NOTHING;
        v_is_claimed := FOUND;
    ELSE
        SELECT * INTO r FROM rpcnet.records WHERE id = p_id AND fence = p_adopts FOR NO KEY UPDATE;
        v_fence := greatest(v_fence, p_adopts + 1);
        v_opened_at := least(to_timestamp(p_adopts / 1024 / 1000000.0), v_now);

        -- With the pin, somebody has deleted its request, and its steps remain.
        v_steps_in := CASE WHEN r.check_at = rpcnet.pin() THEN 'steps' ELSE 'adopted' END;

        UPDATE rpcnet.records SET fence = v_fence, token = p_token, ends_at = v_now + p_lease, check_at = rpcnet.pin(),
            kept_for = greatest(kept_for, p_window), is_rerun = true, state = 'running'
            WHERE id = r.id AND (r.state = 'unknown' OR r.state = 'running' AND rpcnet.end_of(r) <= v_now)
            AND NOT EXISTS (SELECT FROM rpcnet.requests WHERE id = p_id);
        v_is_claimed := FOUND;
    END IF;

    -- After the look-up, so that it covers a record that was removed just before.
    SELECT * INTO v_store FROM rpcnet.record_store WHERE id AND secret = p_secret;
    IF NOT FOUND THEN
        RAISE 'the store was created anew' USING ERRCODE = 'RN001';
    ELSIF NOT v_is_claimed THEN
        RETURN coalesce((SELECT fence::text FROM rpcnet.records WHERE id = p_id AND token = p_token AND state = 'running'), 'exists');
    ELSIF p_adopts IS NULL AND p_first_sent_at <= extract(epoch FROM v_store.forgotten) * 1000000 THEN
        DELETE FROM rpcnet.records WHERE id = p_id;
        RETURN 'forgotten';
    END IF;

    -- These remain if somebody has deleted a request together with its record.
    DELETE FROM rpcnet.steps WHERE request = p_id AND p_adopts IS NULL;

    -- The conversion of an adopted request keeps gap_since only if the store has lost writes since then.
    INSERT INTO rpcnet.requests (
        id, cluster, method, method_id, request_id, caller, owner, identity, trace, arguments, http_key, has_undo, opened_at, run_at,
        steps_in, gap_since
    ) VALUES (
        p_id, p_cluster, p_method, p_method_id, p_request_id, p_caller, p_owner, p_identity, p_trace, p_arguments, p_http_key, p_has_undo,
        v_opened_at, v_now + p_lease, v_steps_in, CASE WHEN v_steps_in = 'adopted' THEN to_timestamp(p_first_sent_at / 1000000.0) END
    );
    RETURN v_fence::text;
END $$;

-- Writes steps under a claim. Returns 'stored', 'after_response', 'locked' or 'fenced'. It only locks the record: an update would fail the
-- commit of a handler under REPEATABLE READ.
--
-- A write can arrive after a later one, so only the last write of a claim removes a doubt or a mark, and none removes a value.
CREATE FUNCTION rpcnet.write_steps(p_id uuid, p_fence bigint, p_steps rpcnet.step_change[], p_is_last boolean DEFAULT false) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '500ms' AS $$
DECLARE
    v_state text;
BEGIN
    SELECT state INTO v_state FROM rpcnet.records WHERE id = p_id AND fence = p_fence FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN CASE WHEN EXISTS (SELECT FROM rpcnet.records WHERE id = p_id AND fence = p_fence) THEN 'locked' ELSE 'fenced' END;
    ELSIF v_state = 'unknown' THEN
        RETURN 'fenced';
    END IF;

    INSERT INTO rpcnet.steps AS s (
        request, number, name, id, value, is_error, in_doubt_since, called_method, call_state, is_optional, waits_for,
        end_number, accepts_dropped_fields, earlier_calls, has_no_effect, is_undo
    ) SELECT
        p_id, number, name, id, value, is_error, clock_timestamp() - doubt_age, called_method, call_state, is_optional,
        waits_for, end_number, accepts_dropped_fields, earlier_calls, has_no_effect, is_undo
    FROM unnest(p_steps) ON CONFLICT (request, number) DO UPDATE SET
        id = excluded.id,
        value = coalesce(s.value, excluded.value),
        is_error = s.is_error OR excluded.is_error,
        in_doubt_since = CASE WHEN NOT p_is_last OR excluded.in_doubt_since IS NOT NULL
            THEN coalesce(s.in_doubt_since, excluded.in_doubt_since) END,
        called_method = coalesce(excluded.called_method, CASE WHEN NOT p_is_last THEN s.called_method END),
        call_state = coalesce(excluded.call_state, CASE WHEN NOT p_is_last THEN s.call_state END),
        is_optional = excluded.is_optional AND (p_is_last OR s.is_optional),
        has_no_effect = excluded.has_no_effect AND (p_is_last OR s.has_no_effect),
        waits_for = excluded.waits_for,
        end_number = excluded.end_number,
        accepts_dropped_fields = excluded.accepts_dropped_fields,
        earlier_calls = excluded.earlier_calls
    WHERE p_is_last OR s.value IS NULL;

    RETURN CASE WHEN v_state = 'responded' THEN 'after_response' ELSE 'stored' END;
END $$;

-- Takes a request with a response out of the indexes of the open ones. If it is locked, a later search or sweep does that.
CREATE FUNCTION rpcnet.mark_ended(p_id uuid) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    PERFORM FROM rpcnet.requests WHERE id = p_id FOR NO KEY UPDATE SKIP LOCKED;
    IF FOUND THEN
        UPDATE rpcnet.requests SET run_at = NULL, kept_until = (
            SELECT ends_at + greatest(kept_for, '24 hours') FROM rpcnet.records WHERE id = p_id
        ) WHERE id = p_id;
    END IF;
END $$;

-- Like rpcnet.write_steps, and ends the request.
CREATE FUNCTION rpcnet.respond(p_id uuid, p_fence bigint, p_steps rpcnet.step_change[], p_response bytea) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    v_result text := rpcnet.write_steps(p_id, p_fence, p_steps, true);
BEGIN
    IF v_result = 'stored' THEN
        UPDATE rpcnet.records SET state = 'responded', response = p_response, ends_at = clock_timestamp() WHERE id = p_id;
    END IF;
    IF v_result IN ('stored', 'after_response') THEN
        PERFORM rpcnet.mark_ended(p_id);
    END IF;
    RETURN v_result;
END $$;

-- Like rpcnet.write_steps, and locks the request.
CREATE FUNCTION rpcnet.write_and_lock(p_id uuid, p_fence bigint, p_steps rpcnet.step_change[], p_is_last boolean) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    v_result text := rpcnet.write_steps(p_id, p_fence, p_steps, p_is_last);
BEGIN
    PERFORM FROM rpcnet.requests WHERE id = p_id AND v_result = 'stored' FOR NO KEY UPDATE SKIP LOCKED;
    RETURN CASE WHEN FOUND OR v_result <> 'stored' THEN v_result ELSE 'locked' END;
END $$;

-- Like rpcnet.write_steps, and ends the claim. A held request stays held.
CREATE FUNCTION rpcnet.leave_open(
    p_id uuid, p_fence bigint, p_steps rpcnet.step_change[], p_run_in interval, p_failures bigint, p_crashes bigint, p_lane integer,
    p_step text, p_error text, p_obstacle text
) RETURNS text LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    v_result text := rpcnet.write_and_lock(p_id, p_fence, p_steps, true);
BEGIN
    IF v_result = 'stored' THEN
        UPDATE rpcnet.records SET state = 'unknown', ends_at = clock_timestamp() WHERE id = p_id;
        UPDATE rpcnet.requests SET run_at = CASE WHEN run_at IS NOT NULL THEN clock_timestamp() + p_run_in END, failures = p_failures,
            crashes = p_crashes, lane = p_lane, step = p_step, error = p_error, obstacle = p_obstacle,
            is_refused = p_obstacle IS NOT DISTINCT FROM 'refused'
            WHERE id = p_id;
    END IF;
    RETURN v_result;
END $$;

-- For a run whose claim a cancel with an undo has taken. Keeps the next run waiting for p_lease, or with NULL, stores the steps and lets it
-- start. Only a cancel adds 1 to the fence of a request.
CREATE FUNCTION rpcnet.delay_undo(p_id uuid, p_fence bigint, p_steps rpcnet.step_change[], p_lease interval) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    v_result text := 'fenced';
BEGIN
    IF EXISTS (SELECT FROM rpcnet.records WHERE id = p_id AND fence = p_fence + 1 AND state = 'running') THEN
        v_result := rpcnet.write_and_lock(p_id, p_fence + 1, p_steps, true);
    END IF;
    IF v_result = 'stored' THEN
        UPDATE rpcnet.records SET state = CASE WHEN p_lease IS NULL THEN 'unknown' ELSE state END,
            ends_at = clock_timestamp() + coalesce(p_lease, '0') WHERE id = p_id;
        UPDATE rpcnet.requests SET run_at = clock_timestamp() WHERE id = p_id AND p_lease IS NULL AND run_at IS NOT NULL;
    END IF;
    RETURN v_result;
END $$;

-- Like rpcnet.write_steps, before a run. The steps of the request are in their table from then on.
CREATE FUNCTION rpcnet.write_facts(
    p_id uuid, p_fence bigint, p_steps rpcnet.step_change[], p_gap_age interval, p_accepts_dropped_fields boolean, p_holds boolean,
    p_adds_undo boolean
) RETURNS text LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    v_result text := rpcnet.write_and_lock(p_id, p_fence, p_steps, false);
BEGIN
    IF v_result = 'stored' THEN
        UPDATE rpcnet.records SET check_at = rpcnet.pin() WHERE id = p_id AND check_at <> rpcnet.pin();
        UPDATE rpcnet.requests SET steps_in = 'steps',
            gap_since = CASE WHEN p_gap_age IS NOT NULL THEN least(gap_since, clock_timestamp() - p_gap_age) END,
            accepts_dropped_fields = p_accepts_dropped_fields, run_at = CASE WHEN NOT p_holds THEN run_at END,
            has_undo = has_undo OR p_adds_undo
            WHERE id = p_id;
    END IF;
    RETURN v_result;
END $$;

-- Claims a request that the caller has locked, unless it has a claim that was still valid at p_expired_before. Returns the request, and then
-- its steps unless they are large. In each case, the request is not due afterwards.
CREATE FUNCTION rpcnet.claim_request(q rpcnet.requests, p_token bigint, p_lease interval, p_window interval, p_expired_before timestamptz)
RETURNS SETOF rpcnet.claimed_row LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
    v_value_count integer;
    r rpcnet.records;
    claimed rpcnet.claimed_row;
BEGIN
    SELECT * INTO r FROM rpcnet.records WHERE id = q.id;
    IF NOT FOUND THEN
        -- Nothing shows whether it has a result.
        UPDATE rpcnet.requests SET run_at = NULL, error = 'its record was deleted' WHERE id = q.id;
        RETURN;
    ELSIF r.state = 'responded' THEN
        PERFORM rpcnet.mark_ended(q.id);
        RETURN;
    END IF;

    -- A handler that is committing holds the lock.
    claimed.has_crashed := r.state = 'running';
    PERFORM FROM rpcnet.records WHERE id = q.id AND fence = r.fence AND state = r.state
        AND (NOT claimed.has_crashed OR rpcnet.end_of(r) <= p_expired_before) FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        UPDATE rpcnet.requests SET run_at = greatest(least(rpcnet.end_of(r), v_now + p_lease), v_now + '500 ms')
            WHERE id = q.id AND run_at <= v_now;
        RETURN;
    END IF;

    claimed.fence := greatest(rpcnet.new_fence(p_token), r.fence + 2);
    UPDATE rpcnet.records SET fence = claimed.fence, token = p_token, ends_at = v_now + p_lease, kept_for = greatest(kept_for, p_window),
        is_rerun = true, state = 'running' WHERE id = q.id;

    SELECT count(value), q.steps_in = 'steps' AND coalesce(sum(200 + coalesce(octet_length(value), 0)), 0) <= 128 << 10
        INTO v_value_count, claimed.has_steps FROM rpcnet.steps WHERE request = q.id;
    UPDATE rpcnet.requests SET run_at = CASE WHEN run_at IS NOT NULL THEN v_now + p_lease END, value_count = v_value_count,
        crashes = CASE WHEN v_value_count > value_count THEN 0 ELSE crashes END + claimed.has_crashed::integer
        WHERE id = q.id RETURNING * INTO q;

    claimed.request := q;
    RETURN NEXT claimed;
    RETURN QUERY SELECT NULL::rpcnet.requests, NULL::bigint, NULL::boolean, NULL::boolean, s, NULL::timestamptz[]
        FROM rpcnet.steps s WHERE s.request = q.id AND claimed.has_steps;
END $$;

-- The time by which a retry of an operator is due in the past, so that it precedes each backlog. With a fixed time instead, a search could not
-- continue where the last one has ended.
CREATE FUNCTION rpcnet.head_start() RETURNS interval LANGUAGE sql IMMUTABLE AS $$ SELECT interval '200000 hours' $$;

-- Claims up to p_room requests of a lane from two ranges of run_at: first those that an operator has retried, then all others. p_since has
-- the starts of these ranges, and the last row has those of the next search.
CREATE FUNCTION rpcnet.claim_due(
    p_cluster text, p_method_id bigint, p_lane integer, p_room integer, p_since timestamptz[],
    p_token bigint, p_lease interval, p_window interval, p_expired_before timestamptz
) RETURNS SETOF rpcnet.claimed_row
LANGUAGE plpgsql SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
    v_until timestamptz[] := ARRAY[v_now - rpcnet.head_start(), v_now];
    v_stop_at timestamptz;
    q rpcnet.requests;
    last_row rpcnet.claimed_row;
BEGIN
    p_since[2] := greatest(p_since[2], v_until[1]);
    last_row.looked_until := p_since;

    <<search>>
    FOR i IN 1..2 LOOP
        -- A transaction can still commit an earlier time.
        last_row.looked_until[i] := v_until[i] - interval '2 s';

        FOR q IN SELECT * FROM rpcnet.requests
            WHERE cluster = p_cluster AND method_id = p_method_id AND lane = p_lane AND run_at BETWEEN p_since[i] AND v_until[i]
            ORDER BY run_at FOR NO KEY UPDATE SKIP LOCKED
        LOOP
            RETURN QUERY SELECT * FROM rpcnet.claim_request(q, p_token, p_lease, p_window, p_expired_before);
            p_room := p_room - FOUND::integer;

            -- Many requests can be running or ended, and the claimed ones must start within their lease.
            v_stop_at := coalesce(v_stop_at, clock_timestamp() + '100 ms');
            IF p_room = 0 OR clock_timestamp() > v_stop_at THEN
                last_row.looked_until[i] := least(last_row.looked_until[i], greatest(q.run_at, 'epoch'));
                EXIT search;
            END IF;
        END LOOP;
    END LOOP;
    RETURN NEXT last_row;
END $$;

-- Removes a batch of expired requests with their steps, and leaves their records to rpcnet.expire. Returns whether more can be due.
CREATE FUNCTION rpcnet.forget_requests() RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET enable_sort = off SET jit = off SET lock_timeout = '500ms' AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
    v_id uuid;
BEGIN
    FOR v_id IN SELECT id FROM rpcnet.requests WHERE kept_until <= v_now ORDER BY kept_until FOR UPDATE SKIP LOCKED LOOP
        -- A wait for one locked row would fail each sweep. Thousands of them take this long.
        EXIT WHEN clock_timestamp() > v_now + '1 s';
        PERFORM FROM rpcnet.records WHERE id = v_id FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND AND EXISTS (SELECT FROM rpcnet.records WHERE id = v_id);
        DELETE FROM rpcnet.steps
            WHERE request = v_id AND number = ANY (ARRAY(SELECT number FROM rpcnet.steps WHERE request = v_id FOR UPDATE SKIP LOCKED));
        CONTINUE WHEN EXISTS (SELECT FROM rpcnet.steps WHERE request = v_id);

        DELETE FROM rpcnet.requests WHERE id = v_id;
        UPDATE rpcnet.records SET check_at = v_now WHERE id = v_id;

        IF clock_timestamp() > v_now + '100 ms' THEN
            RETURN true;
        END IF;
    END LOOP;
    RETURN false;
END $$;

-- The first version gives the record a pin that rpcnet.sweep_pins removes together with the request, but without its steps.
ALTER FUNCTION rpcnet.cancel_request RENAME TO record_cancellation;

-- Cancels an open request, and returns false if that changes nothing. With an undo, the request stays open for that. If p_undo is NULL, it
-- also has one if an uncancelled request of its method has: a worker without the undo can have stored it, during a rollout or a rollback.
CREATE FUNCTION rpcnet.cancel_request(p_id uuid, p_operator text, p_undo boolean) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET lock_timeout = '4s' AS $$
DECLARE
    q rpcnet.requests;
    r rpcnet.records;
BEGIN
    -- This waits for a handler that commits.
    SELECT * INTO r FROM rpcnet.records WHERE id = p_id FOR UPDATE;
    SELECT * INTO q FROM rpcnet.requests WHERE id = p_id;
    IF NOT FOUND OR r.state = 'responded' THEN
        RETURN false;
    END IF;

    -- Without its record, the request may have finished, and must not be undone.
    IF r.id IS NULL OR NOT coalesce(p_undo, q.has_undo OR q.steps_in <> 'journal' AND EXISTS (
        SELECT FROM rpcnet.requests WHERE cluster = q.cluster AND method_id = q.method_id AND has_undo AND cancelled_by IS NULL
    )) THEN
        UPDATE rpcnet.requests SET cancelled_by = NULL, has_undo = false WHERE id = p_id;
        PERFORM rpcnet.record_cancellation(p_id, p_operator);
        UPDATE rpcnet.records SET check_at = rpcnet.pin() WHERE id = p_id;
        PERFORM rpcnet.mark_ended(p_id);
        RETURN true;
    ELSIF q.cancelled_by IS NOT NULL THEN
        RETURN false;
    END IF;

    -- The new fence keeps a run from further steps and from its commit. No claim precedes the end of its lease: see rpcnet.delay_undo.
    UPDATE rpcnet.requests SET cancelled_by = coalesce(p_operator, session_user), has_undo = true,
        run_at = clock_timestamp(), failures = 0, crashes = 0, lane = 0, step = NULL, error = NULL, obstacle = NULL, is_refused = false
        WHERE id = p_id;
    UPDATE rpcnet.records SET fence = fence + 1, ends_at = rpcnet.end_of(r), check_at = rpcnet.pin() WHERE id = p_id;
    RETURN true;
END $$;

-- Its callers, such as release 0.2.5, take a cancel to undo nothing. After their refund by hand, an undo would refund again.
CREATE FUNCTION rpcnet.cancel_request(p_id uuid, p_operator text) RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    v_is_changed boolean := rpcnet.cancel_request(p_id, p_operator, NULL);
BEGIN
    IF EXISTS (SELECT FROM rpcnet.requests WHERE id = p_id AND has_undo AND cancelled_by IS NOT NULL) THEN
        RAISE 'the request has an undo; cancel it through a worker of RpcNet 0.3, or pass a third argument: true undoes it, and false does not';
    END IF;
    RETURN v_is_changed;
END $$;

-- No worker may run a request whose steps it cannot see. A new version of the schema would not stop those that are running, so this part
-- replaces the two functions with which they get a request.

-- As in its first version, but takes over no record with rpcnet.pin().
CREATE OR REPLACE FUNCTION rpcnet.claim(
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
        SELECT p_may_rerun AND check_at <> rpcnet.pin() INTO p_may_rerun
            FROM rpcnet.records WHERE id = p_id AND fence = r.fence AND state = r.state FOR UPDATE SKIP LOCKED;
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

-- As in its first version, but only for requests with a journal, and without a pending undo. Workers of release 0.2.5 call it.
CREATE OR REPLACE FUNCTION rpcnet.take_requests(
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
        WHERE cluster = p_cluster AND method_id = p_method_id AND lane = p_lane AND run_at <= v_now AND steps_in = 'journal'
            AND cancelled_by IS NULL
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

SET LOCAL lock_timeout TO DEFAULT;
