-- One row per order id.
CREATE TABLE orders (
    id uuid PRIMARY KEY,
    -- The token of the only request that may charge this order.
    claimed_by uuid NOT NULL,
    item text NOT NULL,
    cents bigint NOT NULL,
    -- 'open', 'paid', 'declined' or 'cancelled'.
    state text NOT NULL DEFAULT 'open',
    charge uuid,
    placed_at timestamptz NOT NULL DEFAULT now()
);
