-- The unique index makes the token a key column. A fence locks the row FOR KEY SHARE, so it conflicts with a change of the token, but
-- not with a renewal. A renewal therefore neither waits for the job's transaction nor makes it fail, at any isolation level.
CREATE TABLE rpcnet.leases (
    name text PRIMARY KEY,
    token bigint NOT NULL,
    holder text NOT NULL,
    duration interval NOT NULL,
    expires_at timestamptz NOT NULL,
    UNIQUE (name, token)
);

-- Returns the new token, or NULL if the lease has a holder or a fenced transaction is still open.
CREATE FUNCTION rpcnet.acquire_lease(lease_name text, new_holder text, new_duration interval) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    new_token bigint;
BEGIN
    INSERT INTO rpcnet.leases
    SELECT lease_name, 0, new_holder, new_duration, '-infinity'
    WHERE NOT EXISTS (SELECT FROM rpcnet.leases WHERE name = lease_name)
    ON CONFLICT DO NOTHING;

    PERFORM FROM rpcnet.leases WHERE name = lease_name AND expires_at <= clock_timestamp() FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;

    -- With the time in microseconds as the minimum, tokens also increase after a failover or a restored backup has lost the last one.
    UPDATE rpcnet.leases
    SET token = greatest(token + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint),
        holder = new_holder,
        duration = new_duration,
        expires_at = clock_timestamp() + new_duration
    WHERE name = lease_name
    RETURNING token INTO new_token;

    RETURN new_token;
END $$;

-- Aborts the transaction unless the token is the latest one. Otherwise, the lease gets no new holder until the transaction ends.
CREATE FUNCTION rpcnet.fence(lease_name text, lease_token bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    idle_max interval := nullif(current_setting('idle_in_transaction_session_timeout')::interval, '0');
    lease_duration interval;
BEGIN
    SELECT duration INTO lease_duration FROM rpcnet.leases WHERE name = lease_name AND token = lease_token FOR KEY SHARE;
    IF NOT FOUND THEN
        RAISE 'token % is not the latest one of the lease %', lease_token, lease_name USING ERRCODE = 'RN001';
    END IF;

    -- A paused process must not keep the lock.
    idle_max := least(idle_max, lease_duration);
    PERFORM set_config('idle_in_transaction_session_timeout', (extract(epoch FROM idle_max) * 1000)::bigint::text, true);
END $$;
