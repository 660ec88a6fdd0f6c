-- The usual writes of a running request. Unlike a plain statement, a function keeps its plans. Concurrent requests call these in one
-- transaction, so none waits for the lock of a record. If one returns false, it has written nothing, and the server sends the general
-- statement.

-- Adds the entry p_entry_id to the journal of the record p_id, unless it has this entry or a later one, up to p_last_id.
CREATE FUNCTION rpcnet.try_append(p_id uuid, p_fence bigint, p_entry_id uuid, p_last_id uuid, p_entry bytea) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '500ms' AS $$
BEGIN
    -- The lock keeps a rerun from starting before it can read the entry.
    INSERT INTO rpcnet.records
        SELECT p_entry_id, id, fingerprint, fence, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, 'infinity',
            clock_timestamp() + kept_for, kept_for, false, 'journal', p_entry
        FROM rpcnet.records WHERE id = p_id AND fence = p_fence AND state <> 'responded'
            AND NOT EXISTS (SELECT FROM rpcnet.records WHERE id BETWEEN p_entry_id AND p_last_id)
        FOR SHARE SKIP LOCKED
        ON CONFLICT DO NOTHING;
    RETURN FOUND;
END $$;

-- Like rpcnet.try_append, for the write before the first step. It also stores the rollback record, and the request as open.
CREATE FUNCTION rpcnet.try_open(
    p_id uuid, p_fence bigint, p_entry_id uuid, p_last_id uuid, p_entry bytea,
    p_rollback_id uuid, p_fingerprint uuid, p_value_fingerprint uuid, p_response bytea,
    p_cluster text, p_method text, p_request_id uuid, p_caller text, p_arguments text, p_trace text, p_run_at timestamptz,
    p_method_id bigint, p_owner bytea, p_identity bytea
) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET lock_timeout = '500ms' AS $$
DECLARE
    v_now timestamptz := clock_timestamp();
    v_kept_for interval;
BEGIN
    -- A request whose record has lost its pin would be open, and expire.
    SELECT kept_for INTO v_kept_for FROM rpcnet.records
        WHERE id = p_id AND fence = p_fence AND check_at > now() + interval '900 years' FOR SHARE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF NOT rpcnet.try_append(p_id, p_fence, p_entry_id, p_last_id, p_entry) THEN
        RETURN false;
    END IF;

    INSERT INTO rpcnet.records
        VALUES (p_rollback_id, p_fingerprint, p_value_fingerprint, 0, 0, v_now, v_now + v_kept_for, v_kept_for, false, 'responded', p_response)
        ON CONFLICT (id) DO UPDATE
        SET ends_at = excluded.ends_at, kept_for = excluded.kept_for, state = excluded.state, response = excluded.response;

    INSERT INTO rpcnet.requests (id, opened_at, cluster, method, request_id, caller, arguments, trace, run_at, method_id, owner, identity)
        VALUES (p_id, v_now, p_cluster, p_method, p_request_id, p_caller, p_arguments, p_trace, p_run_at, p_method_id, p_owner, p_identity)
        ON CONFLICT (id) DO NOTHING;
    RETURN true;
END $$;

-- Calls rpcnet.finish, unless the record is locked.
CREATE FUNCTION rpcnet.try_finish(p_id uuid, p_fence bigint, p_state text, p_response bytea) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    PERFORM FROM rpcnet.records WHERE id = p_id AND fence = p_fence FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    RETURN rpcnet.finish(p_id, p_fence, p_state, p_response);
END $$;
