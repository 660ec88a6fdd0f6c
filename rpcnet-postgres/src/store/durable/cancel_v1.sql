
-- Ends an open request, and returns false if it is not open. The new fence keeps a running handler from its next step and from its commit.
-- The response is that of StoredResponse::cancellation, which each release replays.
CREATE FUNCTION rpcnet.cancel_request(p_id uuid, p_operator text) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET lock_timeout = '4s' AS $$
DECLARE
    v_response bytea := decode('02ff', 'hex')
        || convert_to('JSON {"message":"an operator has cancelled this request","causes":[]}', 'UTF8');
    v_nil uuid := '00000000000000000000000000000000';
    v_first_entry uuid := encode(substr(bit_send(~('x' || replace(p_id::text, '-', ''))::bit(128)), 5, 14) || decode('0000', 'hex'), 'hex');
    v_last_entry uuid := overlay(v_first_entry::text PLACING 'ffff' FROM 33);
BEGIN
    IF NOT EXISTS (SELECT FROM rpcnet.requests WHERE id = p_id AND cancelled_by IS NULL) THEN
        RETURN false;
    END IF;

    -- This waits for a handler that commits or writes its journal. A request whose record was deleted gets one, so that it can end.
    PERFORM FROM rpcnet.records WHERE id = p_id FOR UPDATE;
    IF NOT FOUND THEN
        INSERT INTO rpcnet.records VALUES (p_id, v_nil, v_nil, 0, 0, now(), now(), '1 day', false, 'unknown', NULL) ON CONFLICT DO NOTHING;
    END IF;

    UPDATE rpcnet.records SET fence = fence + 1, state = 'responded', response = v_response, ends_at = clock_timestamp(),
        check_at = clock_timestamp() + interval '1000 years'
        WHERE id = p_id AND state <> 'responded';
    IF NOT FOUND THEN
        RETURN false;
    END IF;

    UPDATE rpcnet.requests SET run_at = NULL, cancelled_by = coalesce(p_operator, session_user), last_journal = ARRAY(
        SELECT j.response FROM rpcnet.records j
        WHERE j.id BETWEEN v_first_entry AND v_last_entry AND j.state = 'journal' AND j.fingerprint = p_id ORDER BY j.id
    ) WHERE id = p_id;
    RETURN true;
END $$;
