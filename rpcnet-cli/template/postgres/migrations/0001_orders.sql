-- The paid orders.
CREATE TABLE orders (
    number bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    -- Not unique: two callers can choose the same id.
    request_id uuid NOT NULL,
    item text NOT NULL,
    cents bigint NOT NULL,
    charge uuid NOT NULL,
    paid_at timestamptz NOT NULL DEFAULT now()
);
